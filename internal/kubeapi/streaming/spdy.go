package streaming

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/wherry-project/wherry/internal/api"
)

// Values of the streamType header of SPDY streams.
const (
	streamType = "streamType"
	asError    = "error"
	asStdin    = "stdin"
	asStdout   = "stdout"
	asStderr   = "stderr"
	asResize   = "resize"
	asData     = "data"
)

func spdyProtocols() []string {
	return []string{v4, "v3.channel.k8s.io", "v2.channel.k8s.io", v1}
}

// opened is a stream opened by the client.
type opened struct {
	httpstream.Stream
	replied <-chan struct{}
}

// maxStreams bounds the opened streams that wait to be processed.
const maxStreams = 64

// upgradeSPDY answers the request and returns the streams that the client opens.
func upgradeSPDY(w http.ResponseWriter, r *http.Request, protocols []string) (httpstream.Connection, <-chan opened, string, error) {
	protocol, err := httpstream.Handshake(r, w, protocols)
	if err != nil {
		return nil, nil, "", errAnswered{err}
	}
	streams := make(chan opened, maxStreams)
	conn := spdy.NewResponseUpgrader().UpgradeResponse(framing{w}, r, collect(r.Context(), streams))
	if conn == nil {
		return nil, nil, "", errAnswered{fmt.Errorf("the connection could not be upgraded to SPDY")}
	}
	return conn, streams, protocol, nil
}

// collect passes on new streams. It rejects a stream that is not accepted within openWait.
func collect(ctx context.Context, streams chan<- opened) httpstream.NewStreamHandler {
	return func(s httpstream.Stream, replied <-chan struct{}) error {
		t := time.NewTimer(openWait)
		defer t.Stop()
		select {
		case streams <- opened{s, replied}:
			return nil
		case <-t.C:
			return fmt.Errorf("too many streams")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func execSPDY(w http.ResponseWriter, r *http.Request, o Options, run Session) error {
	conn, incoming, protocol, err := upgradeSPDY(w, r, spdyProtocols())
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		select {
		case <-conn.CloseChan():
			cancel()
		case <-ctx.Done():
		}
	}()
	defer func() { cancel(); <-gone }()

	resize := o.TTY && protocol != v1 && protocol != "v2.channel.k8s.io"
	by, err := await(ctx, incoming, wanted(o, resize))
	if err != nil {
		return errAnswered{err}
	}
	var s Streams
	if in := by[asStdin]; in != nil {
		s.Stdin = in
	}
	if out := by[asStdout]; out != nil {
		s.Stdout = out
	}
	if out := by[asStderr]; out != nil {
		s.Stderr = out
	}
	sized := make(chan struct{})
	if in := by[asResize]; in != nil {
		c := newSizes()
		s.Resize = c
		go func() { defer close(sized); readSizes(in, c) }()
	} else {
		close(sized)
	}
	if protocol == v4 {
		// Clients take an empty error stream for success, also when the connection breaks. After this
		// space, only a complete Status is valid JSON.
		_, _ = io.WriteString(by[asError], " ") // if this fails, so does writeOutcome
	}
	exit, err := run(ctx, s)
	if err = writeOutcome(by[asError], outcome(exit, err), protocol == v4); err == nil {
		awaitClose(ctx, by)
	}
	conn.Close()
	<-sized
	if err != nil {
		return errAnswered{err}
	}
	return nil
}

// awaitClose ends the streams and waits until the client has read them and disconnected, which ends
// ctx. If the server closed first, the client's next ping would reset the TCP connection and discard
// the output that is still in transit.
func awaitClose(ctx context.Context, by map[string]httpstream.Stream) {
	for kind, s := range by {
		if kind == asStdin {
			_ = s.Reset() // unread input would block the connection
		} else {
			_ = s.Close() // fails only if the client has disconnected
		}
	}
	ctx, cancel := context.WithTimeout(ctx, closeWait)
	defer cancel()
	<-ctx.Done()
}

// wanted returns the streams that the client is going to open.
func wanted(o Options, resize bool) map[string]bool {
	return map[string]bool{asError: true, asStdin: o.Stdin, asStdout: o.Stdout, asStderr: o.Stderr && !o.TTY, asResize: resize}
}

// await waits until the client has opened all wanted streams.
func await(ctx context.Context, incoming <-chan opened, want map[string]bool) (map[string]httpstream.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	by := map[string]httpstream.Stream{}
	missing := 0
	for _, w := range want {
		if w {
			missing++
		}
	}
	for missing > 0 {
		select {
		case s := <-incoming:
			kind := s.Headers().Get(streamType)
			if !want[kind] || by[kind] != nil {
				_ = s.Reset()
				continue
			}
			select {
			case <-s.replied:
			case <-ctx.Done():
				return nil, ctx.Err()
			}
			by[kind] = s.Stream
			missing--
		case <-ctx.Done():
			return nil, fmt.Errorf("the client did not open its streams: %w", ctx.Err())
		}
	}
	return by, nil
}

// readSizes reads terminal sizes until the stream ends.
func readSizes(r io.Reader, c sizes) {
	defer close(c)
	limited := &io.LimitedReader{R: r}
	d := json.NewDecoder(limited)
	for {
		limited.N = maxResize // the decoder buffers a whole value
		var size api.TerminalSize
		if err := d.Decode(&size); err != nil {
			return
		}
		c.put(size)
	}
}
