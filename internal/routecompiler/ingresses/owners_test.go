package ingresses

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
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

func TestAdministratorMovesARetainedHost(t *testing.T) {
	const listener = "name: http, port: 80, protocol: HTTP, hostname: app.x"
	c := newGatewayCluster(t)
	c.apply(edge("{"+listener+", "+fromAll+"}"), "HTTPRoute a/app: "+onEdge+", hostnames: ['*.x'], rules: [{"+toWeb+"}]")
	c.ingress("a/app", "app.x/ web").Spec.IngressClassName = new("missing")
	c.settle()
	c.apply(edge("{"+listener+"}"), "HTTPRoute net/app: "+onEdge+", rules: [{"+toWeb+"}]")
	c.settle()
	c.objects[OwnersKey] = &corev1.ConfigMap{Data: map[string]string{"app.x": "net"}}
	c.expectOwners("after the edit", map[string]string{"app.x": "net"})
}
