package server

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/ingress/proxy/hello"
)

type listener struct {
	net.Listener
	server *Server
	tls    *tls.Config // nil for plain HTTP
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	s := l.server
	c := &conn{Conn: socket, socket: socket, server: s}
	if l.tls != nil {
		secure := hello.Server(c.belowTLS(), l.tls) // the first Read makes the handshake
		c.Conn = secure
		c.serverName = sync.OnceValue(func() string { return strings.ToLower(secure.ConnectionState().ServerName) })
	}
	s.track(c)
	return c, nil
}

func (s *Server) track(c *conn) {
	c.closing = newClosing()
	s.awaitMemory(c.closed)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil {
		s.conns = map[*conn]bool{}
	}
	s.conns[c] = true
	s.accepted = time.Now()
	if c.owner != nil {
		c.owner.open.Add(1)
	}
}

// conn is the plain text of a client's connection.
type conn struct {
	net.Conn
	socket  net.Conn // below TLS
	server  *Server
	owner   *Socket // nil for a Port
	tag     any
	framing framing
	// serverName is nil without TLS. It must not be called before the handshake.
	serverName func() string

	start          string // the first bytes, up to the length of clientPreface
	http2          atomic.Bool
	received, sent frames
	fields         fields

	// closing is marked by evict. Once net/http serves the connection, it is marked whoever closes the socket.
	closing

	// Guarded by server.unfinished.mu.
	dropped bool
	highest uint32        // of the streams that the client has opened
	resets  []clientReset // the oldest first
}

// closing ends the pauses of a connection whose socket has been closed.
type closing struct {
	closed     chan struct{}
	markClosed func()
}

func newClosing() closing {
	closed := make(chan struct{})
	return closing{closed: closed, markClosed: sync.OnceFunc(func() { close(closed) })}
}

func (c closing) isClosed() bool {
	select {
	case <-c.closed:
		return true
	default:
		return false
	}
}

// connKey is the key of the conn in a request's context.
type connKey struct{}

// connContext returns the context of a connection's requests, which ends when the socket is closed. With HTTP/1, net/http notices
// that only while it reads, so a request that waits for its backend would outlive an evicted connection.
func connContext(ctx context.Context, c net.Conn) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	client := c.(*conn)
	connlimit.AfterClose(client.socket, func() {
		client.markClosed()
		cancel()
	})
	return context.WithValue(ctx, connKey{}, c)
}

// ServerName returns the name, in lower case, for which a request's client asked in the TLS handshake. It reports false
// if the request did not come over TLS.
func ServerName(r *http.Request) (string, bool) {
	c, ok := r.Context().Value(connKey{}).(*conn)
	if !ok || c.serverName == nil {
		return "", false
	}
	return c.serverName(), true
}

// Tag returns the Tag of a request's Session, or nil.
func Tag(r *http.Request) any {
	if c, ok := r.Context().Value(connKey{}).(*conn); ok {
		return c.tag
	}
	return nil
}

// errAmbiguous makes net/http answer 400 and close the connection.
var errAmbiguous = errors.New("the length of the request is ambiguous")

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	if c.framing.state == refused {
		return 0, errAmbiguous
	}
	if c.framing.inBody() { // net/http sets the next deadline at the end of the body
		if err := c.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
			return 0, err
		}
	}
	n, err := c.Conn.Read(p)
	if n > 0 { // before net/http parses the bytes
		c.server.awaitMemory(c.closed)
	}
	c.scanReceived(p[:n])
	if c.fields.err != nil {
		return 0, c.fields.err
	}
	if c.isClosed() { // TLS may have buffered a thousand requests, which net/http would serve and no limit would count
		return 0, net.ErrClosed
	}
	n = c.framing.scan(p[:n])
	if n == 0 && c.framing.state == refused {
		return 0, errAmbiguous
	}
	return n, err
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	n, err := c.Conn.Write(p)
	c.scanSent(p[:n])
	return n, err
}

// Close implements net.Conn.
func (c *conn) Close() error {
	err := c.Conn.Close()
	c.server.unfinished.drop(c)
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	if c.owner != nil && c.server.conns[c] {
		c.owner.open.Add(-1)
	}
	delete(c.server.conns, c)
	return err
}
