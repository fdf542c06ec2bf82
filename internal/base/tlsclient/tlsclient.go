// Package tlsclient makes TLS connections for net/http that close without waiting for the server.
//
// tls.Conn.Close blocks for as long as the reply to a KeyUpdate cannot be sent. net/http calls Close to cancel a request, and
// under the lock of a pool, so a server that stops reading could defeat timeouts and block the requests to other servers.
package tlsclient

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// CloseTimeout limits the time for sending close_notify. net/http has the same limit for HTTP/2.
const CloseTimeout = 250 * time.Millisecond

var errHandshakeTimeout = errors.New("TLS handshake timeout")

// Configure makes t use Handshake, with its DialContext, its TLSHandshakeTimeout and its TLSClientConfig, which must be set.
// HTTP/1 responses then have a nil TLS field. Inside a proxy's tunnel, net/http still uses a plain tls.Conn.
func Configure(t *http.Transport) {
	t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		dial := t.DialContext
		if dial == nil {
			dial = new(net.Dialer).DialContext
		}
		socket, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		config := t.TLSClientConfig.Clone()
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(address) // net/http has joined it
		}
		if t.TLSHandshakeTimeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeoutCause(ctx, t.TLSHandshakeTimeout, errHandshakeTimeout)
			defer cancel()
		}
		secure, err := Handshake(ctx, socket, config)
		if err != nil && ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		return secure, err
	}
}

// Handshake makes a client's handshake, and closes the socket if that fails.
func Handshake(ctx context.Context, socket net.Conn, config *tls.Config) (net.Conn, error) {
	secure := tls.Client(socket, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		socket.Close()
		return nil, err
	}
	if secure.ConnectionState().NegotiatedProtocol == "h2" {
		return secure, nil // net/http needs a *tls.Conn for HTTP/2, and bounds its Close itself
	}
	return Wrap(secure), nil
}

// Wrap returns a connection whose Close does not wait for the server.
func Wrap(secure *tls.Conn) net.Conn { return &conn{Conn: secure} }

type conn struct {
	*tls.Conn
	closed atomic.Bool
}

// Write fails as soon as Close was called, so the transport knows that it may repeat the request.
func (c *conn) Write(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// Close returns at once. The socket is closed within CloseTimeout.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	go func() {
		force := time.AfterFunc(CloseTimeout, func() { _ = c.NetConn().Close() })
		defer force.Stop()
		_ = c.Conn.Close() // closes the socket even if it fails
	}()
	return nil
}
