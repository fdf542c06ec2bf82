package proxy

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
	"github.com/wherry-project/wherry/internal/routing"
)

// verifiedCase is a policy for a backend whose certificate is for web.test.
type verifiedCase struct {
	name   string
	policy *routing.BackendTLS
	passes bool
}

// mutualTLS returns the configuration of a backend that demands the key pair net/client, and policies for that backend.
func (b *bed) mutualTLS() (*tls.Config, []verifiedCase) {
	ca := issue(b.t, nil, "ca")
	b.gateways.keyPairs.Store("net/client", issue(b.t, ca, "client"))
	config := &tls.Config{Certificates: []tls.Certificate{*issue(b.t, ca, "server", "web.test")}, ClientAuth: tls.RequireAnyClientCert}
	granted := []string{"net/client"}
	return config, []verifiedCase{
		{"good", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(ca), ClientKeyPairs: granted}, true},
		{"name", &routing.BackendTLS{ServerName: "other.test", CAs: pemOf(ca), ClientKeyPairs: granted}, false},
		{"ca", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(issue(b.t, nil, "ca")), ClientKeyPairs: granted}, false},
		{"tenant", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(ca)}, false},
		{"missing", nil, false},
	}
}

func TestStreamVerifiesItsBackend(t *testing.T) {
	b := newBed(t)
	config, cases := b.mutualTLS()
	endpoints := b.backends[b.summing("tls", config).Backend].Endpoints
	p := b.plan()
	p.port(1, "home", 443, "TLS").BackendKeyPair = "net/client"
	for _, c := range cases {
		b.backends[c.name] = &routing.Backend{Endpoints: endpoints, TLS: c.policy}
		r := rule("", routing.Target{Backend: c.name})
		r.Backends[0].Protocol = routing.HTTPS
		r.Backends[0].Verify = true
		p.host(1, "", c.name+".test", r)
	}
	p.apply()
	for _, c := range cases {
		want := ""
		if c.passes {
			want = "tls:hi"
		}
		equal(t, c.name, b.sum(1, c.name+".test"), want)
	}
}

func TestGRPCVerifiesItsBackend(t *testing.T) {
	b := newBed(t)
	config, cases := b.mutualTLS()
	l := b.net.listen(t)
	srv := &http.Server{Handler: echo("h2"), TLSConfig: config, Protocols: new(http.Protocols), ErrorLog: log.New(io.Discard, "", 0)}
	srv.Protocols.SetHTTP2(true)
	go func() { _ = srv.ServeTLS(l, "", "") }()
	defer srv.Close()
	var routes []*routing.Route
	for _, c := range cases {
		b.backends[c.name] = &routing.Backend{Endpoints: []string{l.Addr().String()}, TLS: c.policy}
		r := rule("/"+c.name, routing.Target{Backend: c.name})
		r.Conditions = &routing.Conditions{GRPC: true}
		r.Backends[0].Protocol = routing.GRPCS
		r.Backends[0].Verify = true
		routes = append(routes, r)
	}
	p := b.plan()
	p.port(1, "home", 80, "HTTP").BackendKeyPair = "net/client"
	p.host(1, "", "", routes...)
	p.apply()
	b.client = b.clientAt(1, true, nil)
	for _, c := range cases {
		want := "200 14" // Unavailable
		if c.passes {
			want = "h2 "
		}
		a := b.do("POST", "http://a.test/"+c.name, strings.NewReader("x"), "Content-Type: application/grpc")
		equal(t, c.name, a.result()+" "+a.Header.Get("Grpc-Status"), want)
	}
}

func TestConnectionsShareParsedCAs(t *testing.T) {
	const certificates = 200
	var p Proxy
	m := connectMethod{protocol: routing.HTTPS, policy: &routing.BackendTLS{CAs: strings.Repeat(pemOf(issue(t, nil, "ca")), certificates)}}
	first, err := p.clientConfig(m)
	if err != nil {
		t.Fatal(err)
	}
	if got := testing.AllocsPerRun(20, func() { _, _ = p.clientConfig(m) }); got > 5*certificates {
		t.Errorf("another configuration for %d CAs takes %v allocations, want at most %d", certificates, got, 5*certificates)
	}
	runtime.KeepAlive(first)
}

func TestBackendFramesAreSmall(t *testing.T) {
	var p Proxy
	if got := p.newTransport(routing.GRPC, nil).HTTP2.MaxReadFrameSize; got != 16<<10 {
		t.Errorf("MaxReadFrameSize is %d, want 16 KiB", got)
	}
}

// Without that layer, roundTrip would let a response be parsed without a turn.
func TestEveryTransportExposesItsBackendConn(t *testing.T) {
	b := newBed(t)
	for _, protocol := range protocols {
		backend := httptest.NewUnstartedServer(http.NotFoundHandler())
		t.Cleanup(backend.Close)
		if isTLS(protocol) {
			backend.EnableHTTP2 = isHTTP2(protocol)
			backend.StartTLS()
		} else {
			backend.Config.Protocols = new(http.Protocols)
			backend.Config.Protocols.SetHTTP1(true)
			backend.Config.Protocols.SetUnencryptedHTTP2(true)
			backend.Start()
		}
		e := &endpoint{destination: destination{address: backend.Listener.Addr().String()}}
		all := []*http.Transport{b.transportTo(e, connectMethod{protocol: protocol}, nil)}
		if !isHTTP2(protocol) {
			auth, err := b.authTransport(authPoolKey{})
			check(t, err)
			all = append(all, auth)
		}
		for i, transport := range all {
			var isExposed bool
			trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
				_, isExposed = layerOf[*server.BackendConn](info.Conn)
				hasSmallFrames := reflect.TypeOf(info.Conn) == reflect.TypeOf(server.WithSmallFrames(nil))
				equal(t, fmt.Sprint("small frames for ", protocol), hasSmallFrames, isHTTP2(protocol))
			}}
			r, err := http.NewRequestWithContext(httptrace.WithClientTrace(t.Context(), trace), http.MethodGet, backend.URL, nil)
			check(t, err)
			res, err := roundTrip(transport, withConnLease(r, protocol, "shop"), "shop")
			check(t, err)
			discard(res)
			transport.CloseIdleConnections()
			if !isExposed {
				t.Errorf("transport %d for %s hides its BackendConn", i, protocol)
			}
		}
	}
}

func TestResponseWaitsForATurnOfItsNamespace(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(&routing.Route{Source: routing.Source{Namespace: "shop"}, Path: "/", Protocol: routing.HTTP, Target: b.echo("web")})
		for range 16 {
			socket, peer := net.Pipe()
			defer peer.Close()
			holder := b.server.PauseWithClients(socket)
			holder.AwaitHeader("shop")
			go peer.Write([]byte("H"))
			_, err := holder.Read(make([]byte, 1))
			check(t, err)
		}
		start := time.Now()
		if got := b.get("http://" + b.plain); got.StatusCode != http.StatusOK || time.Since(start) == 0 {
			t.Errorf("got status %d after %v, want 200 after a turn has expired", got.StatusCode, time.Since(start))
		}
	})
}
