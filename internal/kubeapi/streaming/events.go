package streaming

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// IsWebSocket reports whether a request asks for an upgrade to WebSocket.
func IsWebSocket(r *http.Request) bool { return isWebSocket(r) }

// Events upgrades to a WebSocket on which only the server sends. Each send is one message, which
// the client must read within unread. Messages from the client are discarded. run's context ends
// when the client closes the connection or ctx ends. If run fails, the connection is closed without
// a reason.
func Events(ctx context.Context, w http.ResponseWriter, r *http.Request, unread time.Duration,
	run func(ctx context.Context, send func(msg []byte, binary bool) error) error,
) error {
	var protocols []string
	if asked := offered(r); len(asked) > 0 {
		protocols = asked[:1] // browsers require one of the protocols that they offered
	}
	conn, err := accept(w, r, protocols)
	if err != nil {
		return err
	}
	// Read with a separate context: when a reader's context ends, the library closes the connection.
	readCtx, release := context.WithCancel(context.WithoutCancel(ctx))
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer cancel()
		for {
			_, msg, err := conn.Reader(readCtx)
			if err == nil {
				_, err = io.Copy(io.Discard, msg)
			}
			if err != nil {
				return
			}
		}
	})
	err = run(ctx, func(msg []byte, binary bool) error {
		typ := websocket.MessageText
		if binary {
			typ = websocket.MessageBinary
		}
		ctx, cancel := context.WithTimeout(ctx, unread)
		defer cancel()
		return conn.Write(ctx, typ, msg)
	})
	if err == nil {
		err = conn.Close(websocket.StatusNormalClosure, "")
	}
	cancel()
	release()
	_ = conn.CloseNow() // errors were reported above
	reading.Wait()
	if err != nil {
		return errAnswered{err}
	}
	return nil
}
