package bytestream

import (
	"net"
	"sync"
)

// Listener returns a listener that accepts only conn. The next Accept fails when the listener is closed.
func Listener(conn net.Conn) net.Listener {
	l := &listener{addr: conn.LocalAddr(), conns: make(chan net.Conn, 1)}
	l.conns <- conn
	return l
}

type listener struct {
	addr  net.Addr
	conns chan net.Conn
	once  sync.Once
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	conn, ok := <-l.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.conns) })
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return l.addr }
