// Package connlimit bounds the connections of a server without letting one client lock the others out.
package connlimit

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
)

// MaxResponseHeader limits the header of a response that a daemon reads, in bytes. Short fields take twenty times their size in
// memory, and net/http's own limit is 10 MiB. Only ingressd's proxy allows more, for the cookies of applications.
const MaxResponseHeader = 64 << 10

// Listener returns a listener with at most limit open connections. It never stops accepting, because idle connections
// could then block the port. Instead it closes a connection of the client with the most connections: the connection
// that has been quiet for the longest time. Tally defines which client has the most.
func Listener(l net.Listener, limit int) net.Listener {
	return new(Pool).Listener(l, limit, limit)
}

// Pool bounds the connections of several listeners together. Its zero value is ready.
type Pool struct {
	mu   sync.Mutex
	busy map[*listener]bool // the listeners that have connections
	open int
}

// Listener is like the function Listener. In addition, if a new connection brings the pool above total, the listener with
// the most connections closes one. A flood at one listener therefore does not lock the clients of another out.
func (p *Pool) Listener(l net.Listener, limit, total int) net.Listener {
	return &listener{Listener: l, pool: p, limit: limit, total: total, conns: map[netip.Addr]map[*conn]bool{}}
}

type listener struct {
	net.Listener
	pool         *Pool
	limit, total int
	clock        atomic.Uint64 // orders the activity of connections

	// These are guarded by pool.mu.
	conns   map[netip.Addr]map[*conn]bool
	clients Tally
	open    int
}

type conn struct {
	net.Conn
	l       *listener
	client  netip.Addr
	active  atomic.Uint64 // the listener's clock at the last activity
	closed  atomic.Pointer[func()]
	favored atomic.Bool
}

// Favor makes c the last of its client's connections that the limit closes. A node shares its address with its pods, so an address
// does not tell them apart. Favor does nothing unless c comes from a listener of this package.
func Favor(c net.Conn) {
	if limited, ok := c.(*conn); ok {
		limited.favored.Store(true)
	}
}

// closesBefore reports whether the limit closes c before another connection of an equal client.
func (c *conn) closesBefore(other *conn) bool {
	if otherFavored := other.favored.Load(); otherFavored != c.favored.Load() {
		return otherFavored
	}
	return c.active.Load() < other.active.Load()
}

// AfterClose arranges for f to be called when c, which must come from a listener of this package, is closed later.
// f replaces the function of an earlier call.
func AfterClose(c net.Conn, f func()) { c.(*conn).closed.Store(&f) }

// UntilClosed is an http.Server's ConnContext that ends the requests of a connection that the limit has closed. net/http does not
// notice that while a body is unread, so the requests would have no bound. c may be a TLS connection. UntilClosed calls AfterClose.
func UntilClosed(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	ctx, cancel := context.WithCancel(ctx)
	AfterClose(c, cancel)
	return ctx
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, l: l, client: AddressOf(raw.RemoteAddr())}
	c.touch()
	if excess := l.add(c); excess != nil {
		_ = excess.Close() // the connection's server sees the error
	}
	return c, nil
}

// add registers a connection. If a limit is exceeded, add unregisters the connection to close, and returns it.
func (l *listener) add(c *conn) (excess *conn) {
	p := l.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy == nil {
		p.busy = map[*listener]bool{}
	}
	if l.conns[c.client] == nil {
		l.conns[c.client] = map[*conn]bool{}
	}
	l.conns[c.client][c] = true
	l.open++
	l.clients.Add(c.client, 1)
	p.busy[l] = true
	p.open++
	if l.open <= l.limit && p.open <= l.total {
		return nil
	}
	fullest := l
	for other := range p.busy {
		// A tie goes against another listener. Otherwise one connection at each of many listeners would lock out the rest.
		if l.open <= l.limit && other != l && other.open >= fullest.open {
			fullest = other
		}
	}
	excess = fullest.quietestLocked()
	excess.removeLocked()
	return excess
}

// quietestLocked returns the quietest connection of the clients with the most connections.
func (l *listener) quietestLocked() (excess *conn) {
	var most Load
	for client, conns := range l.conns {
		load := l.clients.Of(client)
		switch load.Compare(most) {
		case -1:
			continue
		case 1:
			most = load
			excess = nil
		}
		for c := range conns {
			if excess == nil || c.closesBefore(excess) {
				excess = c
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

// NetConn returns the underlying connection.
func (c *conn) NetConn() net.Conn { return c.Conn }

// Close implements net.Conn.
func (c *conn) Close() error {
	c.l.pool.mu.Lock()
	c.removeLocked()
	c.l.pool.mu.Unlock()
	if f := c.closed.Swap(nil); f != nil {
		defer (*f)()
	}
	return c.Conn.Close()
}

func (c *conn) removeLocked() {
	l := c.l
	conns := l.conns[c.client]
	if !conns[c] {
		return
	}
	l.open--
	l.pool.open--
	delete(conns, c)
	if len(conns) == 0 {
		delete(l.conns, c.client)
	}
	l.clients.Add(c.client, -1)
	if l.open == 0 {
		delete(l.pool.busy, l)
	}
}
