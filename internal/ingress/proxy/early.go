package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
)

// An endpoint may answer before it has read the request. The types in this file make sure that the client gets that answer.

// cancelingBody cancels the request to an HTTP/2 endpoint before it closes the response. Otherwise Close waits for the
// transport's Read of the request's body, and the end of the response with it.
type cancelingBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

// Close implements io.Closer.
func (b cancelingBody) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}

// drainingConn is a connection to an HTTP/1 endpoint. After a reset, Write fails only when everything that arrived before
// has been read, or the connection is closed: the transport drops the response as soon as a Write fails.
type drainingConn struct {
	net.Conn
	drained     chan struct{}
	markDrained func()
}

func newDrainingConn(conn net.Conn) *drainingConn {
	drained := make(chan struct{})
	return &drainingConn{Conn: conn, drained: drained, markDrained: sync.OnceFunc(func() { close(drained) })}
}

// Read implements io.Reader.
func (c *drainingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && n == 0 {
		c.markDrained()
	}
	return n, err
}

// Write implements io.Writer.
func (c *drainingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		<-c.drained
	}
	return n, err
}

// Close implements io.Closer.
func (c *drainingConn) Close() error {
	c.markDrained()
	return c.Conn.Close()
}

// CloseWrite passes on a client's half-close after an upgrade.
func (c *drainingConn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}

// NetConn returns the next layer.
func (c *drainingConn) NetConn() net.Conn { return c.Conn }
