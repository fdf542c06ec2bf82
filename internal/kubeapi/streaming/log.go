package streaming

import (
	"context"
	"encoding/base64"
	"errors"
	"io"
	"net/http"

	"github.com/coder/websocket"
)

// The subprotocols of a log. plainLog is the default.
const (
	plainLog  = "binary.k8s.io"
	base64Log = "base64.binary.k8s.io"
	logChunk  = 32 << 10
)

// Log upgrades the connection to WebSocket and sends the data of from as it arrives, until EOF
// or until the client disconnects. The caller must make reads fail when the request ends. If
// Log returns an error that is not [Answered], no response has been sent yet.
func Log(w http.ResponseWriter, r *http.Request, from io.Reader) error {
	if !isWebSocket(r) {
		return errNoUpgrade(r)
	}
	c, err := accept(w, r, []string{plainLog, base64Log})
	if err != nil {
		return err
	}
	defer c.CloseNow()
	ctx := c.CloseRead(r.Context()) // answers pings; ends when the client disconnects
	send := func(b []byte) error {
		kind := websocket.MessageBinary
		if c.Subprotocol() == base64Log {
			kind = websocket.MessageText
			b = base64.StdEncoding.AppendEncode(nil, b)
		}
		limited, cancel := context.WithTimeout(ctx, writeWait)
		defer cancel()
		return c.Write(limited, kind, b)
	}
	// An empty message confirms to the client that the connection is established.
	if err := send(nil); err != nil {
		return errAnswered{err}
	}
	pieces := make(chan []byte)
	failed := make(chan error, 1)
	go func() { // ends with from, which the caller closes
		defer close(pieces)
		for {
			b := make([]byte, logChunk)
			n, err := from.Read(b)
			if n > 0 {
				select {
				case pieces <- b[:n]:
				case <-ctx.Done():
					return
				}
			}
			if err != nil {
				if !errors.Is(err, io.EOF) {
					failed <- err
				}
				return
			}
		}
	}()
	for {
		select {
		case b, ok := <-pieces:
			if !ok {
				select {
				case err := <-failed: // do not close normally: the log is incomplete
					_ = c.Close(websocket.StatusInternalError, "the log could not be read completely")
					return errAnswered{err}
				default:
				}
				// Ignore the error: the log was sent completely.
				_ = c.Close(websocket.StatusNormalClosure, "")
				return nil
			}
			if err := send(b); err != nil {
				return errAnswered{err}
			}
		case <-ctx.Done():
			return errAnswered{ctx.Err()}
		}
	}
}
