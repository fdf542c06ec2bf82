// Package guard keeps a panic during one request from ending the process.
package guard

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
)

// ErrPanic is the result of work that panicked. Clients see it, so it has no details.
var ErrPanic = errors.New("the request could not be handled; the server's log has the cause")

// Call returns the result of work. If work panics, Call logs the stack and returns ErrPanic. The work must release its locks
// with defer wherever it can panic. Never guard code that changes replicated state: such a panic must end the process.
func Call(log *slog.Logger, work func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			log.Error("request handler panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			err = ErrPanic
		}
	}()
	return work()
}
