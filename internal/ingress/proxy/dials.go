package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/certparse"
)

// maxDetachedDials limits the dials that may outlive their request. net/http lets each dial finish for the sake of later requests,
// so a client that cancels requests could pile up handshakes with a server that stalls.
const maxDetachedDials = 64

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// requestContextKey is the key under which a dial finds the context of its request.
type requestContextKey struct{}

// withDialContext returns a copy of a request for a transport from newTransport.
func withDialContext(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), requestContextKey{}, r.Context()))
}

// limitDetached makes the dials beyond maxDetachedDials end with their request.
func (p *Proxy) limitDetached(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		pending := p.dials.Add(1)
		defer p.dials.Add(-1)
		request, ok := ctx.Value(requestContextKey{}).(context.Context)
		if !ok || pending <= maxDetachedDials {
			return dial(ctx, network, address)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stop := context.AfterFunc(request, cancel)
		defer stop()
		return dial(ctx, network, address)
	}
}

// withUnverifiedTLS adds a handshake to a dial. As in ingress-nginx, an authentication server may have any certificate.
func (p *Proxy) withUnverifiedTLS(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, p.wait.connect)
		defer cancel()
		name, _, _ := net.SplitHostPort(address) // dial has parsed it
		return startTLS(ctx, conn, &tls.Config{InsecureSkipVerify: true, ServerName: name, VerifyPeerCertificate: certparse.CheckChain})
	}
}

// startTLS makes a client's handshake, and closes the connection if that fails.
func startTLS(ctx context.Context, conn net.Conn, config *tls.Config) (net.Conn, error) {
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	if secure.ConnectionState().NegotiatedProtocol == "h2" {
		return secure, nil // net/http needs a *tls.Conn for HTTP/2, and bounds its Close itself
	}
	return &backendTLSConn{Conn: secure}, nil
}

// closeNotifyTimeout limits the time for sending close_notify. net/http has the same limit for HTTP/2.
const closeNotifyTimeout = 250 * time.Millisecond

// backendTLSConn closes without waiting for the server. tls.Conn.Close blocks for as long as the reply to a KeyUpdate cannot be
// sent, and net/http calls Close under the lock of a pool, which the auth-urls of several namespaces may share.
type backendTLSConn struct {
	*tls.Conn
	closed atomic.Bool
}

// Write fails as soon as Close was called, so the transport knows that it may repeat the request.
func (c *backendTLSConn) Write(p []byte) (int, error) {
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// Close returns at once. The socket is closed within closeNotifyTimeout.
func (c *backendTLSConn) Close() error {
	if c.closed.Swap(true) {
		return net.ErrClosed
	}
	go func() {
		force := time.AfterFunc(closeNotifyTimeout, func() { _ = c.NetConn().Close() })
		defer force.Stop()
		_ = c.Conn.Close() // closes the socket even if it fails
	}()
	return nil
}
