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
func (u *upload) withDeadline(r *http.Request, after time.Duration, cause error) (*http.Request, deadline) {
	ctx, cancel := context.WithCancelCause(r.Context())
	timer := time.AfterFunc(after, func() {
		cancel(cause)
		// The timeout of an attempt leaves an untouched body to the next attempt.
		bodyIsLost := errors.Is(cause, errRequestTimeout) || u.begun.Load()
		if bodyIsLost && u.bodyRemains() {
			u.interruptBody()
		}
	})
	return r.WithContext(ctx), deadline{timer, cancel}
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

func (s *selection) retries() int {
	if s.route.Limits == nil {
		return 0
	}
	return min(s.route.Limits.Retries, maxRetries)
}

// wantsRetry reports whether the route asks for another attempt after some, of which the last had this result.
func (s *selection) wantsRetry(attempts int, res *http.Response, err error) bool {
	if attempts > s.retries() {
		return false
	}
	return err != nil || slices.Contains(s.route.Limits.RetryCodes, res.StatusCode)
}
