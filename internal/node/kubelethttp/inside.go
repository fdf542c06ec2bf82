package kubelethttp

import (
	"context"
	"net"
	"sync"
)

// Inside is an in-memory listener that serves the port's handlers over plain HTTP to connections from
// the node's sessions. The control plane has already authorized the users of these connections.
type Inside struct {
	conns chan net.Conn
	once  sync.Once
	ended chan struct{}
}

// NewInside returns an Inside that Run can serve.
func NewInside() *Inside { return &Inside{conns: make(chan net.Conn), ended: make(chan struct{})} }

// Dial opens a connection to the handlers.
func (i *Inside) Dial(ctx context.Context) (net.Conn, error) {
	here, there := net.Pipe()
	select {
	case i.conns <- there:
		return here, nil
	case <-i.ended:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (i *Inside) Accept() (net.Conn, error) {
	select {
	case c := <-i.conns:
		return c, nil
	case <-i.ended:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (i *Inside) Close() error {
	i.once.Do(func() { close(i.ended) })
	return nil
}

// Addr implements net.Listener.
func (i *Inside) Addr() net.Addr { return insideAddr{} }

type insideAddr struct{}

// Network implements net.Addr.
func (insideAddr) Network() string { return "inside" }

// String implements net.Addr.
func (insideAddr) String() string { return "inside" }
