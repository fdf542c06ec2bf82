// Package connlimit bounds the connections of a server without letting one client lock the others out.
package connlimit

import (
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// Listener returns a listener with at most limit open connections. It never stops accepting, because idle connections
// could then block the port. Instead it closes a connection of the client with the most connections: the connection
// that has been quiet for the longest time. A client is an IPv4 address or an IPv6 /64.
func Listener(l net.Listener, limit int) net.Listener {
	return &listener{Listener: l, limit: limit, clients: map[netip.Prefix]map[*conn]bool{}}
}

type listener struct {
	net.Listener
	limit int
	clock atomic.Uint64 // orders the activity of connections

	mu      sync.Mutex
	clients map[netip.Prefix]map[*conn]bool
	open    int
}

type conn struct {
	net.Conn
	l      *listener
	client netip.Prefix
	active atomic.Uint64 // the listener's clock at the last activity
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, l: l, client: clientOf(raw.RemoteAddr())}
	c.touch()
	if excess := l.add(c); excess != nil {
		_ = excess.Close() // the connection's server sees the error
	}
	return c, nil
}

func clientOf(a net.Addr) netip.Prefix {
	tcp, _ := a.(*net.TCPAddr)
	ip := tcp.AddrPort().Addr().Unmap()
	return netip.PrefixFrom(ip, min(ip.BitLen(), 64)).Masked()
}

// add registers a connection. If the listener is over its limit, add returns the connection to close.
func (l *listener) add(c *conn) (excess *conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.clients[c.client] == nil {
		l.clients[c.client] = map[*conn]bool{}
	}
	l.clients[c.client][c] = true
	l.open++
	if l.open <= l.limit {
		return nil
	}
	most := 0
	for _, conns := range l.clients {
		if len(conns) < most {
			continue
		}
		for other := range conns {
			if len(conns) > most || other.active.Load() < excess.active.Load() {
				most = len(conns)
				excess = other
			}
		}
	}
	return excess
}

func (c *conn) touch() { c.active.Store(c.l.clock.Add(1)) }

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	defer c.touch()
	return c.Conn.Read(p)
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	defer c.touch()
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	l := c.l
	l.mu.Lock()
	if conns := l.clients[c.client]; conns[c] {
		l.open--
		delete(conns, c)
		if len(conns) == 0 {
			delete(l.clients, c.client)
		}
	}
	l.mu.Unlock()
	return c.Conn.Close()
}
