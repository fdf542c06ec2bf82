package server

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Connections to backends take turns to parse the headers of responses, because net/http makes 3 MB out of 128 KiB of the header Trailer
// in one step. The heap guard alone does not stop them: while a collection stalls allocations, hundreds of connections pass the guard
// before any of them has allocated. Unlike a request, a response may arrive over net/http's TLS, where the server cannot inspect it.
const (
	// maxTurns is the number of connections that parse at the same time for one namespace.
	maxTurns = 16
	// maxTurn ends the turn of a connection that net/http has stopped reading.
	maxTurn = 100 * time.Millisecond
)

// BackendConn is a connection to a backend whose reads pause while the server frees memory. A response can take as much memory as a
// request.
type BackendConn struct {
	net.Conn
	closing
	server *Server
	turn   turn

	mu        sync.Mutex
	awaited   int    // the responses whose headers have not arrived
	namespace string // of the latest request
}

// PauseWithClients wraps the socket of a connection to a backend.
func (s *Server) PauseWithClients(socket net.Conn) *BackendConn {
	return &BackendConn{Conn: socket, closing: newClosing(), server: s}
}

// AwaitHeader makes reads take the turns of a namespace, until the caller has got a response or an error and calls done.
// Bodies take turns only while another response is awaited on their connection, because a slow client would hold the turn.
func (c *BackendConn) AwaitHeader(namespace string) (done func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.awaited++
	c.namespace = namespace
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.awaited--
		if c.awaited == 0 {
			c.turn.end()
		}
	}
}

// Read implements net.Conn.
func (c *BackendConn) Read(p []byte) (int, error) {
	c.turn.end() // net/http has parsed the last bytes
	n, err := c.Conn.Read(p)
	if n > 0 && !c.awaitParsing() {
		return 0, net.ErrClosed
	}
	return n, err
}

// awaitParsing returns when memory is not short, and the connection has a turn or needs none. It reports false if the connection
// is closed first.
func (c *BackendConn) awaitParsing() bool {
	for {
		c.server.awaitMemory(c.closed)
		if c.isClosed() {
			return false
		}
		namespace, isAwaited := c.awaitedBy()
		if !isAwaited {
			return true
		}
		release, ok := c.server.turns.Acquire(c.closed, namespace, maxTurns)
		if !ok {
			return false
		}
		if !c.server.checkPause() {
			c.turn.begin(release)
			return true
		}
		release() // turns would expire during the pause, and all connections would continue at once
	}
}

func (c *BackendConn) awaitedBy() (namespace string, isAwaited bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.namespace, c.awaited > 0
}

// Close implements net.Conn.
func (c *BackendConn) Close() error {
	c.markClosed()
	c.turn.end()
	return c.Conn.Close()
}

// CloseWrite passes on a client's half-close after an upgrade.
func (c *BackendConn) CloseWrite() error {
	if conn, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}

// turn is a connection's permission to parse headers. Only the connection's reader calls begin.
type turn struct {
	release atomic.Pointer[func()] // nil unless the turn is held
	expiry  *time.Timer
}

// begin arranges for release to be called by end, or after maxTurn.
func (t *turn) begin(release func()) {
	t.release.Store(&release)
	if t.expiry == nil {
		t.expiry = time.AfterFunc(maxTurn, t.end)
	} else {
		t.expiry.Reset(maxTurn)
	}
}

// end does nothing unless the turn is held. It leaves the timer running, which can at worst end the next turn early.
func (t *turn) end() {
	if release := t.release.Swap(nil); release != nil {
		(*release)()
	}
}
