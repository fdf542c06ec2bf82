package proxy

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestStepsInOrder(t *testing.T) {
	b := newBed(t)
	r := routing.Route{
		Unavailable: "secret reason", Deny: networks("127.0.0.0/8"), Allow: networks("127.0.0.0/8"), RedirectToHTTPS: true,
		BasicAuth:    &routing.BasicAuth{},
		ExternalAuth: &routing.ExternalAuth{URL: "http://" + b.endpoint(http.NotFound)},
		Redirect:     &routing.Redirect{URL: "$scheme://www.${host}$request_uri", Code: 301},
		MaxBody:      3, Target: routing.Target{Backend: "missing"},
	}
	for _, step := range []struct {
		want, location string
		remove         func()
	}{
		{"503", "", func() { r.Unavailable = "" }},
		{"403", "", func() { r.Deny, r.Allow = nil, networks("10.0.0.0/8") }},
		{"403", "", func() { r.Allow = networks("10.0.0.0/8", "127.0.0.0/8") }},
		{"308", "https://a.test/x?y", func() { r.RedirectToHTTPS = false }},
		{"401", "", func() { r.BasicAuth = nil }},
		{"500", "", func() { r.ExternalAuth = nil }},
		{"301", "http://www.a.test/x?y", func() { r.Redirect = nil }},
		{"413", "", func() { r.MaxBody = 4 }},
		{"503", "", func() { r.Target = b.backend("empty") }},
		{"503", "", func() { r.Target, r.Protocol = b.echo("web"), "FUTURE" }},
		{"503", "", func() { r.Protocol = routing.HTTP }},
		{"web", "", func() {}},
	} {
		b.apply(new(r))
		a := b.do(http.MethodPost, "http://a.test:8080/./x?y", strings.NewReader("four"))
		equal(t, "result", a.result(), step.want)
		equal(t, "Location", a.Header.Get("Location"), step.location)
		equal(t, "the reason is revealed", strings.Contains(a.body, "secret"), false)
		step.remove()
	}
	equal(t, "chunks within the limit", b.do(http.MethodPost, "http://a.test", io.MultiReader(strings.NewReader("four"))).seen.Body, "four")
	equal(t, "chunks above the limit", b.do(http.MethodPost, "http://a.test", io.MultiReader(strings.NewReader("five!"))).result(), "413")

	b.apply(&routing.Route{RedirectToHTTPS: true, Target: r.Target})
	equal(t, "HTTPS", b.get("https://a.test/x").result(), "web")
	equal(t, "ACME", b.get("http://a.test/.well-known/acme-challenge/x").result(), "web")
	equal(t, "a script below ACME", b.get("http://a.test/.well-known/acme-challenge/x/y.php").result(), "308")
	equal(t, "ACME with a query", b.get("http://a.test/.well-known/acme-challenge/x?do=admin").result(), "308")
	equal(t, "a POST to ACME", b.do(http.MethodPost, "http://a.test/.well-known/acme-challenge/x", nil).result(), "308")
	equal(t, "out of ACME", b.get("http://a.test/.well-known/acme-challenge/../x").result(), "308")
	equal(t, "forged scheme", b.get("http://a.test/", "X-Forwarded-Proto: https").result(), "308")
}

func TestForwardingHeaders(t *testing.T) {
	b := newBed(t)
	web := b.echo("web")
	forged := []string{
		"X-Forwarded-For: 10.9.9.9, 203.0.113.7", "X-Forwarded-For: 192.168.0.1:4711", "X-Forwarded-Proto: https",
		"X-Forwarded-Host: outer.test", "X-Forwarded-Prefix: /p", "X-Real-IP: 10.9.9.9", "Forwarded: for=x", "X-Original-URL: /admin",
		"X-Rewrite-URL: /admin",
		"X_Forwarded_For: 10.9.9.9", "X-Real.IP: 10.9.9.9", "X-Original_URI: /admin", "Proxy: evil", "Other_Name: 1", "Hop: 1",
		"Connection: X-Real-IP, X-Forwarded-For, X-Forwarded-Proto, Hop",
	}
	always := map[string]string{
		"X_Forwarded_For": "", "X-Real.IP": "", "X-Original_URI": "", "Proxy": "", "Hop": "", "Other_Name": "1", "Accept-Encoding": "",
	}
	cfg := b.config(&routing.Route{Path: "/lan", Allow: networks("10.0.0.0/8", "192.168.0.0/16"), Target: web}, &routing.Route{Target: web})
	b.Apply(cfg)
	got := b.get("http://a.test:8080/", forged...).seen.Header
	equalHeaders(t, "untrusted", got, always)
	equalHeaders(t, "untrusted", got, map[string]string{
		"X-Forwarded-For": "127.0.0.1", "X-Real-IP": "127.0.0.1", "X-Forwarded-Proto": "http", "X-Forwarded-Host": "a.test:8080",
		"X-Forwarded-Port": "8080", "X-Forwarded-Prefix": "", "Forwarded": "", "X-Original-URL": "", "X-Rewrite-URL": "",
	})
	equalHeaders(t, "TLS", b.get("https://a.test/").seen.Header, map[string]string{"X-Forwarded-Proto": "https", "X-Forwarded-Port": "443"})
	equal(t, "forged address", b.get("http://a.test/lan", "X-Forwarded-For: 10.0.0.1").result(), "403")

	cfg.Options.TrustedProxies = networks("127.0.0.0/8", "192.168.0.0/16")
	b.Apply(cfg)
	got = b.get("http://a.test/", forged...).seen.Header
	equalHeaders(t, "trusted", got, always)
	equalHeaders(t, "trusted", got, map[string]string{
		"X-Forwarded-For": "203.0.113.7, 192.168.0.1, 127.0.0.1", "X-Real-IP": "203.0.113.7", "X-Forwarded-Proto": "https",
		"X-Forwarded-Host": "outer.test", "X-Forwarded-Port": "443", "X-Forwarded-Prefix": "/p", "X-Original-URL": "/admin",
	})
	for chain, want := range map[string]string{
		"10.0.0.1": "web", "::ffff:10.0.0.1": "web", "10.0.0.1, 203.0.113.7": "403", "10.0.0.1, unknown, 192.168.0.1": "403",
	} {
		equal(t, chain, b.get("http://a.test/lan", "X-Forwarded-For: "+chain).result(), want)
	}
}

func TestContentTypeIsNotGuessed(t *testing.T) {
	b := newBed(t)
	b.apply(&routing.Route{Target: b.backend("web", b.endpoint(func(w http.ResponseWriter, _ *http.Request) {
		w.Header()["Content-Type"] = nil
		_, _ = io.WriteString(w, "<html>")
	}))})
	equalHeaders(t, "response", b.get("http://a.test/").Header, map[string]string{"Content-Type": ""})
}
