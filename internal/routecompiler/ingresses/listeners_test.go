package ingresses

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestListeners(t *testing.T) {
	runGatewayCases(t, []gatewayCase{
		{"a missing certificate", []string{plainApp, edge("{name: s, port: 443, " + strings.Replace(secure, "name: tls",
			"name: gone", 1) + "}")},
			expectation{"edge:443:/x />a/web", states{"Gateway net/edge": "!ResolvedRefs=ListenersNotResolved " +
				"s(1 !Programmed=Invalid !ResolvedRefs=InvalidCertificateRef)"}, []string{"Gateway net/edge: InvalidCertificateRef!"}}},
		{"conflicting protocols", []string{edge("{name: a, port: 80, protocol: HTTP}, {name: b, port: 80, protocol: TCP}")},
			expectation{"", states{"Gateway net/edge": "Accepted=ListenersNotValid " +
				"a(0 !Accepted=ProtocolConflict !Programmed=ProtocolConflict Conflicted=ProtocolConflict) " +
				"b(0 !Accepted=ProtocolConflict !Programmed=ProtocolConflict Conflicted=ProtocolConflict)"},
				[]string{"Gateway net/edge: ProtocolConflict!", "Gateway net/edge: ProtocolConflict!"}}},
		{"no valid listener", []string{edge("{name: a, port: 80, protocol: X}")}, expectation{"",
			states{"Gateway net/edge": "!Accepted=ListenersNotValid !Programmed=Invalid " +
				"a(0 !Accepted=UnsupportedProtocol !Programmed=Invalid)"},
			[]string{"Gateway net/edge: UnsupportedProtocol!"}}},
		{"invalid kinds", []string{edge("{name: a, port: 80, protocol: HTTP, allowedRoutes: {kinds: [{kind: TCPRoute}]}}")}, expectation{"",
			states{"Gateway net/edge": "!ResolvedRefs=ListenersNotResolved a(0 !ResolvedRefs=InvalidRouteKinds)"},
			[]string{"Gateway net/edge: InvalidRouteKinds"}}},
		{"a missing CA for clients", []string{edge("{name: s, port: 443, "+secure+"}",
			`tls: {frontend: {default: {validation: {caCertificateRefs: [{group: "", kind: ConfigMap, name: gone}]}}}}`)},
			expectation{"", states{"Gateway net/edge": "Accepted=ListenersNotValid !ResolvedRefs=ListenersNotResolved " +
				"s(0 !Accepted=NoValidCACertificate !Programmed=Invalid !ResolvedRefs=InvalidCACertificateRef)"},
				[]string{"Gateway net/edge: InvalidCACertificateRef", "Gateway net/edge: NoValidCACertificate!"}}},
		{"another namespace's client certificate", []string{edge("{name: a, port: 80, protocol: HTTP}",
			"tls: {backend: {clientCertificateRef: {name: tls, namespace: a}}}")},
			expectation{"", states{"Gateway net/edge": "!ResolvedRefs=RefNotPermitted a(0)"},
				[]string{"Gateway net/edge: RefNotPermitted!"}}},
		{"managed certificates", []string{edge(`{name: s, port: 443, protocol: HTTPS, ` + fromAll + `,
			tls: {certificateRefs: [{name: tls}], options: {wherry.dev/certificates: "true"}}}`),
			"HTTPRoute a/app: " + onEdge + `, hostnames: [a.example.com, a.b.example.com, "*.org"], rules: [{` + toWeb + "}]"},
			expectation{hosts: "edge:443:/*.org />a/web\nedge:443:/a.b.example.com managed />a/web\nedge:443:/a.example.com />a/web"}},
		{"ListenerSets are not allowed by default", []string{
			"ListenerSet net/set: parentRef: {name: edge}, listeners: [{name: l, port: 81, protocol: HTTP}]"},
			expectation{"", states{"ListenerSet net/set": "!Accepted=NotAllowed !Programmed=NotAllowed"},
				[]string{"ListenerSet net/set: NotAllowed!"}}},
		{"ListenerSets", []string{edge("{name: http, port: 80, protocol: HTTP, hostname: g}",
			"allowedListeners: {namespaces: {from: All}}"),
			`ListenerSet a/set: parentRef: {name: edge, namespace: net}, listeners: [{name: l, port: 80, protocol: HTTP, hostname: x},
				{name: g, port: 80, protocol: HTTP, hostname: g}]`,
			`ListenerSet b/set: parentRef: {name: edge, namespace: net}, listeners: [{name: s, port: 443, protocol: HTTPS,
				tls: {certificateRefs: [{name: tls, namespace: net}]}}]`,
			"HTTPRoute a/app: parentRefs: [{kind: ListenerSet, name: set}], rules: [{" + toWeb + "}]"},
			expectation{"edge:80:x/x />a/web", states{"Gateway net/edge": "http(0)", "HTTPRoute a/app": "set()",
				"ListenerSet a/set": "Accepted=ListenersNotValid l(1) " +
					"g(1 !Accepted=HostnameConflict !Programmed=HostnameConflict Conflicted=HostnameConflict)",
				"ListenerSet b/set": "!Accepted=ListenersNotValid !Programmed=ListenersNotValid " +
					"s(0 !Programmed=Invalid !ResolvedRefs=RefNotPermitted)"},
				[]string{"ListenerSet a/set: HostnameConflict!", "ListenerSet b/set: RefNotPermitted!"}}},
	})
}

func TestSelectorFollowsLabels(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp, edge("{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, "+
		"selector: {matchLabels: {public: 'yes'}}}}}"))
	namespace := &corev1.Namespace{ObjectMeta: c.meta("/a")}
	c.put("namespaces", namespace)
	c.expectGateways(expectation{problems: []string{"HTTPRoute a/app: NotAllowedByListeners!"}})
	namespace.Labels = map[string]string{"public": "yes"}
	c.expectGateways(expectation{hosts: "edge:80:/x />a/web"})
}

// A wildcard certificate covers one label, while a wildcard listener covers any number.
func TestARouteIsToldOfACertificateForOtherNames(t *testing.T) {
	const managed = `{name: own, port: 443, protocol: HTTPS, hostname: a.m.example.com,
		tls: {options: {wherry.dev/certificates: "true"}}, ` + fromAll + "}"
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}, {name: https, port: 443, " + secure + "}, " + managed))
	for name, host := range map[string]string{"covered": "a.example.com", "deep": "a.b.example.com", "taken": "a.m.example.com"} {
		c.apply("HTTPRoute net/" + name + ": " + onEdge + ", hostnames: [" + host + "], rules: [{filters: [{type: RequestRedirect, " +
			"requestRedirect: {hostname: example.org}}]}]")
	}
	problems := c.settle().Problems
	if len(problems) != 1 {
		t.Fatalf("the problems are %+v, want one", problems)
	}
	p := problems[0]
	if p.Object.GetName() != "deep" || p.Outage || !strings.Contains(p.Message, "listener https is valid for a.b.example.com") {
		t.Errorf("the problem is %+v", p)
	}
}

func TestGuestAddsNoPortThatOthersMayUse(t *testing.T) {
	c := newGatewayCluster(t)
	c.settings("{}")
	const parent = "parentRef: {name: edge, namespace: net}, "
	c.apply(edge("{name: http, port: 80, protocol: HTTP}", "allowedListeners: {namespaces: {from: All}}"),
		"ListenerSet net/own: "+parent+"listeners: [{name: l, port: 81, protocol: HTTP}]",
		"ListenerSet a/guest: "+parent+`listeners: [{name: ssh, port: 22, protocol: TCP},
			{name: l, port: 80, protocol: HTTP, hostname: x}]`,
		"HTTPRoute a/app: parentRefs: [{kind: ListenerSet, name: guest}], rules: [{"+toWeb+"}]")
	c.expectGateways(expectation{hosts: "edge:80:x/x />a/web", problems: []string{"ListenerSet a/guest: PortUnavailable!"}})
	if got := c.settle().Gateways[0].Ports; !slices.Equal(got, []int32{80, 81}) {
		t.Errorf("on the nodes' addresses, the Gateway has the ports %v", got)
	}
	c.settings(withPool)
	c.apply("ListenerSet a/dns: " + parent + "listeners: [{name: dns, port: 53, protocol: TCP}]")
	if got := c.settle().Gateways[0].Ports; !slices.Equal(got, []int32{22, 80, 81}) {
		t.Errorf("with a pool, the Gateway has the ports %v", got)
	}
}
