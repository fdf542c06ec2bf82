package proxy

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
)

const (
	maxRetries = 10
	minBackoff = 25 * time.Millisecond
)

var (
	errRequestTimeout = errors.New("the request timeout has passed")
	errAttemptTimeout = errors.New("the timeout of the request to the endpoint has passed")
)

// deadline cancels a context unless it is lifted first. Its zero value does nothing.
type deadline struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

// withDeadline returns a copy of r that is cancelled after a time.
func (x *exchange) withDeadline(r *http.Request, after time.Duration, cause error) (*http.Request, deadline) {
	ctx, cancel := context.WithCancelCause(r.Context())
	timer := time.AfterFunc(after, func() {
		cancel(cause)
		if x.bodyRemains() && (errors.Is(cause, errRequestTimeout) || x.bodyBegun.Load()) {
			x.interruptBody()
		}
	})
	return r.WithContext(ctx), deadline{timer, cancel}
}

// interruptBody ends a wait for the client, which the transport would sit out. The handler may have returned.
func (x *exchange) interruptBody() {
	if x.in.ProtoMajor == 2 {
		_ = x.in.Body.Close() // never fails
	} else {
		_ = http.NewResponseController(x).SetReadDeadline(time.Unix(1, 0)) // fails if the connection is closed
	}
}

func (d deadline) lift() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

func (d deadline) end() {
	if d.timer != nil {
		d.timer.Stop()
		d.cancel(nil)
	}
}

func (x *exchange) retries() int {
	if x.route.Limits == nil {
		return 0
	}
	return min(x.route.Limits.Retries, maxRetries)
}

// wantsRetry reports whether the route asks for another attempt after some, of which the last had this result.
func (x *exchange) wantsRetry(attempts int, res *http.Response, err error) bool {
	return attempts <= x.retries() && (err != nil || slices.Contains(x.route.Limits.RetryCodes, res.StatusCode))
}
