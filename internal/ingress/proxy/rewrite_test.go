package proxy

import (
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/ingress/proxy/cors"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestTemplatesDoNotMultiplyARequest(t *testing.T) {
	b := newBed(t)
	web := b.echo("web")
	login := "http://" + b.endpoint(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	groups := strings.Repeat("$1", 200)
	variables := strings.Repeat("$request_uri", 160)
	for _, tt := range []struct {
		name  string
		route routing.Route
		want  string
	}{
		{"one group", routing.Route{Rewrite: "/$1"}, "web"},
		{"a path", routing.Route{Rewrite: "/" + groups}, "400"},
		{"a query", routing.Route{Rewrite: "/?" + groups}, "400"},
		{"groups in a redirect", routing.Route{Redirect: &routing.Redirect{Code: 302, URL: "http://b/" + groups, Rewrites: true}}, "400"},
		{"variables in a redirect", routing.Route{Redirect: &routing.Redirect{Code: 302, URL: "http://b" + variables}}, "400"},
		{"auth-url", routing.Route{ExternalAuth: &routing.ExternalAuth{URL: login + variables}}, "500"},
		{"auth-signin", routing.Route{ExternalAuth: &routing.ExternalAuth{URL: login, SignIn: "http://b" + variables}}, "500"},
	} {
		tt.route.Match = routing.Regexp
		tt.route.Path = "/(.*)"
		tt.route.Target = web
		b.apply(&tt.route)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := b.target("/"+strings.Repeat("a", 30000), "a.test").result()
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; got != tt.want || allocated > 8<<20 {
			t.Errorf("%s: got %s after allocating %d bytes, want %s within 8 MiB", tt.name, got, allocated, tt.want)
		}
	}
}

func TestOriginIsParsedOnce(t *testing.T) {
	policy := &routing.CORS{AllowOrigins: slices.Repeat([]string{"https://a.test"}, 64)}
	r := &http.Request{Header: http.Header{"Origin": {"https://B.TEST"}}}
	if got := testing.AllocsPerRun(100, func() { cors.Apply(policy, r, http.Header{}) }); got > 16 {
		t.Errorf("64 allowed origins cause %v allocations, want at most 16", got)
	}
}
