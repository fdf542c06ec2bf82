package proxy

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/routing"
)

// errInvalidBackend marks the errors that answer 500.
var errInvalidBackend = errors.New("invalid backend")

// connectMethod has everything that decides how a connection to an endpoint is made. It is also the key of the
// endpoint's connection pools.
type connectMethod struct {
	protocol routing.Protocol
	policy   *routing.BackendTLS // nil without verification
	// keyPair is the key of the client certificate. version changes with the certificate.
	keyPair string
	version *routing.KeyPair
}

// connectMethodFor returns how to connect to the endpoints of a backend. from is nil for the ports of the Ingresses.
func connectMethodFor(b *backend, from *portInfo, protocol routing.Protocol, verified bool) (connectMethod, error) {
	m := connectMethod{protocol: protocol}
	switch {
	case !slices.Contains(protocols[:], protocol):
		return m, fmt.Errorf("%w: unsupported protocol %s", errInvalidBackend, protocol)
	case b != nil && verified && b.policy == nil:
		return m, fmt.Errorf("%w: no settings to verify its certificate", errInvalidBackend)
	case b == nil || len(b.endpoints) == 0:
		return m, errNoEndpoints
	}
	if !verified {
		return m, nil
	}
	m.policy = b.policy
	m.protocol = routing.HTTPS
	if isHTTP2(protocol) {
		m.protocol = routing.GRPCS
	}
	if from != nil && slices.Contains(b.policy.ClientKeyPairs, from.keyPair) {
		m.keyPair = from.keyPair
		m.version = from.version
	}
	return m, nil
}

// isCurrent reports whether new requests can still use a connectMethod.
func (t *table) isCurrent(m connectMethod) bool {
	policyIsCurrent := m.policy == nil || t.policies[m.policy]
	return policyIsCurrent && m.version == t.config.KeyPairs[m.keyPair]
}

// hasGateway accepts the zero Source, which stands for the Ingresses.
func (t *table) hasGateway(gateway routing.Source) bool {
	return gateway == routing.Source{} || t.gateways[gateway]
}

// clientConfig returns the TLS configuration of a connectMethod, or nil if it verifies nothing.
func (p *Proxy) clientConfig(m connectMethod) (*tls.Config, error) {
	if m.policy == nil {
		return nil, nil
	}
	var own *tls.Certificate
	if m.keyPair != "" {
		own = p.certificates.KeyPair(m.keyPair)
		if own == nil {
			return nil, fmt.Errorf("%w: the Gateway's client certificate %s is missing or invalid", errInvalidBackend, m.keyPair)
		}
	}
	config := p.caPools.Backend(m.policy, own)
	config.CipherSuites = backendCiphers()
	if isHTTP2(m.protocol) {
		config.NextProtos = []string{"h2"}
	}
	return config, nil
}

// checkGateways keeps a connection out of the Gateways: it could carry the internet's requests to the routes of the LAN, or
// form a loop. Unless it is nil, exempt names a Gateway whose addresses are allowed; the zero Source names that of the Ingresses.
func (t *table) checkGateways(to netip.AddrPort, exempt *routing.Source) error {
	ip := to.Addr().Unmap().WithZone("")
	mayBeInCluster := len(t.cluster) == 0 || contains(t.cluster, ip) // any address may be, while the networks are unknown
	if t.ports[to.Port()] != nil && mayBeInCluster {
		return fmt.Errorf("port %d of pods and cluster IPs is not allowed, since a Gateway has it in ingressd's pods", to.Port())
	}
	for _, p := range t.ports {
		own := exempt != nil && p.belongsTo(*exempt)
		if !own && p.Number == to.Port() && slices.Contains(p.Addresses, ip) {
			return fmt.Errorf("the address belongs to the Gateway %s; name the application's Service instead", p.gateway)
		}
	}
	return nil
}

// belongsTo reports whether the port is a Gateway's. The zero Source stands for the Ingresses.
func (p *port) belongsTo(gateway routing.Source) bool {
	if p.Gateway == gateway {
		return true
	}
	return p.Ingresses && gateway == routing.Source{}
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

// send sends one of ingressd's own requests to a backend, for a route of a namespace. A request with a body needs GetBody.
func (p *Proxy) send(r *http.Request, b *backend, m connectMethod, namespace string) (res *http.Response, err error) {
	err = b.try(func(e *endpoint) error {
		transport, err := p.transport(e, m)
		if err != nil {
			return err
		}
		for {
			attempt := addressed(r, e, m)
			if r.GetBody != nil {
				if attempt.Body, err = r.GetBody(); err != nil {
					return err
				}
			}
			res, err = sendAttempt(transport, attempt, namespace) //nolint:bodyclose // the caller closes it
			if !errors.Is(err, errEvicted) || r.Context().Err() != nil {
				return err
			}
		}
	})
	return res, err
}

// addressed returns a copy of a request for an endpoint. A transport may still read the request of a failed attempt.
func addressed(r *http.Request, e *endpoint, m connectMethod) *http.Request {
	attempt := withDialContext(r)
	target := *r.URL
	attempt.URL = &target
	target.Host = e.address
	target.Scheme = "http"
	if isTLS(m.protocol) {
		target.Scheme = "https"
	}
	return attempt
}
