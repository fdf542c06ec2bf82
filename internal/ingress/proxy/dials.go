package proxy

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/tlsclient"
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
		config := &tls.Config{InsecureSkipVerify: true, ServerName: name, VerifyPeerCertificate: certparse.CheckChain}
		return tlsclient.Handshake(ctx, conn, config)
	}
}
