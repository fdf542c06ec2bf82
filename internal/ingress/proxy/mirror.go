package proxy

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/quota"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	maxMirrored   = 256 // requests at a time
	mirrorTimeout = 10 * time.Second
)

// mirrors runs the copies of requests in the background.
type mirrors struct {
	slots   *quota.Quota
	dropped atomic.Uint64

	mu      sync.Mutex
	cancels map[*http.Request]context.CancelFunc // nil after stop
	running sync.WaitGroup
}

// start calls send with a copy of r, unless the namespace has too many copies under way.
func (m *mirrors) start(namespace string, r *http.Request, send func(*http.Request) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cancels == nil || !m.slots.Acquire(namespace, 1) {
		m.dropped.Add(1)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), mirrorTimeout)
	r = r.WithContext(ctx)
	m.cancels[r] = cancel
	m.running.Go(func() {
		defer cancel()
		defer m.slots.Release(namespace, 1)
		if send(r) != nil {
			m.dropped.Add(1)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.cancels, r)
	})
}

// cancelAll cancels the copies that are under way, and waits a moment for them to end. They outlive their clients, so closing
// connections would not free their memory.
func (m *mirrors) cancelAll() {
	m.mu.Lock()
	canceled := maps.Clone(m.cancels)
	m.mu.Unlock()
	for _, cancel := range canceled {
		cancel()
	}
	deadline := time.Now().Add(time.Second)
	for r := range canceled {
		for m.isRunning(r) && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
	}
}

func (m *mirrors) isRunning(r *http.Request) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cancels[r] != nil
}

// stop cancels the copies that are under way, and waits for them.
func (m *mirrors) stop() {
	m.mu.Lock()
	for _, cancel := range m.cancels {
		cancel()
	}
	m.cancels = nil
	m.mu.Unlock()
	m.running.Wait()
}

// chooseMirrors returns the mirrors that get a copy of this request.
func (s *selection) chooseMirrors() (chosen []routing.Mirror) {
	for _, f := range s.filters {
		for _, m := range f.Mirrors {
			if m.Denominator > 0 && s.intN(m.Denominator) < m.Numerator {
				chosen = append(chosen, m)
			}
		}
	}
	return chosen
}

// mirrorTo returns a function that sends copies of the outgoing request with a body.
func (f *forwarder) mirrorTo(chosen []routing.Mirror, out *http.Request) func(body []byte) {
	p := f.proxy
	r := out.Clone(context.WithoutCancel(f.req.in.Context())) // the context of out would pass 1xx responses to the client
	r.Body = nil
	r.TransferEncoding = nil
	return func(body []byte) {
		r.ContentLength = int64(len(body))
		if len(body) > 0 {
			r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
		}
		for _, m := range chosen {
			b := f.sel.backend(m.Backend)
			method, err := connectMethodFor(b, f.sel.gateway, m.Protocol, m.Verify)
			if err != nil {
				p.mirrors.dropped.Add(1)
				continue
			}
			namespace := f.sel.route.Source.Namespace
			p.mirrors.start(namespace, r, func(r *http.Request) error {
				res, err := p.send(withConnLease(r, method.protocol, namespace), b, method, namespace)
				if err == nil {
					discard(res)
				}
				return err
			})
		}
	}
}

// discard closes a response. It reads a short body first, so that the connection can be reused.
func discard(res *http.Response) {
	if res.StatusCode != http.StatusSwitchingProtocols {
		_, _ = io.CopyN(io.Discard, res.Body, 64<<10)
	}
	res.Body.Close()
}
