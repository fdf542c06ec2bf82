package faults

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// cutter is an HTTP transport that can interrupt watches and delay new ones.
type cutter struct {
	http.RoundTripper
	expired        atomic.Bool  // whether a watch began at an expired revision
	lists, initial atomic.Int32 // lists; watches that begin with the existing objects

	mu     sync.Mutex
	gate   chan struct{} // if not nil, new watches wait until it is closed
	bodies map[*cutBody]bool
}

// cutBody is the response body of a watch. It can be ended as if the server had closed
// it.
type cutBody struct {
	io.ReadCloser
	cut  atomic.Bool
	gone func(*cutBody)
	head []byte // the first bytes that were read
	// expired is called when the watch reports that its revision is too old.
	expired func()
}

// Close implements io.Closer.
func (b *cutBody) Close() error {
	b.gone(b)
	return b.ReadCloser.Close()
}

// Read implements io.Reader.
func (b *cutBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if len(b.head) < 1024 {
		b.head = append(b.head, p[:n]...)
		if bytes.Contains(b.head, []byte(metav1.StatusReasonExpired)) {
			b.expired()
		}
	}
	if err != nil && b.cut.Load() {
		err = io.EOF
	}
	return n, err
}

// RoundTrip implements http.RoundTripper.
func (c *cutter) RoundTrip(r *http.Request) (*http.Response, error) {
	q := r.URL.Query()
	if q.Get("watch") == "" {
		if strings.HasSuffix(r.URL.Path, "/configmaps") && r.Method == http.MethodGet {
			c.lists.Add(1)
		}
		return c.RoundTripper.RoundTrip(r)
	}
	if q.Get("sendInitialEvents") == "true" {
		c.initial.Add(1)
	}
	c.mu.Lock()
	gate := c.gate
	c.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
	resp, err := c.RoundTripper.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	b := &cutBody{ReadCloser: resp.Body, gone: c.forget, expired: func() { c.expired.Store(true) }}
	if c.gate != nil { // the watch started while watches were interrupted
		b.cut.Store(true)
		_ = resp.Body.Close()
	} else {
		c.bodies[b] = true
	}
	resp.Body = b
	return resp, nil
}

func (c *cutter) forget(b *cutBody) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.bodies, b)
}

// watching reports whether any watch is open.
func (c *cutter) watching() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.bodies) > 0
}

// cut interrupts all watches and delays new ones until resume is called.
func (c *cutter) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gate = make(chan struct{})
	for b := range c.bodies {
		b.cut.Store(true)
		_ = b.ReadCloser.Close() // it may have ended already
	}
	clear(c.bodies)
}

func (c *cutter) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.gate)
	c.gate = nil
}
