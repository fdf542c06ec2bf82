package bytestream

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Conn is a net.Conn on a stream. It ignores deadlines: Close ends pending reads and writes.
type Conn struct {
	peer   addr
	cancel func()
	closed atomic.Bool

	reading sync.Mutex
	in      *Reader
	writing sync.Mutex
	out     Writer
}

// NewConn returns a connection to the named peer. Close calls cancel once, which must make pending calls of
// next and send return.
func NewConn(peer string, next func() ([]byte, error), send Writer, cancel func()) *Conn {
	return &Conn{peer: addr(peer), cancel: cancel, in: NewReader(next), out: send}
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := c.in.Read(p)
	if err != nil && c.closed.Load() {
		return n, net.ErrClosed
	}
	return n, err
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	n, err := c.out.Write(p)
	if errors.Is(err, io.EOF) { // gRPC's error for a stream that has ended
		return n, io.ErrClosedPipe
	}
	return n, err
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	if !c.closed.Swap(true) {
		c.cancel()
	}
	return nil
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return addr("local") }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.peer }

// SetDeadline implements net.Conn. It has no effect.
func (c *Conn) SetDeadline(time.Time) error { return nil }

// SetReadDeadline implements net.Conn. It has no effect.
func (c *Conn) SetReadDeadline(time.Time) error { return nil }

// SetWriteDeadline implements net.Conn. It has no effect.
func (c *Conn) SetWriteDeadline(time.Time) error { return nil }

type addr string

// Network implements net.Addr.
func (addr) Network() string { return "stream" }

// String implements net.Addr.
func (a addr) String() string { return string(a) }
