package streaming

import (
	"context"
	"io"
	"net/http"

	"github.com/wherry-project/wherry/internal/api"
)

// Options are the streams that a client requests.
type Options struct {
	Stdin, Stdout, Stderr, TTY bool
}

// Streams are the client's streams. Streams that were not requested are nil.
type Streams struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Resize         <-chan api.TerminalSize
}

// Session runs a command for a connected client. It returns when all output is written. Its ctx
// ends when the client disconnects.
type Session func(ctx context.Context, s Streams) (exit int, err error)

// Exec upgrades the connection, runs the session and sends the client its result. If it returns an
// error that is not [Answered], no response has been sent yet.
func Exec(w http.ResponseWriter, r *http.Request, o Options, run Session) error {
	switch {
	case isWebSocket(r):
		return execWebSocket(w, r, o, run)
	case isSPDY(r):
		return execSPDY(w, r, o, run)
	}
	return errNoUpgrade(r)
}
