package connbudget

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"sync"
)

// ServeTLS is like srv.ServeTLS, but inspects the untrusted connections of l. net/http alone shows nobody the decrypted bytes.
//
// ServeTLS sets the protocols, the ConnContext and the limits for headers and frames of srv, and wraps its Handler. The fields
// TLSConfig, HTTP2 and ErrorLog must be set.
func ServeTLS(srv *http.Server, l net.Listener) error {
	config := srv.TLSConfig.Clone()
	config.NextProtos = []string{"h2", "http/1.1"}
	srv.MaxHeaderBytes = MaxHeaderBytes
	srv.HTTP2.MaxReadFrameSize = maxFrameSize
	srv.Protocols = new(http.Protocols)
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)
	srv.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, plaintextKey{}, c)
	}
	next := srv.Handler
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &r.Context().Value(plaintextKey{}).(*plaintext).state
		next.ServeHTTP(w, r)
	})
	return srv.Serve(tlsListener{Listener: l, config: config, log: srv.ErrorLog})
}

// plaintextKey is the context key of a request's *plaintext.
type plaintextKey struct{}

type tlsListener struct {
	net.Listener
	config *tls.Config
	log    *log.Logger
}

// Accept implements net.Listener.
func (l tlsListener) Accept() (net.Conn, error) {
	socket, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	secure := tls.Server(socket, l.config)
	c := &plaintext{Conn: inspect(secure, socket), secure: secure, log: l.log}
	c.handshakeOnce = sync.OnceValue(c.handshake)
	return c, nil
}

// plaintext is the connection that net/http gets. It has no method ConnectionState, because net/http would then serve only HTTP/1.
type plaintext struct {
	net.Conn
	secure        *tls.Conn
	log           *log.Logger
	handshakeOnce func() error
	state         tls.ConnectionState // set by handshake
}

// handshake runs under net/http's deadline for the first request.
func (c *plaintext) handshake() error {
	err := c.secure.Handshake()                                                            //nolint:noctx // the deadline ends it
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && header.Conn != nil { // the client does not speak TLS
		_, _ = io.WriteString(header.Conn, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
	}
	if err != nil {
		c.log.Printf("TLS handshake error from %s: %v", c.RemoteAddr(), err)
		return err
	}
	c.state = c.secure.ConnectionState()
	return nil
}

// Read implements net.Conn.
func (c *plaintext) Read(p []byte) (int, error) {
	if err := c.handshakeOnce(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// CloseWrite sends close_notify. net/http calls it so that a client receives a response before the reset for an unread body.
func (c *plaintext) CloseWrite() error { return c.secure.CloseWrite() }
