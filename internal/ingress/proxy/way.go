package proxy

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/ingress/proxy/verify"
)

// errInvalidBackend marks the errors that answer 500.
var errInvalidBackend = errors.New("invalid backend")

// way is everything that decides how a connection to an endpoint is made. Requests share connections only if their ways
// are equal.
type way struct {
	protocol routing.Protocol
	policy   *routing.BackendTLS // nil without verification
	// keyPair is the key of the client certificate. version changes with the certificate.
	keyPair string
	version *routing.KeyPair
}

// wayTo returns the way to the endpoints of a backend. from is nil for the ports of the Ingresses.
func (t *table) wayTo(b *backend, from *port, protocol routing.Protocol, verified bool) (way, error) {
	w := way{protocol: protocol}
	switch {
	case !slices.Contains(protocols[:], protocol):
		return w, fmt.Errorf("%w: unsupported protocol %s", errInvalidBackend, protocol)
	case b != nil && verified && b.policy == nil:
		return w, fmt.Errorf("%w: no settings to verify its certificate", errInvalidBackend)
	case b == nil || len(b.endpoints) == 0:
		return w, errNoEndpoints
	}
	if !verified {
		return w, nil
	}
	w.policy = b.policy
	w.protocol = routing.HTTPS
	if isHTTP2(protocol) {
		w.protocol = routing.GRPCS
	}
	if from != nil {
		w.keyPair = from.BackendKeyPair
		w.version = t.config.KeyPairs[w.keyPair]
	}
	return w, nil
}

// isCurrent reports whether new requests can still take a way.
func (t *table) isCurrent(w way) bool {
	return (w.policy == nil || t.policies[w.policy]) && w.version == t.config.KeyPairs[w.keyPair]
}

// hasGateway accepts the zero Source, which stands for the Ingresses.
func (t *table) hasGateway(gateway routing.Source) bool {
	return gateway == routing.Source{} || t.gateways[gateway]
}

// clientConfig returns the TLS configuration of a way, or nil if it verifies nothing.
func (p *Proxy) clientConfig(w way) (*tls.Config, error) {
	if w.policy == nil {
		return nil, nil
	}
	var own *tls.Certificate
	if w.keyPair != "" {
		own = p.certificates.KeyPair(w.keyPair)
		if own == nil {
			return nil, fmt.Errorf("%w: the Gateway's client certificate %s is missing or invalid", errInvalidBackend, w.keyPair)
		}
	}
	config := verify.Backend(w.policy, own)
	if isHTTP2(w.protocol) {
		config.NextProtos = []string{"h2"}
	}
	return config, nil
}

// checkGateways keeps a connection out of the Gateways: it could carry the internet's requests to the routes of the LAN, or
// form a loop. Unless it is nil, exempt names a Gateway whose addresses are allowed; the zero Source names that of the Ingresses.
func (t *table) checkGateways(to netip.AddrPort, exempt *routing.Source) error {
	ip := to.Addr().Unmap().WithZone("")
	if t.ports[to.Port()] != nil && (len(t.cluster) == 0 || contains(t.cluster, ip)) {
		return fmt.Errorf("port %d of pods and cluster IPs is not allowed, since a Gateway has it in ingressd's pods", to.Port())
	}
	for _, p := range t.ports {
		own := exempt != nil && (p.Gateway == *exempt || p.Ingresses && *exempt == routing.Source{})
		if !own && p.Number == to.Port() && slices.Contains(p.Addresses, ip) {
			return fmt.Errorf("the address belongs to the Gateway %s; name the application's Service instead", p.gateway)
		}
	}
	return nil
}

// try calls connect for further endpoints while it fails with errConnect. The backend must have endpoints.
func (b *backend) try(connect func(*endpoint) error) (err error) {
	tried := make([]*endpoint, 0, maxAttempts)
	for range min(maxAttempts, len(b.endpoints)) {
		e := b.pick(nil, tried)
		if err = connect(e); !errors.Is(err, errConnect) {
			return err
		}
		tried = append(tried, e)
	}
	return err
}

// send sends one of ingressd's own requests to a backend. A request with a body needs GetBody.
func (p *Proxy) send(r *http.Request, b *backend, w way) (res *http.Response, err error) {
	err = b.try(func(e *endpoint) error {
		transport, err := p.transport(e, w)
		if err != nil {
			return err
		}
		attempt := addressed(r, e, w)
		if r.GetBody != nil {
			if attempt.Body, err = r.GetBody(); err != nil {
				return err
			}
		}
		res, err = transport.RoundTrip(attempt) //nolint:bodyclose // the caller closes it
		return err
	})
	return res, err
}

// addressed returns a copy of a request for an endpoint. A transport may still read the request of a failed attempt.
func addressed(r *http.Request, e *endpoint, w way) *http.Request {
	attempt := *r
	target := *r.URL
	attempt.URL = &target
	target.Host = e.address
	target.Scheme = "http"
	if isTLS(w.protocol) {
		target.Scheme = "https"
	}
	return &attempt
}
