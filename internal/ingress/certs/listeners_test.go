package certs

import (
	"crypto/tls"
	"crypto/x509"
	"testing"
	"testing/synctest"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// pairFor returns a key pair that is valid for a name, and whose certificate has the DNS name label.
func pairFor(name, label string) *routing.KeyPair {
	pair := keyPair(label, day)
	pair.Names = []string{name}
	return pair
}

func helloFor(name string) *tls.ClientHelloInfo {
	return &tls.ClientHelloInfo{
		ServerName: name, SupportedVersions: []uint16{tls.VersionTLS13},
		SignatureSchemes: []tls.SignatureScheme{tls.ECDSAWithP256AndSHA256},
	}
}

func TestListenerCertificate(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const inside, outside, none = 10300, 10301, "ingress.invalid"
		gateway := routing.Source{APIVersion: "gateway.networking.k8s.io/v1", Kind: "Gateway", Namespace: "network", Name: "in", UID: "1"}
		pairs := &routing.Listener{KeyPairs: []string{"a/missing", "a/bad", "a/first", "a/wild"}}
		mixed := &routing.Listener{Hostname: "*.lan", KeyPairs: []string{"a/first", "a/own"}, Managed: "*.lan", CertificateSource: gateway}
		pending := &routing.Listener{Hostname: "w.org", KeyPairs: []string{"a/first"}, Managed: "w.org", CertificateSource: gateway}
		empty := &routing.Listener{Hostname: "*.lan"}
		cfg := managed(noServer, "ingress.lan")
		cfg.KeyPairs = map[string]*routing.KeyPair{
			"a/bad": {Names: []string{"x.a.com"}}, "a/first": pairFor("first.com", "first"), "a/wild": pairFor("*.a.com", "wild"),
			"a/own": pairFor("own.lan", "own"),
		}
		cfg.Ports = map[uint16]*routing.Port{
			inside:  {Listeners: []*routing.Listener{pending, mixed, pairs}},
			outside: {Listeners: []*routing.Listener{empty}},
		}
		for _, name := range []string{"own.lan", "a.b.lan", "*.c.lan"} {
			cfg.Hosts[routing.HostKey(inside, "*.lan", name)] = &routing.Host{Managed: name, CertificateSource: source("apps")}
		}
		api := newAPI()
		r := newReplica(t, api, t.TempDir(), cfg).run(t)
		for _, tt := range []struct {
			port       uint16
			listener   *routing.Listener
			name, want string
		}{
			{inside, pairs, "X.a.com", "wild"},
			{inside, pairs, "other.com", "first"},
			{inside, pairs, "", "first"},
			{inside, pairs, "a.b.lan", "first"},
			{inside, mixed, "own.lan", "own"},
			{inside, mixed, "a.b.lan", "a.b.lan"},
			{inside, mixed, "x.c.lan", "*.c.lan"},
			{inside, mixed, "x.lan", "*.lan"},
			{inside, pending, "w.org", "first"},
			{outside, empty, "a.b.lan", none},
			{outside, empty, "x.lan", none},
			{outside, empty, "ingress.lan", none},
			{outside, empty, routing.HostKey(inside, "*.lan", "a.b.lan"), none},
		} {
			cert := must(r.ListenerCertificate(tt.port, tt.listener, helloFor(tt.name)))
			if got := must(x509.ParseCertificate(cert.Certificate[0])).DNSNames[0]; got != tt.want {
				t.Errorf("%q at %d:%s gets the certificate %s, want %s", tt.name, tt.port, tt.listener.Hostname, got, tt.want)
			}
		}
		for _, name := range []string{"a.b.lan", "x.lan", routing.HostKey(inside, "*.lan", "a.b.lan")} {
			if got := r.leaf(name).DNSNames[0]; got != none {
				t.Errorf("%q at the port of the Ingresses gets the certificate %s", name, got)
			}
		}

		onlyRSA := helloFor("x.a.com")
		onlyRSA.SignatureSchemes = []tls.SignatureScheme{tls.PSSWithSHA256}
		if must(r.ListenerCertificate(inside, pairs, onlyRSA)) == r.KeyPair("a/wild") {
			t.Error("a key pair was chosen that the client does not support")
		}
		if _, err := r.ListenerCertificate(inside, &routing.Listener{Unavailable: "no"}, helloFor("")); err == nil {
			t.Error("an unavailable listener has a certificate")
		}
		if r.KeyPair("a/own") == nil || r.KeyPair("a/bad") != nil || r.KeyPair("a/missing") != nil {
			t.Error("KeyPair must return only the valid key pair")
		}
		synctest.Wait()
		check(t, api.event("Normal network", "*.lan"))
	})
}
