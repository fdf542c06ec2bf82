package streaming

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxPorts bounds the ports of one WebSocket. With base64, the digit of every channel must be ASCII.
const maxPorts = 32

// overChannels reports whether a port-forward request uses the older protocol, with two WebSocket channels for each port.
func overChannels(r *http.Request) bool {
	return isWebSocket(r) && !overlap(offered(r), []string{tunnelProtocol})
}

// Ports returns the only ports that a port-forward request can reach. It returns nil if the client chooses its ports later.
func Ports(r *http.Request) (ports []uint16, _ error) {
	if !overChannels(r) {
		return nil, nil
	}
	for text := range strings.SplitSeq(strings.Join(r.URL.Query()["ports"], ","), ",") {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 || len(ports) == maxPorts {
			return nil, apierr.BadRequest("ports: must be 1 to %d numbers from 1 to 65535, unless the protocol is %s",
				maxPorts, tunnelProtocol)
		}
		ports = append(ports, uint16(port))
	}
	return ports, nil
}

// forwardChannels forwards one connection to each port, until the pod has closed them all or the client disconnects.
// Channel 2n has the data of the nth port, and channel 2n+1 its error. Every channel begins with the port's number.
func forwardChannels(w http.ResponseWriter, r *http.Request, dial Dial) error {
	ports, err := Ports(r)
	if err != nil {
		return err
	}
	c, err := accept(w, r, []string{v4, v4Base64})
	if err != nil {
		return err
	}
	defer c.CloseNow()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	ch := &channels{conn: c, ctx: ctx, base64: c.Subprotocol() == v4Base64}
	for n := range byte(2 * len(ports)) {
		if _, err := ch.writer(n).Write(binary.LittleEndian.AppendUint16(nil, ports[n/2])); err != nil {
			return errAnswered{err}
		}
	}
	var sending, reading sync.WaitGroup
	inputs := map[byte]io.Writer{}
	for n, port := range ports {
		data := byte(2 * n)
		conn, err := dial(ctx, port)
		if err != nil {
			_, _ = fmt.Fprintf(ch.writer(data+1), "error forwarding port %d to pod: %v", port, err) // the client may have disconnected
			continue
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		inputs[data] = timedWriter{conn}
		sending.Go(func() { _, _ = io.Copy(ch.writer(data), conn) }) // an error means that one side has closed
	}
	reading.Go(func() {
		defer cancel()
		ch.each(func(channel byte, msg io.Reader) error {
			if to := inputs[channel]; to != nil {
				_, _ = io.Copy(to, msg) // the other ports continue after this connection has ended
			}
			return nil
		})
	})
	sending.Wait()
	c.Close(websocket.StatusNormalClosure, "")
	cancel()
	reading.Wait()
	return nil
}

// timedWriter closes a connection whose peer stops reading. A blocked write would hide the client's disconnection.
type timedWriter struct{ conn net.Conn }

// Write implements io.Writer.
func (w timedWriter) Write(p []byte) (int, error) {
	defer time.AfterFunc(writeWait, func() { w.conn.Close() }).Stop()
	return w.conn.Write(p)
}
