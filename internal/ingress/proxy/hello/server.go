package hello

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
)

// maxHandshake limits the bytes of a ClientHello, and separately those of the client's other handshake messages. crypto/tls accepts 64 KiB
// for the ClientHello, which takes up to sixteen times as much memory when it is parsed. Both parts can contain the client's
// certificates: the ClientHello has them in a session ticket.
const maxHandshake = 16 << 10

var errTooLarge = fmt.Errorf("the client's TLS handshake has more than %d bytes", maxHandshake)

// maxProtocols limits the names that a client offers by ALPN. crypto/tls holds 16 bytes for each name until the handshake ends.
const maxProtocols = 64

// Check is a GetConfigForClient of tls.Config that changes no configuration, but refuses a ClientHello with too many protocols.
func Check(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if len(hello.SupportedProtos) > maxProtocols {
		return nil, fmt.Errorf("the client offers more than %d protocols", maxProtocols)
	}
	return nil, nil
}

// Conn is the server's side of a TLS connection whose handshake has a limited size. Its first call must be Read or HandshakeContext.
type Conn struct {
	*tls.Conn
	socket *limited
}

// Server is like tls.Server.
func Server(c net.Conn, config *tls.Config) *Conn {
	socket := &limited{Conn: c, left: maxHandshake}
	return &Conn{Conn: tls.Server(socket, config), socket: socket}
}

// HandshakeContext is like the method of tls.Conn. It must not run concurrently with Read.
func (c *Conn) HandshakeContext(ctx context.Context) error {
	err := c.Conn.HandshakeContext(ctx)
	c.socket.hasEnded = true
	return err
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if !c.socket.hasEnded {
		_ = c.Handshake() //nolint:noctx // the deadline ends it, and Read returns its error
		c.socket.hasEnded = true
	}
	return c.Conn.Read(p)
}

// limited is the connection below TLS.
type limited struct {
	net.Conn
	left        int
	hasAnswered bool // the ClientHello
	hasEnded    bool // the handshake, and with it the limit
}

// Read implements net.Conn.
func (c *limited) Read(p []byte) (int, error) {
	if c.hasEnded {
		return c.Conn.Read(p)
	}
	if c.left == 0 {
		return 0, errTooLarge
	}
	n, err := c.Conn.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

// Write implements net.Conn.
func (c *limited) Write(p []byte) (int, error) {
	if !c.hasAnswered {
		c.hasAnswered = true
		c.left = maxHandshake
	}
	return c.Conn.Write(p)
}

// NetConn returns the underlying connection.
func (c *limited) NetConn() net.Conn { return c.Conn }
