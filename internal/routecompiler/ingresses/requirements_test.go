package ingresses

import (
	"strings"
	"testing"
)

func TestReplacingTheGatewayOpensNoRoute(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge(twoListeners), plainApp, "SecurityPolicy a/p: oidc: {}, targetRef: {kind: HTTPRoute, name: app}")
	c.expectProtections("with the policy", "503 503")
	c.drop("SecurityPolicy a/p")
	c.drop("Gateway net/edge")
	c.settle()
	c.apply(edge(twoListeners))
	c.expectProtections("on the new Gateway", "503 503")
}

func TestRouteRequiresProtectionWhileAParentIsAway(t *testing.T) {
	const (
		internal = "Gateway net/internal: gatewayClassName: wherry, listeners: [{name: l, port: 80, protocol: HTTP, " + fromAll + "}]"
		invalid  = internal + ", infrastructure: {parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: gone}}"
		app      = "HTTPRoute a/app: parentRefs: [{name: edge, namespace: net}, {name: internal, namespace: net}], " +
			"hostnames: [x], rules: [{" + toWeb + "}]"
	)
	for _, tt := range []struct {
		name      string
		meanwhile []string
		want      string
	}{
		{"a missing Gateway", nil, "sso 503"},
		{"an invalid Gateway", []string{invalid}, "sso 503"},
		{"a listener without a socket", []string{strings.Replace(internal, "HTTP", "http", 1)}, "sso 503"},
		{"the route's own login ends the requirement", []string{app + ", annotations: {" + singleSignOn + "}"}, "sso open"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge("{name: l, port: 80, protocol: HTTP, "+fromAll+"}", "annotations: {"+singleSignOn+"}"))
		c.apply(app, "SecurityPolicy a/p: oidc: {}, targetRef: {kind: HTTPRoute, name: app}")
		c.settle()
		c.drop("SecurityPolicy a/p")
		c.apply(tt.meanwhile...)
		if got := protectionSummary(c.settle().Config); got != "sso" {
			t.Errorf("%s: before the repair, the routes demand %q, want sso", tt.name, got)
		}
		c.apply(internal, app)
		c.expectProtections(tt.name, tt.want)
	}
}

func TestRouteRequiresProtectionWhileAHostIsWithheld(t *testing.T) {
	const (
		own      = "{name: own, port: 80, protocol: HTTP, " + fromAll + "}"
		reserved = "{name: r, port: 80, protocol: HTTP, hostname: x, " +
			"allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: other}}}}}"
		login = "annotations: {own.listener.wherry.dev/" + singleSignOn + "}"
		app   = "HTTPRoute a/app: parentRefs: [{name: edge, namespace: net}, {kind: ListenerSet, name: set}], " +
			"hostnames: [x], rules: [{" + toWeb + "}]"
	)
	c := newGatewayCluster(t)
	c.apply(edge(own+", "+reserved, allSets, login), setOf("a", "port: 81, protocol: HTTP")[0])
	c.apply(app, "SecurityPolicy a/p: oidc: {}, targetRef: {kind: HTTPRoute, name: app}")
	c.settle()
	c.drop("SecurityPolicy a/p")
	c.settle()
	c.apply(edge(own, allSets, login))
	c.expectProtections("without the reservation", "sso 503")
}

func TestNewListenerInheritsTheGatewaysRequirement(t *testing.T) {
	const (
		first   = "{name: a, port: 80, protocol: HTTP, " + fromAll + "}"
		renamed = "{name: c, port: 80, protocol: HTTP, " + fromAll + "}"
		invalid = "infrastructure: {parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: gone}}"
		login   = "annotations: {b.listener.wherry.dev/" + singleSignOn + "}"
	)
	for _, tt := range []struct {
		name, target string
		steps        []string
		want         string
	}{
		{"renamed", "name: edge", []string{edge(renamed)}, "503"},
		{"renamed while invalid", "name: edge", []string{edge(renamed, invalid), edge(renamed)}, "503"},
		{"added", "name: edge", []string{edge(twoListeners)}, "503 503"},
		{"added by a ListenerSet", "name: edge", setOf("b", "port: 81, protocol: HTTP, hostname: z"), "503 503"},
		{"added with a login", "name: edge", []string{edge(twoListeners, login)}, "503 sso"},
		{"the replacement was removed", "name: edge", []string{edge(twoListeners, login), edge(twoListeners)}, "503 open"},
		{"another listener's policy", "name: edge, sectionName: a", []string{edge(twoListeners)}, "503 open"},
		{"another Gateway's policy", "name: other", []string{edge(twoListeners)}, "open open"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(first, allSets), plainApp, "SecurityPolicy net/p: oidc: {}, targetRef: {kind: Gateway, "+tt.target+"}")
		c.settle()
		c.drop("SecurityPolicy net/p")
		for _, step := range tt.steps {
			c.apply(step)
			c.settle()
		}
		c.expectProtections(tt.name, tt.want)
	}
}

func TestNewListenerInheritsTheRequirementOfItsListenerSet(t *testing.T) {
	const (
		own    = "{name: a, port: 80, protocol: HTTP}"
		set    = "ListenerSet b/set: parentRef: {name: edge, namespace: net}, listeners: "
		first  = "{name: l, port: 81, protocol: HTTP, hostname: z}"
		second = "{name: m, port: 82, protocol: HTTP, hostname: z}"
		app    = "HTTPRoute b/app: parentRefs: [{kind: ListenerSet, name: set}], rules: [{" + toWeb + "}]"
	)
	for _, tt := range []struct{ name, target, listeners, want string }{
		{"renamed", "set", second, "503"},
		{"added", "set", first + ", " + second, "503 503"},
		{"another ListenerSet's policy", "other", second, "open"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(own, allSets), set+"["+first+"]", app)
		c.apply("SecurityPolicy b/p: oidc: {}, targetRef: {kind: ListenerSet, name: " + tt.target + "}")
		c.settle()
		c.drop("SecurityPolicy b/p")
		c.apply(set + "[" + tt.listeners + "]")
		c.settle()
		c.expectProtections(tt.name, tt.want)
	}
}

func TestOutageClosesNoPublicListenerOfAListenerSet(t *testing.T) {
	const (
		own = "{name: a, port: 80, protocol: HTTP}"
		set = "ListenerSet b/set: parentRef: {name: edge, namespace: net}, listeners: " +
			"[{name: public, port: 81, protocol: HTTP, hostname: z}, {name: private, port: 82, protocol: HTTP, hostname: z}]"
		app    = "HTTPRoute b/app: parentRefs: [{kind: ListenerSet, name: set}], rules: [{" + toWeb + "}]"
		policy = "SecurityPolicy b/p: oidc: {}, targetRef: {kind: ListenerSet, name: set, sectionName: private}"
	)
	c := newGatewayCluster(t)
	c.apply(edge(own, allSets), set, app, policy)
	c.expectProtections("before the outage", "open 503")
	c.drop("SecurityPolicy b/p")
	c.apply(edge(own))
	c.settle()
	c.apply(edge(own, allSets))
	c.expectProtections("after the outage", "open 503")
}

func TestListenerRequiresProtectionAfterAnOutage(t *testing.T) {
	const (
		withSets = "allowedListeners: {namespaces: {from: All}}"
		onSet    = "HTTPRoute a/app: parentRefs: [{kind: ListenerSet, name: own}], rules: [{" + toWeb + "}]"
		set      = "ListenerSet a/own: parentRef: {name: edge, namespace: net}, " +
			"listeners: [{name: l, port: 80, protocol: HTTP, hostname: x}]"
	)
	valid := edge(twoListeners, withSets)
	invalid := edge(twoListeners, withSets, "infrastructure: {parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: gone}}")
	for _, tt := range []struct{ name, first, later string }{
		{"the parameters go with the policy", valid, invalid},
		{"the Gateway was never valid", invalid, invalid},
		{"the ListenerSet is not allowed", valid, edge(twoListeners)},
	} {
		c := newGatewayCluster(t)
		c.apply(tt.first, set, onSet, "SecurityPolicy a/p: oidc: {}, targetRef: {kind: ListenerSet, name: own}")
		c.settle()
		c.drop("SecurityPolicy a/p")
		c.apply(tt.later)
		c.settle()
		c.apply(valid)
		c.expectProtections(tt.name, "503")
	}

	c := newGatewayCluster(t)
	c.apply(valid, plainApp, "SecurityPolicy net/p: oidc: {}, targetRef: {kind: Gateway, name: edge, sectionName: b}")
	c.settle()
	c.drop("SecurityPolicy net/p")
	c.settings(`{ingress: "false"}`)
	c.settle()
	c.settings("{}")
	c.expectProtections("the ingress was off", "open 503")
}
