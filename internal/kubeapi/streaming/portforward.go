package streaming

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	forwardProtocol = "portforward.k8s.io"
	tunnelProtocol  = "SPDY/3.1+" + forwardProtocol

	// maxForwards bounds the concurrent forwarded connections of one client.
	maxForwards = 1024
)

// Dial connects to a port of the pod. If the connection has a CloseWrite method, it is called at
// the end of the client's data.
type Dial func(ctx context.Context, port uint16) (net.Conn, error)

// PortForward upgrades the connection and forwards until the client disconnects. If it returns an
// error that is not [Answered], no response has been sent yet.
func PortForward(w http.ResponseWriter, r *http.Request, dial Dial) error {
	streams := make(chan opened, maxStreams)
	var conn httpstream.Connection
	switch {
	case overChannels(r):
		return forwardChannels(w, r, dial)
	case isWebSocket(r):
		c, err := accept(w, r, []string{tunnelProtocol})
		if err != nil {
			return err
		}
		defer c.CloseNow()
		netConn := websocket.NetConn(r.Context(), c, websocket.MessageBinary)
		conn, err = spdy.NewServerConnection(&framed{Conn: netConn, from: netConn}, collect(r.Context(), streams))
		if err != nil {
			return errAnswered{err}
		}
	case isSPDY(r):
		c, incoming, _, err := upgradeSPDY(w, r, []string{forwardProtocol})
		if err != nil {
			return err
		}
		forward(r.Context(), c, incoming, dial)
		return nil
	default:
		return errNoUpgrade(r)
	}
	forward(r.Context(), conn, streams, dial)
	return nil
}

// pair is the data and error streams of one forwarded connection.
type pair struct {
	data, err httpstream.Stream
	since     time.Time
}

// forward serves the connections that the client opens, until it disconnects.
func forward(ctx context.Context, conn httpstream.Connection, incoming <-chan opened, dial Dial) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer conn.Close()
	defer cancel()
	half := map[string]*pair{}
	running := make(chan struct{}, maxForwards)
	late := time.NewTicker(openWait)
	defer late.Stop()
	for {
		select {
		case s := <-incoming:
			p := match(half, s)
			if p == nil {
				continue
			}
			select {
			case running <- struct{}{}:
			default:
				drop(p)
				continue
			}
			wg.Go(func() {
				defer func() { <-running }()
				carry(ctx, p, dial)
				conn.RemoveStreams(p.data, p.err)
			})
		case now := <-late.C:
			for id, p := range half {
				if now.Sub(p.since) > openWait {
					delete(half, id)
					drop(p)
				}
			}
		case <-conn.CloseChan():
			return
		case <-ctx.Done():
			return
		}
	}
}

// match adds a stream to its pair and returns the pair once both streams are there.
func match(half map[string]*pair, s opened) *pair {
	id := s.Headers().Get("requestID")
	p := half[id]
	if p == nil {
		if len(half) >= maxForwards {
			_ = s.Reset()
			return nil
		}
		p = &pair{since: time.Now()}
		half[id] = p
	}
	switch kind := s.Headers().Get(streamType); {
	case kind == asData && p.data == nil:
		p.data = s.Stream
	case kind == asError && p.err == nil:
		p.err = s.Stream
	default:
		_ = s.Reset()
		return nil
	}
	if p.data == nil || p.err == nil {
		return nil
	}
	delete(half, id)
	return p
}

// fail tells the client why forwarding is impossible. kubectl ends the whole port-forward when it
// receives an error for any connection; drop avoids that.
func fail(p *pair, why error) {
	// Ignore the error: the client may have disconnected.
	_, _ = io.WriteString(p.err, why.Error())
	drop(p)
}

// drop ends one connection without affecting other connections: it closes the error stream
// without a message and resets the data stream.
func drop(p *pair) {
	if p.err != nil {
		p.err.Close()
	}
	if p.data != nil {
		_ = p.data.Reset()
	}
}

// carry connects to the pod and copies in both directions until both have ended.
func carry(ctx context.Context, p *pair, dial Dial) {
	port, err := strconv.ParseUint(strings.TrimSpace(p.data.Headers().Get("port")), 10, 16)
	if err != nil || port == 0 {
		fail(p, fmt.Errorf("invalid port %q: must be 1 to 65535", p.data.Headers().Get("port")))
		return
	}
	conn, err := dial(ctx, uint16(port))
	if errors.Is(err, apierr.ErrNotFound) { // the pod no longer exists
		fail(p, fmt.Errorf("error forwarding port %d to pod: %w", port, err))
		return
	}
	if err != nil {
		drop(p)
		return
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() {
		conn.Close()
		_ = p.data.Reset()
	})
	defer stop()
	defer p.err.Close()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		// Ignore copy errors: they mean that one side has closed, which the other side notices.
		_, _ = io.Copy(conn, p.data)
		if c, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = c.CloseWrite()
			return
		}
		_ = conn.Close() // without half-close, the client's end of data closes the connection
	}()
	_, _ = io.Copy(p.data, conn)
	p.data.Close()
	<-sent
}
