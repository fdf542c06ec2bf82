package ingresses

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

func (c *cluster) expectOwners(when string, want map[string]string) {
	c.Helper()
	if got := c.settle().Owners.Data; !maps.Equal(got, want) {
		c.Errorf("%s, the owners are %v, want %v", when, got, want)
	}
}

func TestUnservedIngressRetainsItsHosts(t *testing.T) {
	c := newGatewayCluster(t)
	c.ingress("a/app", "x/ web", "*.y/ web", "tls - tls.y", "removed.y/ web")
	c.settle()
	c.ingress("b/waiting", "x/ web")
	c.ingress("a/app", "x/ web", "*.y/ web", "tls - tls.y", "added/ web").Spec.IngressClassName = new("missing")
	c.expectOwners("without the class", map[string]string{"x": "a", "_.y": "a", "tls.y": "a"})
	if h := c.settle().Config.Hosts["x"]; h != nil {
		t.Errorf("x is served as %+v, want no host", h)
	}
	c.remove("a/app")
	c.expectOwners("without the Ingress", map[string]string{"x": "b"})
}

func TestUnservedRouteRetainsItsHosts(t *testing.T) {
	const onBoth = "parentRefs: [{name: edge, namespace: net}, {name: inner, namespace: net}]"
	for _, tc := range []struct {
		name, host, route string
		deleted           []string
	}{
		{"exact listener", "app.x", onEdge + ", hostnames: ['*.x']", nil},
		{"wildcard listener", "*.app.x", onEdge + ", hostnames: ['*.x']", nil},
		{"another parent remains", "app.x", onBoth, nil},
		{"no class remains", "app.x", onEdge + ", hostnames: [app.x]", []string{"Gateway net/inner", "GatewayClass /wherry"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(edge("{name: http, port: 80, protocol: HTTP, hostname: '"+tc.host+"', "+fromAll+"}"),
				"Gateway net/inner: gatewayClassName: wherry, listeners: [{name: http, port: 80, protocol: HTTP, "+fromAll+"}]",
				"HTTPRoute a/app: "+tc.route+", rules: [{"+toWeb+"}]")
			c.settle()
			c.ingress("b/waiting", tc.host+"/ web")
			c.drop("Gateway net/edge")
			for _, id := range tc.deleted {
				c.drop(id)
			}
			c.expectOwners("without the Gateway", map[string]string{recordKey(tc.host): "a"})
			c.drop("HTTPRoute a/app")
			c.expectOwners("without the route", map[string]string{recordKey(tc.host): "b"})
		})
	}
}

func TestRouteWithAWorkingParentRetainsTheHostOfAnother(t *testing.T) {
	const (
		app       = "{name: app, port: 80, protocol: HTTP, hostname: app.x, " + fromAll + "}"
		closed    = "{name: app, port: 80, protocol: HTTP, hostname: app.x}"
		other     = "{name: other, port: 81, protocol: HTTP, " + fromAll + "}"
		tcp       = "{name: tcp, port: 80, protocol: TCP}"
		toGateway = "{name: edge, namespace: net}"
		toSection = "{name: edge, namespace: net, sectionName: app}"
		toSet     = "{kind: ListenerSet, name: set, namespace: net}"
	)
	plain := []string{edge(other + ", " + app)}
	withClass := []string{
		"GatewayClass /second: controllerName: " + routing.GatewayController,
		"Gateway net/edge: gatewayClassName: second, listeners: [" + app + "]",
	}
	withSet := []string{edge(other, allSets), "ListenerSet net/set: parentRef: {name: edge}, listeners: [" + app + "]"}
	for _, tc := range []struct {
		name, parent     string
		objects          []string
		deleted, applied string
	}{
		{"the class is missing", toGateway, withClass, "GatewayClass /second", ""},
		{"the ListenerSet's Gateway is missing", toSet, withSet, "Gateway net/edge", ""},
		{"the ListenerSet is not allowed", toSet, withSet, "", edge(other)},
		{"the listener is missing", toSection, plain, "", edge(other)},
		{"the listener refuses the route", toGateway, plain, "", edge(closed)},
		{"one of two listeners has a conflict", toGateway, plain, "", edge(other + ", " + tcp + ", " + app)},
		{"the Gateway is invalid", toGateway, plain, "", edge(app, "addresses: [{value: typo}]")},
	} {
		t.Run(tc.name, func(t *testing.T) {
			route := func(parents string) string {
				return "HTTPRoute a/app: parentRefs: [" + parents + "], rules: [{" + toWeb + "}]"
			}
			const toInner = "{name: inner, namespace: net}"
			c := newGatewayCluster(t)
			c.apply(tc.objects...)
			c.apply("Gateway net/inner: gatewayClassName: wherry, listeners: ["+other+"]", route(tc.parent+", "+toInner))
			c.expectOwners("with both parents", map[string]string{"app.x": "a"})
			c.ingress("b/waiting", "app.x/ web")
			if tc.deleted != "" {
				c.drop(tc.deleted)
			} else {
				c.apply(tc.applied)
			}
			c.expectOwners("without the listener", map[string]string{"app.x": "a"})
			c.apply(route(toInner))
			c.expectOwners("without the reference", map[string]string{"app.x": "b"})
		})
	}
}

func TestAdministratorMovesARetainedHost(t *testing.T) {
	const listener = "name: http, port: 80, protocol: HTTP, hostname: app.x"
	c := newGatewayCluster(t)
	c.apply(edge("{"+listener+", "+fromAll+"}"), "HTTPRoute a/app: "+onEdge+", hostnames: ['*.x'], rules: [{"+toWeb+"}]")
	c.ingress("a/app", "app.x/ web").Spec.IngressClassName = new("missing")
	c.settle()
	c.apply(edge("{" + listener + "}"))
	c.ingress("b/new", "app.x/ web")
	c.expectOwners("before the edit", map[string]string{"app.x": "a"})
	if h := c.settle().Config.Hosts["app.x"]; h != nil {
		t.Errorf("before the edit, app.x is served as %+v, want no host", h)
	}
	c.objects[OwnersKey] = &corev1.ConfigMap{Data: map[string]string{"app.x": "b"}}
	c.expectOwners("after the edit", map[string]string{"app.x": "b"})
	if got, want := summary(c.settle().Config), "app.x[b] />b/web"; got != want {
		t.Errorf("after the edit, the hosts are %q, want %q", got, want)
	}
}

// A listener serves a route whoever owns the host, so the move shows in the home zone.
func TestAdministratorMovesARetainedHostToARoute(t *testing.T) {
	const listener = "name: http, port: 80, protocol: HTTP, hostname: " + shopHost
	c := newGatewayCluster(t)
	c.settings("{ingress-dns-zone: home.arpa}")
	c.apply(edge("{"+listener+", "+fromAll+"}"), "HTTPRoute a/app: "+onEdge+", rules: [{"+toWeb+"}]")
	c.settle()
	c.apply(edge("{"+listener+"}"), "HTTPRoute net/app: "+onEdge+", rules: [{"+toWeb+"}]")
	c.expectOwners("before the edit", map[string]string{shopHost: "a"})
	if name, resolves := c.settle().Config.Names[shopHost]; resolves {
		t.Errorf("before the edit, the host resolves to %+v, want no name", name)
	}
	c.objects[OwnersKey] = &corev1.ConfigMap{Data: map[string]string{shopHost: "net"}}
	c.expectOwners("after the edit", map[string]string{shopHost: "net"})
	cfg := c.settle().Config
	_, resolves := cfg.Names[shopHost]
	if got := servers(cfg, shopHost); got != "80:net" || !resolves {
		t.Errorf("after the edit, the host goes to %q and resolves: %t; want 80:net and true", got, resolves)
	}
}

// Each guest of each host takes time in every compilation, even if another Ingress has listed the guest before.
func TestRepeatedGuestsCountForTheLimit(t *testing.T) {
	var parts, guests []string
	for i := range 1000 {
		parts = append(parts, fmt.Sprintf("tls - h%d", i))
	}
	for i := range maxGuests {
		guests = append(guests, fmt.Sprint("g", i))
	}
	c := newCluster(t)
	for i := range 10 {
		c.ingress(fmt.Sprint("a/", i), append(parts, shareHosts+": "+strings.Join(guests, ","))...)
	}
	notShared := func(p Problem) bool { return strings.Contains(p.Message, "is not shared: "+tooLarge) }
	if !slices.ContainsFunc(c.compiler.Compile(c).Problems, notShared) {
		t.Error("the Ingresses reach no limit")
	}
}
