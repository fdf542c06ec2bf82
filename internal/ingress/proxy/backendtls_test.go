package proxy

import (
	"crypto/tls"
	"net/http"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestBackendTLS(t *testing.T) {
	t.Run("HTTP/1", func(t *testing.T) { testBackendTLS(t, routing.HTTPS) })
	t.Run("HTTP/2", func(t *testing.T) { testBackendTLS(t, routing.GRPCS) })
}

func testBackendTLS(t *testing.T, protocol routing.Protocol) {
	b := newBed(t)
	ca := issue(t, nil, "ca")
	address := b.serveOn(tls.NewListener(b.net.listen(t), &tls.Config{
		Certificates: []tls.Certificate{*issue(t, ca, "server", "web.test", "spiffe://test/web")}, ClientAuth: tls.RequestClientCert,
		NextProtos: []string{"h2", "http/1.1"},
	}), func(w http.ResponseWriter, r *http.Request) {
		equal(t, "HTTP/2", r.ProtoMajor == 2, isHTTP2(protocol))
		name := r.TLS.ServerName
		for _, c := range r.TLS.PeerCertificates {
			name += "+" + c.Subject.CommonName
		}
		echo(name)(w, r)
	}).Addr
	granted := []string{"net/client", "net/missing"}
	cases := []struct {
		name   string
		policy *routing.BackendTLS
		want   string
	}{
		{"good", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(ca), ClientKeyPairs: granted}, "web.test"},
		{"tenant", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(ca), ClientKeyPairs: []string{"net/other"}}, "web.test"},
		{"name", &routing.BackendTLS{ServerName: "other.test", CAs: pemOf(ca)}, "502"},
		{"ca", &routing.BackendTLS{ServerName: "web.test", CAs: pemOf(issue(t, nil, "ca"))}, "502"},
		{"empty", &routing.BackendTLS{ServerName: "web.test"}, "502"},
		{"dns", &routing.BackendTLS{ServerName: "sni.test", DNSNames: []string{"x.test", "web.test"}, CAs: pemOf(ca)}, "sni.test"},
		{"uri", &routing.BackendTLS{ServerName: "sni.test", URIs: []string{"spiffe://test/web"}, CAs: pemOf(ca)}, "sni.test"},
		{"sans", &routing.BackendTLS{ServerName: "web.test", URIs: []string{"spiffe://test/other"}, CAs: pemOf(ca)}, "502"},
		{"missing", nil, "500"},
	}
	var routes []*routing.Route
	for _, c := range cases {
		b.backends[c.name] = &routing.Backend{Endpoints: []string{address}, TLS: c.policy}
		r := rule("/"+c.name, routing.Target{Backend: c.name})
		r.Backends[0].Protocol = protocol
		r.Backends[0].Verify = true
		routes = append(routes, r)
	}
	p := b.plan()
	for podPort, keyPair := range map[uint16]string{1: "", 2: "net/client", 3: "net/missing"} {
		p.port(podPort, "home", podPort, "HTTP").BackendKeyPair = keyPair
		p.host(podPort, "", "", routes...)
	}
	p.Hosts[""] = &routing.Host{Default: &routing.Route{Protocol: protocol, Target: routing.Target{Backend: "ca"}}}
	useKeyPair := func(name string) {
		b.gateways.keyPairs.Store("net/client", issue(t, ca, name))
		p.KeyPairs = map[string]*routing.KeyPair{"net/client": {Certificate: name}}
		p.apply()
	}
	useKeyPair("first")
	equal(t, "Ingress, which does not verify", b.get("http://a.test").StatusCode, http.StatusOK)
	at := func(podPort uint16, path string) string {
		return resultAt(b.clientAt(podPort, false, nil), "http://a.test/"+path, "")
	}
	for _, c := range cases {
		equal(t, c.name, at(1, c.name), c.want)
	}
	equal(t, "client certificate", at(2, "good"), "web.test+first")
	equal(t, "client certificate without a grant", at(2, "tenant"), "web.test")
	equal(t, "no client certificate", at(1, "good"), "web.test")
	equal(t, "missing client certificate", at(3, "good"), "500")
	useKeyPair("second")
	equal(t, "renewed client certificate", at(2, "good"), "web.test+second")
	b.backends["good"] = b.backends["ca"]
	p.apply()
	equal(t, "changed CA", at(2, "good"), "502")
}

func TestPinnedCertificate(t *testing.T) {
	device := issue(t, nil, "nas")
	named := issue(t, nil, "nas", "other.test")
	for _, tt := range []struct {
		name           string
		served, pinned *tls.Certificate
		names          []string
		want           string
	}{
		{name: "without subjectAltName", served: device, pinned: device, want: "nas"},
		{name: "another key", served: issue(t, nil, "nas"), pinned: device, want: "502"},
		{name: "only signed by the pinned key", served: issue(t, device, "guest"), pinned: device, want: "502"},
		{name: "for another name", served: named, pinned: named, want: "502"},
		{name: "the policy demands a name", served: device, pinned: device, names: []string{"nas.test"}, want: "502"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			listener := tls.NewListener(b.net.listen(t), &tls.Config{Certificates: []tls.Certificate{*tt.served}})
			r := rule("/", b.backend("nas", b.serveOn(listener, echo("nas")).Addr))
			r.Backends[0].Verify = true
			b.backends["nas"].TLS = &routing.BackendTLS{ServerName: "nas.test", DNSNames: tt.names, CAs: pemOf(tt.pinned)}
			b.serveRules(r)
			equal(t, "answer", b.get("http://a.test/").result(), tt.want)
		})
	}
}
