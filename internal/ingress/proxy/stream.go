package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/hello"
	"github.com/wherry-project/wherry/internal/ingress/proxy/tunnel"
	"github.com/wherry-project/wherry/internal/routing"
)

const handshakeTimeout = 10 * time.Second

// stream is a connection whose bytes are forwarded. Like a request, it must not hold the table; see releaseTable.
type stream struct {
	proxy    *Proxy
	port     *portInfo
	protocol routing.ListenerProtocol
	config   *tls.Config // nil unless the listener ends TLS
	name     string      // from the ClientHello
	start    time.Time

	client         netip.Addr
	route          *route
	backend        string
	target         *backend
	share          *routing.WeightedBackend
	endpoint       *endpoint
	connected      bool
	received, sent int64
	err            error
}

// newStream chooses the route and the backend. If the stream is refused, its err is set.
func (p *Proxy) newStream(t *table, from *port, l *listener, name string, client netip.Addr) *stream {
	s := &stream{proxy: p, port: from.portInfo, protocol: l.Protocol, name: name, start: time.Now(), client: client}
	for h := range l.hostsOf(name) {
		if len(h.routes) > 0 {
			s.route = h.routes[0]
			break
		}
	}
	if l.Protocol == routing.ListenerTLS {
		s.config = p.serverConfig(from, l.Listener)
	}
	s.share, s.err = s.admit()
	s.target = t.backends[s.backend]
	return s
}

func (s *stream) serve(ctx context.Context, c net.Conn) {
	if s.err == nil {
		s.err = s.forward(ctx, c)
	}
	if s.route != nil {
		s.route.metrics.observeStream(s)
	}
	if log := &s.proxy.accessLog; log.out != nil && s.route.isLogged() {
		log.addLine(s.appendLine(make([]byte, 0, 512)))
	}
}

func (s *stream) forward(ctx context.Context, c net.Conn) error {
	if s.config != nil {
		secure := hello.Server(c, s.config)
		handshake, cancel := context.WithTimeout(ctx, s.proxy.wait.handshake)
		defer cancel()
		if err := secure.HandshakeContext(handshake); err != nil {
			return err
		}
		c = secure
	}
	backend, err := s.connect(ctx)
	if err != nil {
		return err
	}
	s.connected = true
	s.received, s.sent, err = tunnel.Run(ctx, c, backend)
	return err
}

// admit applies the route's protections, and chooses a backend.
func (s *stream) admit() (*routing.WeightedBackend, error) {
	r := s.route
	switch {
	case r == nil:
		return nil, errors.New("no route")
	case r.unavailable != "":
		return nil, errors.New(r.unavailable)
	case r.Invalid != "":
		return nil, errors.New(r.Invalid)
	case !r.allows(s.client):
		return nil, errClientAddress
	}
	share := r.nextShare()
	if err := checkShare(share); err != nil {
		return nil, err
	}
	s.backend = share.Backend
	return share, nil
}

func (s *stream) connect(ctx context.Context) (conn net.Conn, err error) {
	method, err := connectMethodFor(s.target, s.port, routing.HTTP, s.share.Verify)
	if err != nil {
		return nil, err
	}
	config, err := s.proxy.clientConfig(method)
	if err != nil {
		return nil, err
	}
	ctx = context.WithValue(ctx, namespaceKey{}, s.route.Source.Namespace)
	err = s.target.try(func(e *endpoint) (err error) {
		s.endpoint = e
		conn, err = s.proxy.connectTo(ctx, s.proxy.dial, e, method, config)
		return err
	})
	return conn, err
}
