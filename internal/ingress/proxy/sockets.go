package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/hello"
	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/routing"
)

const reopenDelay = time.Second

// sockets has a socket for each port of the current table.
type sockets struct {
	proxy  *Proxy
	listen func(podPort uint16) (net.Listener, error)

	mu     sync.Mutex
	byPort map[portID]*server.Socket // nil while the port cannot be opened
	retry  *time.Timer
	closed bool
}

// sync closes and opens sockets. It calls itself later if a port cannot be opened.
func (s *sockets) sync() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retry != nil {
		s.retry.Stop()
	}
	t := s.proxy.table.Load()
	if s.closed {
		t = &table{}
	}
	for id, socket := range s.byPort {
		if t.port(id) != nil {
			continue
		}
		delete(s.byPort, id)
		if socket != nil {
			socket.Remove()
		}
	}
	failed := false
	for _, p := range t.ports {
		socket, known := s.byPort[p.id]
		if socket != nil {
			continue
		}
		socket, err := s.open(p.id)
		if err != nil && !known {
			s.proxy.log.Error("open port failed", "gateway", p.gateway, "port", p.Number, "podPort", p.id.podPort, "err", err)
		}
		s.byPort[p.id] = socket
		failed = failed || err != nil
	}
	if failed {
		s.retry = time.AfterFunc(reopenDelay, s.sync)
	}
}

func (s *sockets) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.sync()
}

func (s *sockets) isOpen(id portID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byPort[id] != nil
}

func (s *sockets) open(id portID) (*server.Socket, error) {
	l, err := s.listen(id.podPort)
	if err != nil {
		return nil, err
	}
	p := s.proxy
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, id.kind == tlsPort, &id) })
	if id.kind != plainPort {
		return p.server.Add(l, handler, func(ctx context.Context, c net.Conn) *server.Session { return p.admit(ctx, c, id) }), nil
	}
	wrapped := sync.OnceValue(func() http.Handler { return p.wrap(handler) }) // Serve sets wrap
	return p.server.Add(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { wrapped().ServeHTTP(w, r) }), nil), nil
}

// admit implements server.Admit for the ports that do not carry plain HTTP.
func (p *Proxy) admit(ctx context.Context, c net.Conn, id portID) *server.Session {
	var name string
	if id.kind == tlsPort {
		var err error
		if name, c, err = hello.Peek(c); err != nil {
			p.log.Debug("serve connection failed", "err", err)
			return nil
		}
	}
	t := p.table.Load()
	port := t.port(id)
	if port == nil || id.kind == unusedPort || strings.Contains(name, "/") {
		return nil
	}
	l, ingresses := t.owner(port, name)
	var spec *routing.Listener
	switch {
	case ingresses && id.kind == tlsPort:
	case l == nil || l.Unavailable != "":
		return nil
	case l.Protocol == routing.ListenerHTTPS:
		spec = l.Listener
	case l.Protocol == routing.ListenerTLS || l.Protocol == routing.ListenerPassthrough || l.Protocol == routing.ListenerTCP:
		p.newStream(t, port, l, name, parseAddress(c.RemoteAddr().String())).serve(ctx, c)
		return nil
	default:
		return nil
	}
	return &server.Session{Conn: hello.Server(c, p.serverConfig(port, spec)), ServerName: name, Tag: port.validation}
}

// serverConfig returns the configuration with which a listener ends TLS. A nil listener stands for the Ingresses.
func (p *Proxy) serverConfig(port *port, l *routing.Listener) *tls.Config {
	if config, ok := port.configs.Load(l); ok {
		return config.(*tls.Config)
	}
	config := &tls.Config{GetCertificate: p.ingressCertificate, GetConfigForClient: hello.Check}
	if prefix := port.ClassPrefix; prefix != "" {
		config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return p.certificates.ClassCertificate(prefix, hello)
		}
	}
	if l != nil {
		podPort := port.id.podPort // the configuration outlives port and its hosts
		config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return p.certificates.ListenerCertificate(podPort, l, hello)
		}
	}
	if l == nil || l.Protocol == routing.ListenerHTTPS {
		config.NextProtos = []string{"h2", "http/1.1"}
		p.caPools.Clients(config, port.validation)
	}
	stored, _ := port.configs.LoadOrStore(l, config)
	return stored.(*tls.Config)
}

const servedByGateway = "only a Gateway serves the Ingresses"

// serviceCertificate is ingressCertificate for the port behind ingressd's own Service.
func (p *Proxy) serviceCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if p.table.Load().config.Options.OnlyGateways {
		return nil, errors.New(servedByGateway)
	}
	return p.ingressCertificate(hello)
}

func (p *Proxy) ingressCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if strings.Contains(hello.ServerName, "/") { // it could be the key of another port's host
		return nil, errors.New("malformed server name")
	}
	return p.getCertificate(hello)
}
