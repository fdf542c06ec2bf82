package proxy

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

// gatewaySide gives a bed the sockets and the certificates of Gateways.
type gatewaySide struct {
	open     func() net.Listener
	fallback *tls.Certificate
	// addresses and occupied are keyed by the pod port, and keyPairs as in routing.Config.
	addresses, occupied, keyPairs sync.Map
}

func (g *gatewaySide) listen(podPort uint16) (net.Listener, error) {
	if _, occupied := g.occupied.Load(podPort); occupied {
		return nil, errors.New("address already in use")
	}
	l := g.open()
	g.addresses.Store(podPort, l.Addr().String())
	return l, nil
}

func (g *gatewaySide) ListenerCertificate(_ uint16, l *routing.Listener, _ *tls.ClientHelloInfo) (*tls.Certificate, error) {
	if len(l.KeyPairs) > 0 {
		return g.KeyPair(l.KeyPairs[0]), nil
	}
	return g.fallback, nil
}

func (g *gatewaySide) ClassCertificate(prefix string, _ *tls.ClientHelloInfo) (*tls.Certificate, error) {
	return g.KeyPair(prefix), nil
}

func (g *gatewaySide) KeyPair(key string) *tls.Certificate {
	stored, _ := g.keyPairs.Load(key)
	certificate, _ := stored.(*tls.Certificate)
	return certificate
}

// plan collects a routing.Config with Gateways.
type plan struct {
	b *bed
	routing.Config
}

func (b *bed) plan() *plan {
	return &plan{b, routing.Config{Hosts: map[string]*routing.Host{}, Ports: map[uint16]*routing.Port{}}}
}

// port takes listeners as "PROTOCOL HOSTNAME".
func (p *plan) port(podPort uint16, gateway string, number uint16, listeners ...string) *routing.Port {
	port := &routing.Port{Gateway: routing.Source{Namespace: "net", Name: gateway, UID: gateway}, Number: number}
	for _, l := range listeners {
		protocol, hostname, _ := strings.Cut(l, " ")
		port.Listeners = append(port.Listeners, &routing.Listener{Protocol: routing.ListenerProtocol(protocol), Hostname: hostname})
	}
	p.Ports[podPort] = port
	return port
}

func (p *plan) host(podPort uint16, listener, host string, routes ...*routing.Route) {
	p.Hosts[routing.HostKey(podPort, listener, host)] = &routing.Host{Routes: routes}
}

func (p *plan) apply() {
	cfg := p.Config
	cfg.Hosts = maps.Clone(cfg.Hosts)
	cfg.Ports = maps.Clone(cfg.Ports)
	cfg.Backends = maps.Clone(p.b.backends)
	p.b.Apply(cfg)
}

// rule returns a route with equal weights.
func rule(path string, targets ...routing.Target) *routing.Route {
	r := &routing.Route{
		Source: routing.Source{Kind: "HTTPRoute", Namespace: "shop", Name: "front"}, Path: path, Match: routing.Prefix,
	}
	for _, target := range targets {
		r.Backends = append(r.Backends, routing.WeightedBackend{Target: target, Weight: 1})
	}
	return r
}

// serveRules serves routes for every host at the pod port 1, and makes b.client go there.
func (b *bed) serveRules(routes ...*routing.Route) *plan {
	p := b.plan()
	p.port(1, "home", 8000, "HTTP")
	p.host(1, "", "", routes...)
	p.apply()
	b.client = b.clientAt(1, false, nil)
	return p
}

func (b *bed) address(podPort uint16) string {
	address, found := b.gateways.addresses.Load(podPort)
	if !found {
		b.t.Fatalf("port %d was never opened", podPort)
	}
	return address.(string)
}

// clientAt returns a client that reaches a pod port by every name. config may be nil.
func (b *bed) clientAt(podPort uint16, http2 bool, config *tls.Config) *http.Client {
	client := b.newClient(http2)
	transport := client.Transport.(*http.Transport)
	address := b.address(podPort)
	transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return b.net.dial(ctx, address) }
	if config != nil {
		transport.TLSClientConfig = config.Clone()
	}
	return client
}

// resultAt returns the result of a request with a Host of its own, or "failed".
func resultAt(client *http.Client, target, host string) string {
	req, err := http.NewRequest(http.MethodGet, target, nil)
	if err != nil {
		return err.Error()
	}
	req.Host = host
	a, err := read(client.Do(req))
	if err != nil {
		return "failed"
	}
	return a.result()
}

func (b *bed) awaitLog(want string) {
	b.t.Helper()
	testkit.Eventually(b.t, 2*time.Minute, func() error {
		if got := b.accessLines.String(); !strings.Contains(got, want) {
			return fmt.Errorf("the access log lacks %q:\n%s", want, got)
		}
		return nil
	})
}

func (b *bed) awaitMetric(selector string, want float64) {
	b.t.Helper()
	testkit.Eventually(b.t, 2*time.Minute, func() error {
		if got, series := testkit.Scrape(b.registry).Sum(selector); got != want || series != 1 {
			return fmt.Errorf("%s is %v in %d series, want %v in one", selector, got, series, want)
		}
		return nil
	})
}

// issue returns a certificate for DNS names and URIs. With a nil ca, it returns a CA.
func issue(t *testing.T, ca *tls.Certificate, subject string, names ...string) *tls.Certificate {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	check(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: subject}, NotAfter: time.Now().AddDate(1, 0, 0), IsCA: ca == nil, BasicConstraintsValid: true,
	}
	for _, name := range names {
		if u, err := url.Parse(name); err == nil && u.Scheme != "" {
			template.URIs = append(template.URIs, u)
		} else {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, public, ca.PrivateKey)
	check(t, err)
	leaf, err := x509.ParseCertificate(der)
	check(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}

func pemOf(c *tls.Certificate) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}))
}
