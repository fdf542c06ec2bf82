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

func TestCaseThatARewriteRemovesPassesNoProtectedRoute(t *testing.T) {
	withFakeClock(t, func(t *testing.T, b *bed) {
		app := b.echo("app")
		lan := networks("203.0.113.0/24")
		b.apply(
			&routing.Route{Path: "/shop/metrics", Match: routing.Exact, Allow: lan, Rewrite: "/metrics", Target: app},
			&routing.Route{Path: "/shop/admin", Match: routing.Prefix, Allow: lan, Rewrite: "/admin", Target: app},
			&routing.Route{Path: "/shop/images", Match: routing.Prefix, Target: app},
			&routing.Route{Path: "/wiki/admin", Match: routing.Prefix, Allow: lan, Target: app},
			&routing.Route{Path: "/shop/(.*)", Match: routing.Regexp, Rewrite: "/$1", Target: app},
			&routing.Route{Path: "/wiki/.*", Match: routing.Regexp, Target: app},
			&routing.Route{Path: "/shop", Match: routing.Prefix, Allow: lan, Target: app},
		)
		for _, tt := range []struct{ target, want string }{
			{"/shop/admin", "403"},
			{"/SHOP/admin", "400"},
			{"/Shop/admin/users", "400"},
			{"/%C5%BFhop/admin", "400"}, // a long s
			{"/SHOP/admin;x", "400"},
			{"/SHOP/admin%2Fusers", "400"},
			{"/SHOP/metrics", "400"},
			{"/SHOP/metrics/help", "app/metrics/help"},
			{"/SHOP/administration", "app/administration"},
			{"/SHOP/images", "app/images"},
			{"/SHOP/ad", "app/ad"},
			{"/shop/cart", "app/cart"},
			{"/WIKI/admin", "app/WIKI/admin"},
		} {
			a := b.target(tt.target, "a.test")
			equal(t, tt.target, a.result()+a.seen.URI, tt.want)
		}
	})
}
