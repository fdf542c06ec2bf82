package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/tunnel"
	"github.com/wherry-project/wherry/internal/routing"
)

const handshakeTimeout = 10 * time.Second

// stream is a connection whose bytes are forwarded.
type stream struct {
	proxy    *Proxy
	table    *table
	port     *port
	listener *listener
	name     string // from the ClientHello
	start    time.Time

	client         netip.Addr
	route          *route
	backend        string
	endpoint       *endpoint
	connected      bool
	received, sent int64
	err            error
}

func (s *stream) serve(ctx context.Context, c net.Conn) {
	s.client = parseAddress(c.RemoteAddr().String())
	s.err = s.forward(ctx, c)
	if s.route != nil {
		s.route.metrics.observeStream(s)
	}
	if log := &s.proxy.accessLog; log.out != nil && s.route.isLogged() {
		log.addLine(s.appendLine(make([]byte, 0, 512)))
	}
}

func (s *stream) forward(ctx context.Context, c net.Conn) error {
	for h := range s.listener.hostsOf(s.name) {
		if len(h.routes) > 0 {
			s.route = h.routes[0]
			break
		}
	}
	to, err := s.admit()
	if err != nil {
		return err
	}
	if s.listener.Protocol == routing.ListenerTLS {
		secure := tls.Server(c, s.proxy.serverConfig(s.port, s.listener.Listener))
		handshake, cancel := context.WithTimeout(ctx, s.proxy.wait.handshake)
		defer cancel()
		if err := secure.HandshakeContext(handshake); err != nil {
			return err
		}
		c = secure
	}
	backend, err := s.connect(ctx, to)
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

func (s *stream) connect(ctx context.Context, to *routing.WeightedBackend) (conn net.Conn, err error) {
	b := s.table.backends[to.Backend]
	method, err := s.table.connectMethodFor(b, s.port, routing.HTTP, to.Verify)
	if err != nil {
		return nil, err
	}
	config, err := s.proxy.clientConfig(method)
	if err != nil {
		return nil, err
	}
	err = b.try(func(e *endpoint) (err error) {
		s.endpoint = e
		conn, err = s.proxy.connectTo(ctx, e, method, config)
		return err
	})
	return conn, err
}
