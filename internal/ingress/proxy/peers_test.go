package proxy

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestSmallSlowAnswerIsNotHeldBack(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "10")
			_, _ = io.WriteString(w, "12345")
			w.(http.Flusher).Flush()
			time.Sleep(4 * time.Second)
			_, _ = io.WriteString(w, "67890")
		}))})
		w := b.open(b.plain)
		start := time.Now()
		w.write("GET / HTTP/1.1\nHost: a.test\n\n")
		res, err := http.ReadResponse(w.r, nil)
		check(t, err)
		defer res.Body.Close()
		_, err = io.ReadFull(res.Body, make([]byte, 5))
		check(t, err)
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("the first bytes came after %v, want them at once", took)
		}
	})
}

func TestBackendWithOnlyRSAKeyExchange(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	check(t, err)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	check(t, err)
	withFakeClock(t, func(t *testing.T, b *bed) {
		old := b.serveOn(tls.NewListener(b.net.listen(t), &tls.Config{
			Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
			MaxVersion:   tls.VersionTLS12,
			CipherSuites: []uint16{tls.TLS_RSA_WITH_AES_128_CBC_SHA},
		}), echo("old"))
		b.apply(&routing.Route{Protocol: routing.HTTPS, Target: b.backend("old", old.Addr)})
		equal(t, "result", b.get("http://a.test/").result(), "old")
	})
}

func TestAutoHTTPFollowsTheClient(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		secure := b.serveOn(tls.NewListener(b.net.listen(t), &tls.Config{Certificates: []tls.Certificate{*b.certificate}}), echo("secure"))
		b.apply(
			&routing.Route{Path: "/secure", Protocol: "AUTO_HTTP", Target: b.backend("secure", secure.Addr)},
			&routing.Route{Protocol: "AUTO_HTTP", Target: b.echo("plain")},
		)
		equal(t, "HTTPS", b.get("https://a.test/secure").result(), "secure")
		equal(t, "HTTP", b.get("http://a.test/").result(), "plain")
	})
}

func TestTraefikAnnotationsOfAService(t *testing.T) {
	const prefix = "traefik.ingress.kubernetes.io/service."
	c := newCluster(t)
	secure := c.serveOn(tls.NewListener(c.net.listen(t), &tls.Config{Certificates: []tls.Certificate{*c.certificate}}), echo("secure"))
	at := netip.MustParseAddrPort(secure.Addr)
	c.slices["secure"] = append(c.slices["secure"], decode[discoveryv1.EndpointSlice](t,
		"{addressType: IPv4, ports: [{port: %d}], endpoints: [{addresses: [%s]}]}", at.Port(), at.Addr()))
	svc := decode[corev1.Service](t, "spec: {ports: [{port: 80}]}")
	svc.Annotations = map[string]string{
		prefix + "serversscheme":      "https",
		prefix + "sticky.cookie":      "true",
		prefix + "sticky.cookie.name": "pin",
	}
	c.add("services", "secure", svc)
	c.serve(c.ingress("proxy-connect-timeout=600", "x.test Prefix /a secure"))
	a := c.get("http://x.test/a")
	equal(t, "result", a.result(), "secure")
	if cookie := a.Header.Get("Set-Cookie"); !strings.HasPrefix(cookie, "pin=") || !strings.Contains(cookie, "Path=/;") {
		t.Errorf("Set-Cookie is %q, want the cookie pin for /", cookie)
	}
}

func TestClientCannotChooseTheHostOfARedirect(t *testing.T) {
	c := newCluster(t)
	c.serve(
		c.ingress("rewrite-target=https://new.test$1", "x.test ImplementationSpecific /old(.*) a"),
		c.ingress("permanent-redirect=$request_uri", "y.test Prefix / a"),
		c.ingress("permanent-redirect=/$request_uri", "z.test Prefix / a"),
	)
	for _, tt := range []struct{ host, target, want string }{
		{"x.test", "/old/a%20b%0D$host", "302 https://new.test/a%20b%0D$host"},
		{"x.test", "/old", "302 https://new.test"},
		{"x.test", "/old.evil.test/", "400 "},
		{"x.test", "/old@evil.test/", "400 "},
		{"y.test", "//evil.test/a", "301 /evil.test/a"},
		{"z.test", "///evil.test/a", "301 /evil.test/a"},
	} {
		a := c.target(tt.target, tt.host)
		equal(t, tt.host+tt.target, a.result()+" "+a.Header.Get("Location"), tt.want)
	}
}

// An authentication server may exempt paths by rules of its own, so it and the backend must get one unambiguous path.
func TestOddPathsDoNotLeadAroundALogin(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		web := b.echo("web")
		b.apply(
			&routing.Route{Path: "/sso", ExternalAuth: &routing.ExternalAuth{URL: "http://" + b.endpoint(echo("auth"))}, Target: web},
			&routing.Route{Path: "/admin", BasicAuth: &routing.BasicAuth{}, Target: web},
			&routing.Route{Path: "/a;b", Target: web},
			&routing.Route{Path: "/open/files", Target: web},
			&routing.Route{RedirectToHTTPS: true, Target: web},
		)
		for _, tt := range []struct{ target, want string }{
			{"/sso//admin", "/sso/admin"},
			{"/sso/public/..%2Fadmin", "400"},
			{"/sso/admin%0A", "400"},
			{"/a;b/..%2Fadmin", "400"},
			{"/open/files/a//b", "/open/files/a//b"},
			{"/open//files/a", "/open/files/a"},
			{"/open/files/a//..%2F..%2F..%2Fadmin", "400"},
			{"/.well-known/acme-challenge/..%2F..%2Fa", "308"},
			{"/open/files/a" + strings.Repeat(`%2F;\%0D/b`, 3000), "400"},
		} {
			equal(t, tt.target[:min(len(tt.target), 50)], b.target(tt.target, "a.test").pathOrStatus(), tt.want)
		}
	})
}

func (a answer) pathOrStatus() string {
	if a.StatusCode == http.StatusOK {
		return a.seen.URI
	}
	return a.result()
}

func TestParametersOnTheSegmentOfARoute(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		shop := b.echo("shop")
		rest := b.echo("rest")
		closed := networks("10.0.0.0/8")
		b.apply(
			&routing.Route{Path: "/a/shop", Target: shop},
			&routing.Route{Path: "/a/old(/|$)(.*)", Match: routing.Regexp, Rewrite: "/$2", Target: shop},
			&routing.Route{Path: "/a/admin", BasicAuth: &routing.BasicAuth{}, Target: shop},
			&routing.Route{Path: "/a", Target: rest},
			&routing.Route{Path: "/lan/public", Target: shop},
			&routing.Route{Path: "/lan/shop", Allow: closed, Target: shop},
			&routing.Route{Path: "/lan", Allow: closed, Target: rest},
			&routing.Route{Path: "/hook", Match: routing.Exact, Target: shop},
		)
		for _, tt := range []struct{ target, want string }{
			{"/a/shop;jsessionid=1", "shop/a/shop;jsessionid=1"},
			{"/a/shop;v=1/cart", "shop/a/shop;v=1/cart"},
			{"/a/old;v=1/cart", "shop/cart"},
			{"/a;jsessionid=1", "rest/a;jsessionid=1"},
			{"/a/admin;x", "400"},
			{"/a/shop/..;/admin", "400"},
			{"/a/shop;%2F..%2Fadmin", "400"},
			{"/lan/public;x", "400"},
			{"/lan/shop;x", "403"},
			{"/lan;x", "403"},
			{"/hook;x", "404"},
		} {
			a := b.target(tt.target, "a.test")
			equal(t, tt.target, a.result()+a.seen.URI, tt.want)
		}
	})
}

// Tomcat drops parameters before it decodes, so .%3B is an ordinary segment for it, and ..; leads out of that segment only.
func TestEscapedSemicolonPassesNoProtectedRoute(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		web := b.echo("web")
		b.apply(
			&routing.Route{Path: "/app/admin", BasicAuth: &routing.BasicAuth{}, Target: web},
			&routing.Route{Path: "/admin", BasicAuth: &routing.BasicAuth{}, Target: web},
			&routing.Route{Path: "/", Target: web},
		)
		for _, tt := range []struct{ target, want string }{
			{"/x/..;/admin/.%3B/..;/users", "400"},
			{"/x/..;/admin/.%3b/..;/users", "400"},
			{"/files/a%3Bb.txt;jsessionid=1", "/files/a%3Bb.txt;jsessionid=1"},
			{"/files/a%2F..%2Fb%3Bc", "/files/a%2F..%2Fb%3Bc"},
		} {
			equal(t, tt.target, b.target(tt.target, "a.test").pathOrStatus(), tt.want)
		}
	})
}

func TestPathThatEndsAtASemicolonPassesNoProtectedRoute(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		web := b.echo("web")
		routes := []*routing.Route{
			{Path: "/shop/metrics", Match: routing.Exact, BasicAuth: &routing.BasicAuth{}, Target: web},
			{Path: `/.*\.css`, Match: routing.Full, Target: web},
			{Path: "/api/health", Match: routing.Prefix, Target: web},
			{Path: "/shop", Match: routing.Prefix, Target: web},
			{Path: "/map;v=1", Match: routing.Prefix, Target: web},
			{Path: "/", Match: routing.Prefix, BasicAuth: &routing.BasicAuth{}, Target: web},
		}
		cases := []struct{ target, want string }{
			{"/shop/metrics;/x", "400"},
			{"/users;/x.css", "400"},
			{"/api/health/a;x/y", "/api/health/a;x/y"},
			{"/shop;v=1/a.css", "/shop;v=1/a.css"},
			{"/map;v=1/tiles", "/map;v=1/tiles"},
			{"/users;v=1/ann", "401"},
		}
		b.apply(routes...)
		for _, tt := range cases {
			equal(t, "Ingress: "+tt.target, b.target(tt.target, "a.test").pathOrStatus(), tt.want)
		}
		for _, r := range routes {
			r.Backends = []routing.WeightedBackend{{Target: web, Weight: 1}}
		}
		b.serveRules(routes...)
		for _, tt := range cases {
			equal(t, "Gateway: "+tt.target, b.get("http://a.test"+tt.target).pathOrStatus(), tt.want)
		}
	})
}
