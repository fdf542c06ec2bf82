package proxy

import (
	"context"
	"errors"
	"io"
	"net/http/httptrace"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
)

var (
	errReadTimeout = errors.New("the endpoint sent nothing within the read timeout")
	errSendTimeout = errors.New("the endpoint accepted nothing within the send timeout")
)

// timeouts cancels a request whose endpoint makes it wait too long. sending and watch accept a nil receiver.
type timeouts struct {
	cancel     context.CancelCauseFunc
	read, send watchdog

	mu       sync.Mutex
	answered bool
}

func withTimeouts(ctx context.Context, r *routing.Route) (context.Context, *timeouts) {
	ctx, cancel := context.WithCancelCause(context.WithValue(ctx, connectTimeoutKey{}, r.ConnectTimeout))
	t := &timeouts{cancel: cancel}
	t.read = newWatchdog(r.ReadTimeout, func() { cancel(errReadTimeout) })
	t.send = newWatchdog(r.SendTimeout, func() { cancel(errSendTimeout) })
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { t.pause() }, // a new attempt begins
		WroteRequest: func(httptrace.WroteRequestInfo) {
			t.send.set(false)
			t.mu.Lock()
			defer t.mu.Unlock()
			if !t.answered {
				t.read.set(true)
			}
		},
	}), t
}

func (t *timeouts) sending(waiting bool) {
	if t != nil {
		t.send.set(waiting)
	}
}

func (t *timeouts) pause() {
	t.read.set(false)
	t.send.set(false)
}

func (t *timeouts) stop() {
	t.pause()
	t.cancel(nil)
}

// watch limits each wait for the body of the response.
func (t *timeouts) watch(body io.ReadCloser) io.ReadCloser {
	if t == nil {
		return body
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.answered = true
	t.read.set(false)
	if upgraded, ok := body.(io.Writer); ok {
		return watchedConn{watchedBody{body, t}, upgraded}
	}
	return watchedBody{body, t}
}

type watchedBody struct {
	io.ReadCloser
	t *timeouts
}

// Read implements io.Reader.
func (b watchedBody) Read(p []byte) (int, error) {
	b.t.read.set(true)
	defer b.t.read.set(false)
	return b.ReadCloser.Read(p)
}

// watchedConn is the connection to an endpoint after an upgrade.
type watchedConn struct {
	watchedBody
	to io.Writer
}

// CloseWrite passes on that the client has sent everything.
func (c watchedConn) CloseWrite() error {
	if half, ok := c.to.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// Write implements io.Writer. As in nginx, traffic in either direction keeps the connection open.
func (c watchedConn) Write(p []byte) (int, error) {
	c.t.read.set(true)
	c.t.send.set(true)
	defer c.t.send.set(false)
	return c.to.Write(p)
}

// watchdog limits one wait at a time. Its zero value has no limit.
type watchdog struct {
	limit time.Duration
	timer *time.Timer
}

func newWatchdog(limit time.Duration, expire func()) watchdog {
	if limit <= 0 {
		return watchdog{}
	}
	timer := time.AfterFunc(time.Hour, expire)
	timer.Stop()
	return watchdog{limit, timer}
}

func (w watchdog) set(waiting bool) {
	switch {
	case w.timer == nil:
	case waiting:
		w.timer.Reset(w.limit)
	default:
		w.timer.Stop()
	}
}
