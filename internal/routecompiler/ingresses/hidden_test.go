package ingresses

import (
	"cmp"
	"testing"

	"github.com/wherry-project/wherry/internal/routing"
)

func TestProtectedRouteBehindAnIngressHasAProblem(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}"))
	c.settings("{ingress-gateway: net/edge}")
	c.ingress("a/www", "x/ web")
	c.ingress("a/admin", "x/admin web", lan)
	c.apply("HTTPRoute a/admin: annotations: {" + nginx + "allowlist-source-range: 10.0.0.0/8}, " + onEdge +
		", hostnames: [x], rules: [{matches: [{path: {value: /admin}}], " + toWeb + "}]")
	c.expectProblems(c.settle())
	c.remove("a/admin")
	c.expectProblems(c.settle(), `HTTPRoute a/admin: "x/admin" is not served while the Ingress www has the host`)
	c.ingress("a/www", "x/ web", "allowlist-source-range: 10.0.0.0/8")
	c.expectProblems(c.settle())
	c.ingress("a/www", "x/shop web", "allowlist-source-range: 10.0.0.0/8")
	c.expectProblems(c.settle(), `HTTPRoute a/admin: "x/admin" is not served`)
	c.ingress("a/www", "x/(admin|shop) web", "use-regex: true")
	c.expectProblems(c.settle())
	c.remove("a/www")
	c.expectProblems(c.settle())
}

func TestWiderPrefixOfAnIngressServesARoutesPath(t *testing.T) {
	served := pathsOf(&routing.Host{Routes: []*routing.Route{
		{Path: "/", Match: routing.Exact}, {Path: "/shop/cart/", Match: routing.Prefix}, {Path: "/shop", Match: routing.Prefix},
	}})[""]
	for path, want := range map[string]string{"/shop/a": "/shop", "/shop/cart/a/b": "/shop/cart/", "/shopping": "", "/admin": ""} {
		if got := cmp.Or(served.widerRule(path), &routing.Route{}).Path; got != want {
			t.Errorf("%s is served by %q, want %q", path, got, want)
		}
	}
	root := pathsOf(&routing.Host{Routes: []*routing.Route{{Path: "/", Match: routing.Prefix}}})[""]
	if root.widerRule("(?i)/api/.*") == nil {
		t.Error("the root does not serve an expression")
	}
}
