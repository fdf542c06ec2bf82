package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// acceptPause follows a failed Accept, as when the process has too many open files.
const acceptPause = 100 * time.Millisecond

// Admit sees each connection of a socket first. It returns the session on which HTTP is to be served, or nil if it has
// refused or served the connection itself. ctx ends when the connection is closed.
type Admit func(ctx context.Context, c net.Conn) *Session

// Session is a TLS connection that carries HTTP.
type Session struct {
	// Conn is the plain text.
	Conn net.Conn
	// ServerName is in lower case.
	ServerName string
	// Tag is what the function Tag returns for the session's requests.
	Tag any
}

// Socket is a port that can come and go while the server runs.
type Socket struct {
	server   *Server
	listener net.Listener
	handler  http.Handler
	admit    Admit
	open     atomic.Int64 // connections
	removed  atomic.Bool
	http     *http.Server // nil until the server runs; guarded by server.mu
}

// Add serves l as soon as the server runs, until Remove. With a nil admit, l carries plain HTTP.
func (s *Server) Add(l net.Listener, handler http.Handler, admit Admit) *Socket {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := &Socket{server: s, listener: s.pool.Listener(l, maxConnections, maxAllConnections), handler: handler, admit: admit}
	if s.closed {
		_ = l.Close() // nothing was accepted
		return k
	}
	if s.sockets == nil {
		s.sockets = map[*Socket]bool{}
	}
	s.sockets[k] = true
	if s.start != nil {
		s.start(k)
	}
	return k
}

// Remove frees the socket's address at once. Its connections close when they are idle, and after 25 s at the latest.
func (k *Socket) Remove() {
	k.removed.Store(true)
	_ = k.listener.Close() // a shutdown may have closed it
	k.server.mu.Lock()
	defer k.server.mu.Unlock()
	if k.http == nil {
		delete(k.server.sockets, k)
	}
}

// startLocked accepts connections until the listener is closed.
func (k *Socket) startLocked(ctx context.Context, srv *http.Server, abort context.CancelFunc) {
	s := k.server
	k.http = srv
	s.accepting.Go(func() {
		for {
			raw, err := k.listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				break
			}
			if err != nil {
				time.Sleep(acceptPause)
				continue
			}
			c := &conn{Conn: raw, socket: raw, server: s, owner: k}
			s.track(c)
			s.workers.Go(func() { k.serve(ctx, srv, c) })
		}
		if k.removed.Load() {
			s.workers.Go(func() { k.retire(ctx, srv, abort) })
		}
	})
}

func (k *Socket) serve(ctx context.Context, srv *http.Server, c *conn) {
	if k.admit != nil {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		connlimit.AfterClose(c.socket, cancel)
		session := k.admit(ctx, c.belowTLS())
		if session == nil {
			_ = c.Close() // admit may have closed it
			return
		}
		c.Conn = session.Conn
		c.serverName = func() string { return session.ServerName }
		c.tag = session.Tag
	}
	l := &single{conn: c, addr: k.listener.Addr()}
	_ = srv.Serve(l) // always fails, after it has started the connection's goroutine
	if l.conn != nil {
		_ = c.Close() // the socket is shutting down
	}
}

func (k *Socket) retire(ctx context.Context, srv *http.Server, abort context.CancelFunc) {
	s := k.server
	var wg sync.WaitGroup
	wg.Go(func() { _ = srv.Shutdown(ctx) }) // fails only after abort
	waitUntil(time.Now().Add(closeAll), func() bool { return k.open.Load() == 0 || ctx.Err() != nil })
	abort()
	s.closeConns(func(c *conn) bool { return c.owner == k })
	wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sockets, k)
}

// single is a listener with one connection.
type single struct {
	conn net.Conn
	addr net.Addr
}

// Accept implements net.Listener.
func (l *single) Accept() (net.Conn, error) {
	c := l.conn
	if c == nil {
		return nil, net.ErrClosed
	}
	l.conn = nil
	return c, nil
}

// Close implements net.Listener.
func (*single) Close() error { return nil }

// Addr implements net.Listener.
func (l *single) Addr() net.Addr { return l.addr }
