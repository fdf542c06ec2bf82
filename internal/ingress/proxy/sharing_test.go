package proxy

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/ingress/certs"
	"github.com/wherry-project/wherry/internal/ingress/statedir"
	"github.com/wherry-project/wherry/internal/settings"
)

func tlsSecret(t *testing.T, name string) *corev1.Secret {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	check(t, err)
	template := &x509.Certificate{DNSNames: []string{name}}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	check(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	check(t, err)
	return &corev1.Secret{Type: corev1.SecretTypeTLS, Data: map[string][]byte{
		"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}}
}

// TestWhoIsServedUnderAWildcardCertificate has the certificate for *.shop.test in the namespace shop. The namespace taker
// wants its page, which is a redirect, to be served under that certificate for login.shop.test.
func TestWhoIsServedUnderAWildcardCertificate(t *testing.T) {
	const (
		share   = "wherry.dev/share-hosts-with="
		login   = "login.shop.test"
		trusted = "*.shop.test 302"
		unknown = "ingress.invalid 302"
		refused = "*.shop.test 421"
	)
	for _, tt := range []struct {
		name                   string
		ownerHost, ownerShares string
		takerHost, takerShares string
		takerHasCopy           bool
		byDefault              bool
		serverName, want       string
	}{
		{name: "no consent", ownerHost: "*.shop.test", want: unknown},
		{name: "the taker's consent", ownerHost: "*.shop.test", takerShares: "*", want: unknown},
		{name: "consent for another", ownerHost: "*.shop.test", ownerShares: "blog", takerShares: "shop", want: unknown},
		{name: "the owner's consent", ownerHost: "*.shop.test", ownerShares: "taker", want: trusted},
		{name: "the administrator's consent", ownerHost: "www.shop.test", byDefault: true, want: trusted},

		{name: "catch-all certificate", ownerHost: "-", takerShares: "*", want: unknown},
		{name: "catch-all certificate and route", ownerHost: "-", takerHost: "-", want: refused},
		{name: "default certificate and catch-all route", ownerHost: "-", takerHost: "-", byDefault: true, want: trusted},

		{name: "open connection", ownerHost: "www.shop.test", serverName: "www.shop.test", want: refused},
		{name: "open connection, catch-all route", ownerHost: "www.shop.test", takerHost: "-", serverName: "www.shop.test", want: refused},
		{name: "open connection, consent", ownerHost: "*.shop.test", ownerShares: "*", serverName: "www.shop.test", want: trusted},
		{name: "open connection, copy", ownerHost: "www.shop.test", takerHasCopy: true, serverName: "www.shop.test", want: trusted},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withFakeClock(t, func(t *testing.T, b *bed) {
				c := &cluster{bed: b, objects: map[api.Key]api.Object{}}
				secret := tlsSecret(t, "*.shop.test")
				c.add("secrets", "wild", secret)
				if tt.byDefault {
					c.objects[settings.Key] = &corev1.ConfigMap{Data: map[string]string{"ingress-default-certificate": "shop/wild"}}
				}
				owner := c.ingress(share+tt.ownerShares, tt.ownerHost+" Prefix /shop a")
				owner.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "wild"}}
				host := login
				if tt.takerHost != "" {
					host = tt.takerHost
				}
				taker := c.ingress("temporal-redirect=/, "+share+tt.takerShares, host+" Prefix / a")
				taker.Namespace = "taker"
				if host == login {
					taker.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{login}, SecretName: "copy"}}
				}
				if tt.takerHasCopy {
					duplicate := secret.DeepCopy()
					duplicate.Namespace = "taker"
					c.objects[api.Key{Resource: "secrets", Namespace: "taker", Name: "copy"}] = duplicate
				}
				state, err := statedir.Open(t.TempDir(), make([]byte, 32))
				check(t, err)
				store := certs.New(certs.Config{Log: slog.New(slog.DiscardHandler), State: state})
				store.Apply(c.serve(owner, taker))
				c.store.Store(store)

				browser := c.newClient(true)
				browser.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true, ServerName: tt.serverName}
				a, err := send(browser, http.MethodGet, "https://"+login+"/", nil)
				check(t, err)
				equal(t, "certificate and status", a.TLS.PeerCertificates[0].DNSNames[0]+" "+a.result(), tt.want)
			})
		})
	}
}

func TestNoWildcardOrCatchAllServesWPAD(t *testing.T) {
	c := newCluster(t)
	c.serve(c.ingress("", "wpad.home.arpa Prefix / a, *.home.arpa Prefix / a, - Prefix / b"))
	c.expect("reserved names", "wpad.home.arpa/wpad.dat=404 WPAD.lan/=404 wpad/=404 isatap.home.arpa/=404 wpad2.home.arpa/=a lan/=b")
}
