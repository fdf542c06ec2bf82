package ingresses

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

const (
	twoListeners = "{name: a, port: 80, protocol: HTTP, " + fromAll + "}, {name: b, port: 81, protocol: HTTP, " + fromAll + "}"
	singleSignOn = `auth-url: "http://sso"`
	password     = "auth-type: basic, auth-secret: users"
	clientCA     = `{validation: {caCertificateRefs: [{group: "", kind: Secret, name: ca}]}}`
)

// protectionSummary describes what each route demands, in the order of the hosts' keys.
func protectionSummary(cfg routing.Config) string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(cfg.Hosts)) {
		for _, r := range cfg.Hosts[key].Routes {
			var words []string
			if len(r.Allow)+len(r.Deny) > 0 {
				words = append(words, fmt.Sprintf("%v-%v", r.Allow, r.Deny))
			}
			if r.BasicAuth != nil {
				words = slices.AppendSeq(words, maps.Keys(r.BasicAuth.Users))
			}
			if r.ExternalAuth != nil {
				words = append(words, strings.TrimPrefix(r.ExternalAuth.URL, "http://"))
			}
			if r.Unavailable != "" {
				words = []string{"503"}
			}
			out = append(out, cmp.Or(strings.Join(words, "+"), "open"))
		}
	}
	return strings.Join(out, " ")
}

func (c *cluster) expectProtections(step, want string) {
	c.Helper()
	r := c.settle()
	explained := slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Outage })
	if got := protectionSummary(r.Config); got != want || explained != strings.Contains(want, "503") {
		c.Errorf("%s: the routes demand %q, want %q; problems: %v", step, got, want, r.Problems)
	}
}

func annotatedApp(annotations string) string {
	return strings.Replace(plainApp, onEdge, "annotations: {"+annotations+"}, "+onEdge, 1)
}

func TestRoutesCannotLiftTheProtectionOfTheirGateway(t *testing.T) {
	for _, tt := range []struct{ name, gateway, route, want string }{
		{"a login", singleSignOn, "", "sso sso"},
		{"one listener", "b.listener.wherry.dev/" + singleSignOn, "", "open sso"},
		{"the Gateway's own Secret", password, "", "admin admin"},
		{"the same login twice", singleSignOn, singleSignOn, "sso sso"},
		{"a further password", singleSignOn, password, "tenant+sso tenant+sso"},
		{"another server", singleSignOn, `auth-url: "http://yes"`, "503 503"},
		{"other users", password, password, "503 503"},
		{"a server that would get the passwords", password, singleSignOn, "503 503"},
		{"a wider list", "b.listener.wherry.dev/allowlist-source-range: 10.0.0.0/8", "allowlist-source-range: 0.0.0.0/0",
			"[0.0.0.0/0]-[] [10.0.0.0/8]-[]"},
		{"disjoint lists", "allowlist-source-range: 10.0.0.0/8", "allowlist-source-range: 11.0.0.0/8", "503 503"},
		{"deny lists", "b.listener.wherry.dev/denylist-source-range: 10.0.0.0/8", "denylist-source-range: 11.0.0.0/8",
			"[]-[11.0.0.0/8] []-[11.0.0.0/8 10.0.0.0/8]"},
		{"an invalid list", "a.listener.wherry.dev/allowlist-source-range: lan", "", "503 open"},
		{"a missing listener", "c.listener.wherry.dev/" + singleSignOn, "", "503 503"},
		{"a misspelt prefix", "b.listeners.wherry.io/" + singleSignOn, "", "503 503"},
		{"a misspelt name", "b.listener.wherry.dev/alowlist: 10.0.0.0/8", "", "503 503"},
		{"a missing Secret", "auth-type: basic, auth-secret: gone", "", "503 503"},
		{"a server that the route chooses", `auth-url: "http://$host/auth"`, "", "503 503"},
		{"another controller's annotation", "konghq.com/plugins: auth", "", "503 503"},
		{"a harmless annotation", "cert-manager.io/issuer: ca", "", "open open"},
	} {
		c := newGatewayCluster(t)
		c.secret("net/users", "auth", "admin:{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk=")
		c.secret("a/users", "auth", "tenant:{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk=")
		c.apply(edge(twoListeners, "annotations: {"+tt.gateway+"}"), annotatedApp(tt.route))
		c.expectProtections(tt.name, tt.want)
	}
}

func TestNoKindEscapesAListenersProtection(t *testing.T) {
	c := newGatewayCluster(t)
	c.settings("{ingress-gateway: net/edge}")
	c.apply(edge(`{name: apps, port: 80, protocol: HTTP, hostname: "*.x"}, {name: portal, port: 80, protocol: HTTP, hostname: sso.x}`,
		"annotations: {apps.listener.wherry.dev/"+singleSignOn+"}, allowedListeners: {namespaces: {from: All}}"))
	c.apply("ListenerSet a/own: parentRef: {name: edge, namespace: net}, listeners: [{name: l, port: 80, protocol: HTTP, hostname: a.x}]",
		"HTTPRoute a/app: parentRefs: [{kind: ListenerSet, name: own}], rules: [{"+toWeb+"}]")
	c.expectProtections("a more specific listener", "sso")
	c.drop("HTTPRoute a/app")
	c.ingress("a/app", "/ web", "b.x/ web", "other/ web", "sso.x/ web")
	c.expectProtections("an Ingress", "sso sso open open")
	c.apply(edge(twoListeners, "infrastructure: {annotations: {"+nginx+singleSignOn+"}}"))
	c.expectProtections("a login in spec.infrastructure", "503 503 503 503")
	c.remove("a/app")
	c.apply(edge("{name: ssh, port: 22, protocol: TCP, "+fromAll+"}", "annotations: {"+singleSignOn+"}"),
		"TCPRoute a/ssh: "+onEdge+", rules: [{"+toWeb+"}]")
	c.expectProtections("a stream", "503")
}

func TestADenyListReplacesNoPolicy(t *testing.T) {
	for _, tt := range []struct{ policy, target string }{
		{"SecurityPolicy a/p", "kind: HTTPRoute, name: app"},
		{"SecurityPolicy net/p", "kind: Gateway, name: edge"},
	} {
		c := newGatewayCluster(t)
		gateway := edge(twoListeners, "annotations: {denylist-source-range: 11.0.0.0/8}")
		c.apply(gateway, plainApp, tt.policy+": oidc: {}, targetRef: {"+tt.target+"}")
		c.expectProtections(tt.policy, "503 503")
		c.drop(tt.policy)
		c.expectProtections("without "+tt.policy, "503 503")
	}
}

func TestAGatewaysAllowListReplacesNoPolicyOfARoute(t *testing.T) {
	c := newGatewayCluster(t)
	gateway := edge(twoListeners, "annotations: {allowlist-source-range: 10.0.0.0/8}")
	c.apply(gateway, plainApp, "SecurityPolicy a/p: oidc: {}, targetRef: {kind: HTTPRoute, name: app}")
	c.expectProtections("with the policy", "503 503")
	c.drop("SecurityPolicy a/p")
	c.expectProtections("without the policy", "503 503")
}

func TestAWayAroundAListenersProtectionIsReported(t *testing.T) {
	const (
		onB  = "b.listener.wherry.dev/"
		list = "allowlist-source-range: 10.0.0.0/8"
		both = "parentRefs: [{name: edge, namespace: net, sectionName: a}, {name: edge, namespace: net, sectionName: b}]"
	)
	for _, tt := range []struct {
		name, gateway, route string
		reported             bool
	}{
		{"a login", onB + singleSignOn, plainApp, true},
		{"a list", onB + list, plainApp, true},
		{"a deny list", onB + "denylist-source-range: 10.0.0.0/8", plainApp, true},
		{"a list is no login", onB + singleSignOn, annotatedApp(list), true},
		{"the route's own login", onB + singleSignOn, annotatedApp(singleSignOn), false},
		{"a redirect to HTTPS", onB + singleSignOn + ", a.listener.wherry.dev/force-ssl-redirect: 'true'", plainApp, true},
		{"both listeners by name", onB + singleSignOn, strings.Replace(plainApp, onEdge, both, 1), false},
		{"all listeners", singleSignOn, plainApp, false},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(twoListeners, "annotations: {"+tt.gateway+"}"), tt.route)
		got := c.settle().Problems
		if slices.ContainsFunc(got, func(p Problem) bool { return p.Reason == reasonOpenListener }) != tt.reported {
			t.Errorf("%s: the problems are %v, want a report: %v", tt.name, got, tt.reported)
		}
	}
}

func TestBrokenPathsOfAProtectedClassStayClosed(t *testing.T) {
	for _, parts := range [][]string{
		{"x/admin/.* web ImplementationSpecific"},
		{"x/admin/(?!login) web ImplementationSpecific", "use-regex: true"},
	} {
		c := newGatewayCluster(t)
		c.classes = []*networkingv1.IngressClass{{ObjectMeta: c.meta("/sso"), Spec: networkingv1.IngressClassSpec{Controller: Controller}}}
		c.ingress("a/public", "x/ web")
		c.ingress("a/admin", append(parts, "kubernetes.io/ingress.class: sso")...)
		c.settle() // the compiler remembers the Ingress as unprotected
		c.classes[0].ObjectMeta = c.meta("/sso")
		c.classes[0].Annotations = map[string]string{nginx + "auth-url": "http://sso"}
		c.expectProtections(parts[0], "503 open")
	}
}

func TestDeletingAPolicyOpensNothing(t *testing.T) {
	for _, tt := range []struct{ policy, target, replacement, closed, replaced string }{
		{"SecurityPolicy a/p", "kind: HTTPRoute, name: app", annotatedApp(singleSignOn), "503 503", "sso sso"},
		{"SecurityPolicy net/p", "kind: Gateway, name: edge, sectionName: b",
			edge(twoListeners, "annotations: {b.listener.wherry.dev/"+singleSignOn+"}"), "open 503", "open sso"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(twoListeners), plainApp, tt.policy+": oidc: {}, targetRef: {"+tt.target+"}")
		c.expectProtections(tt.policy, tt.closed)
		c.drop(tt.policy)
		c.expectProtections("without "+tt.policy, tt.closed)
		c.apply(tt.replacement)
		c.expectProtections("in place of "+tt.policy, tt.replaced)
		c.apply(edge(twoListeners), plainApp)
		c.expectProtections("after the replacement was removed", "open open")
	}
}

func TestCommonNetworks(t *testing.T) {
	a := prefixes("10.0.0.0/8,10.1.0.0/16,192.168.1.0/24,172.16.0.0/12,fd00::/8")
	b := prefixes("192.168.0.0/16,10.2.0.0/16,10.0.0.0/24,172.16.0.0/12,11.0.0.0/8")
	want := prefixes("10.0.0.0/24,10.2.0.0/16,172.16.0.0/12,192.168.1.0/24")
	if got := commonNetworks(a, b); !slices.Equal(got, want) || !slices.Equal(commonNetworks(b, a), want) {
		t.Errorf("got %v, want %v in both orders", got, want)
	}
}

func TestParametersOfClassesFailClosed(t *testing.T) {
	const (
		ref     = ", parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, namespace: net, name: p}"
		own     = "GatewayClass /wherry: controllerName: " + routing.GatewayController + ref
		former  = "GatewayClass /envoy: controllerName: example.com/envoy" + ref
		limited = "EnvoyProxy net/p: envoyService: {loadBalancerSourceRanges: [10.0.0.0/8]}"
		fixed   = "EnvoyProxy net/p: envoyService: {annotations: {lbipam.cilium.io/ips: 10.0.0.1}}"
		other   = "Gateway net/other: gatewayClassName: envoy"
		ranges  = "annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}"
	)
	for _, tt := range []struct {
		name    string
		objects []string
		served  bool
	}{
		{"ranges of its class", []string{own, limited}, false},
		{"ranges of its former class", []string{former, limited}, false},
		{"only one Gateway has moved", []string{former, limited, other}, false},
		{"repeated ranges", []string{former, limited, edge(twoListeners, ranges)}, true},
		{"deleted parameters", []string{former}, false},
		{"an address", []string{former, fixed}, false},
		{"a repeated address", []string{former, fixed, edge(twoListeners, "addresses: [{value: 10.0.0.1}]")}, true},
		{"the address of another controller's Gateway", []string{former, fixed, other}, true},
		{"harmless parameters", []string{own, former, "EnvoyProxy net/p: logging: {}"}, true},
	} {
		c := newGatewayCluster(t)
		c.apply(tt.objects...)
		served := len(c.settle().Config.Ports) > 0
		conditions := c.conditions("Gateway net/edge")
		if served != tt.served || served == strings.Contains(conditions, "InvalidParameters") {
			t.Errorf("%s: served is %v, want %v; conditions: %s", tt.name, served, tt.served, conditions)
		}
	}
}

func TestClassesHaveEntrancesOfTheirOwn(t *testing.T) {
	const (
		apart  = `@inside/both.lan>a/api @inside/nas.lan>a/api both.lan>a/web`
		shared = `both.lan>a/web nas.lan>a/api`
	)
	for _, tt := range []struct{ name, annotations, hosts, ports, names, protections, reasons string }{
		{"nothing", "", shared, "", "", "open open", "AddressShared PathConflict"},
		{"an address", "kube-vip.io/loadbalancerIPs: 10.0.0.9", apart, "ingressclass-inside:80 ingressclass-inside:443",
			"nas.lan[10.0.0.9]", "open open open", ""},
		{"a Gateway", "wherry.dev/gateway: net/edge", apart, "edge:80", "nas.lan[192.0.2.1]", "open open open", ""},
		{"a missing Gateway", "wherry.dev/gateway: edge", apart, "", "nas.lan[]", "open open open", "IngressGatewayMissing"},
		{"an empty address", "metallb.io/loadBalancerIPs: ''", apart, "", "nas.lan[]", "open open open",
			"UnsupportedAddress IngressGatewayMissing"},
		{"a login", nginx + singleSignOn, shared, "", "", "open sso", "PathConflict"},
	} {
		c := newGatewayCluster(t)
		c.settings("{ingress-dns-zone: lan}")
		for _, name := range []string{"/outside", "/inside"} {
			spec := networkingv1.IngressClassSpec{Controller: Controller}
			c.classes = append(c.classes, &networkingv1.IngressClass{ObjectMeta: c.meta(name), Spec: spec})
		}
		c.classes[1].Annotations = fromYAML[states](c, "{"+tt.annotations+"}")
		c.ingress("a/public", "both.lan/ web", "kubernetes.io/ingress.class: outside")
		c.ingress("a/private", "both.lan/ api", "nas.lan/ api", "kubernetes.io/ingress.class: inside")
		r := c.settle()
		var hosts, ports, names, reasons []string
		for _, key := range slices.Sorted(maps.Keys(r.Config.Hosts)) {
			hosts = append(hosts, key+">"+strings.TrimSuffix(r.Config.Hosts[key].Routes[0].Backend, ":80"))
		}
		for _, podPort := range slices.Sorted(maps.Keys(r.Config.Ports)) {
			if p := r.Config.Ports[podPort]; p.ClassPrefix == "@inside/" && !p.Ingresses {
				ports = append(ports, fmt.Sprint(p.Gateway.Name, ":", p.Number))
			}
		}
		for name, n := range r.Config.Names {
			names = append(names, fmt.Sprint(name, n.Addresses))
		}
		for _, p := range r.Problems {
			reasons = append(reasons, p.Reason)
		}
		got := fmt.Sprint(hosts, ports, names, reasons, protectionSummary(r.Config))
		if want := fmt.Sprintf("[%s] [%s] [%s] [%s]%s", tt.hosts, tt.ports, tt.names, tt.reasons, tt.protections); got != want {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, want)
		}
		if advice := ClassAdvice(c.classes[1], c.classes); (len(advice) > 0) != (tt.annotations == "") {
			t.Errorf("%s: the class's writer is told %q", tt.name, advice)
		}
	}
}

// ingressd skips a namespace whose expressions cost too much, so /admin would then go to the owner's open route.
func TestAnotherNamespaceRemovesNoProtectedRoute(t *testing.T) {
	const admin = onEdge + ", hostnames: [x], rules: [{matches: [{path: {value: /admin}}], " + toWeb + "}]"
	c := newGatewayCluster(t)
	c.apply(edge("{name: a, port: 80, protocol: HTTP, "+fromAll+"}"), "HTTPRoute b/old: "+admin)
	c.apply(plainApp, "HTTPRoute a/admin: annotations: {"+singleSignOn+"}, "+admin)
	if got, want := protectionSummary(c.settle().Config), "open sso open"; got != want {
		t.Errorf("the routes demand %q, want %q", got, want)
	}
}

func TestAGatewaysAllowListReplacesOnlyItsOwnPolicy(t *testing.T) {
	const (
		listener = "port: 80, protocol: HTTP, " + fromAll
		list     = "allowlist-source-range: 10.0.0.0/8"
		limited  = "[10.0.0.0/8]-[]"
	)
	for _, tt := range []struct{ policy, target, want string }{
		{"SecurityPolicy net/p", "kind: Gateway, name: edge", limited + " " + limited},
		{"SecurityPolicy net/p", "kind: Gateway, name: edge, sectionName: own", "503 " + limited},
		{"SecurityPolicy b/p", "kind: ListenerSet, name: set", limited + " 503"},
	} {
		c := newGatewayCluster(t)
		gateway := func(annotations string) string {
			return edge("{name: own, hostname: x, "+listener+"}", allSets, "annotations: {"+annotations+"}")
		}
		set := setOf("b", "hostname: z, "+listener)
		c.apply(set...)
		c.apply(gateway(list), plainApp, tt.policy+": oidc: {}, targetRef: {"+tt.target+"}")
		c.settle()
		c.drop(tt.policy)
		c.expectProtections(tt.target, tt.want)
		c.settings(`{ingress: "false"}`)
		c.settle()
		c.settings(withPool)
		c.expectProtections(tt.target+", after the ingress was off", tt.want)
		c.apply(gateway("own.listener.wherry.dev/"+list), set[0]+", annotations: {"+list+"}")
		c.expectProtections(tt.target+", with lists of their own", limited+" "+limited)
	}
}

func TestNoRouteMatchesThePasswordsOfItsGateway(t *testing.T) {
	c := newGatewayCluster(t)
	c.secret("net/users", "auth", "admin:{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk=")
	c.apply(edge(twoListeners, "annotations: {"+password+"}"),
		appRoute+"rules: [{matches: [{headers: [{name: authorization, type: RegularExpression, value: 'Basic [A-M].*'}]}], "+toWeb+"}]")
	c.expectProtections("with the match", "503 503")
	for key, h := range c.settle().Config.Hosts {
		if slices.ContainsFunc(h.Routes, func(r *routing.Route) bool { return r.Conditions != nil }) {
			t.Errorf("the answer at %s depends on the header", key)
		}
	}
}

func TestNoCanaryMatchesThePasswordsOfItsClass(t *testing.T) {
	g := &guard{route: routing.Route{BasicAuth: &routing.BasicAuth{}}}
	for header, refused := range map[string]bool{"Authorization": true, "X-Canary": false} {
		if closed := g.addTo(&routing.Route{Canary: &routing.Canary{Header: header}}); (closed.fault != "") != refused {
			t.Errorf("a canary by %s has the fault %q, want one: %t", header, closed.fault, refused)
		}
	}
}

func TestPolicySelectsAGatewayByTheLabelsOfItsPods(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge(twoListeners, "infrastructure: {labels: {app: edge}}"), plainApp,
		"AuthorizationPolicy net/p: action: CUSTOM, selector: {matchLabels: {app: edge}}")
	c.expectProtections("with the policy", "503 503")
}

func TestListenerThatServesNothingStillProtects(t *testing.T) {
	const exact, wildcard = "port: 443, hostname: app.admin.x, ", "port: 443, hostname: '*.admin.x', "
	for _, tt := range []struct{ name, guest, own, want string }{
		{"the same name", exact + managedTLS, exact + managedTLS, "sso"},
		{"the same wildcard, with the guest's route", wildcard + managedTLS, wildcard + managedTLS, "sso sso"},
		{"another protocol", "port: 443, protocol: TCP", exact + managedTLS, "sso"},
		{"an unknown protocol", "port: 22, protocol: TCP", exact + "protocol: https", "sso"},
		{"an unknown field", "port: 22, protocol: TCP", exact + managedTLS + ", novel: true", "sso"},
	} {
		c := newGatewayCluster(t)
		c.settings("{ingress-gateway: net/edge, load-balancer-addresses: 192.0.2.1-192.0.2.99}")
		c.apply(edge("{name: h, port: 80, protocol: HTTP}", allSets))
		c.ingress("a/app", "app.admin.x/ web")
		c.settle()
		c.apply(setOf("b", tt.guest)...)
		c.apply(setOf("net", tt.own)[0] + ", annotations: {" + singleSignOn + "}")
		if got := protectionSummary(c.settle().Config); got != tt.want {
			t.Errorf("%s: the routes demand %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestNoPortLeadsAroundClientCertificates(t *testing.T) {
	const plain, https = "port: 80, protocol: HTTP", "port: 443, " + secure
	for _, tt := range []struct{ name, mode, gateway, guest, own, want string }{
		{"the Gateway's port 80", "AllowValidOnly", plain, plain, https, "443 80:redirect"},
		{"no ListenerSet has port 443", "AllowValidOnly", plain, plain, "port: 8443, " + secure, "80:redirect"},
		{"optional certificates", "AllowInsecureFallback", plain, plain, https, "443 80"},
		{"a guest's port 80", "AllowInsecureFallback", https, plain, https, "443"},
		{"a displaced listener", "AllowValidOnly", plain, "port: 443, protocol: TLS, tls: {mode: Passthrough}", https, "80:redirect"},
	} {
		c := newGatewayCluster(t)
		c.settings("{ingress-gateway: net/edge, load-balancer-addresses: 192.0.2.1-192.0.2.99}")
		c.secret("net/ca", "ca.crt", string(c.certificate("net/issuer", "ca").Data["tls.crt"]))
		validation := "{mode: " + tt.mode + `, caCertificateRefs: [{group: "", kind: Secret, name: ca}]}`
		c.apply(edge("{name: l, "+tt.gateway+"}", allSets, "tls: {frontend: {default: {validation: "+validation+"}}}"))
		c.apply(setOf("b", tt.guest)[0], setOf("net", tt.own)[0])
		c.ingress("a/app", "app.example.com/ web")
		var got []string
		for _, p := range c.settle().Config.Ports {
			if p.RedirectIngresses {
				got = append(got, fmt.Sprint(p.Number, ":redirect"))
			} else if p.Ingresses {
				got = append(got, fmt.Sprint(p.Number))
			}
		}
		slices.Sort(got)
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: the Ingresses have the ports %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestNamingAGatewayClosesThePortsOfTheService(t *testing.T) {
	for _, name := range []string{"", "net/edge", "net/missing"} {
		c := newGatewayCluster(t)
		c.settings("{ingress-gateway: '" + name + "'}")
		c.ingress("a/app", "x/ web")
		if got, want := c.settle().Config.Options.OnlyGateways, name != ""; got != want {
			t.Errorf("with the Gateway %q, OnlyGateways is %t, want %t", name, got, want)
		}
	}
}

func TestMissingListenerLiftsNoDemandForCertificates(t *testing.T) {
	const (
		plain     = "{name: a, port: 80, protocol: HTTP}"
		elsewhere = plain + ", {name: b, port: 8443, " + secure + "}"
		byDefault = "tls: {frontend: {default: " + clientCA + "}}"
	)
	for _, tt := range []struct {
		name, gateway string
		redirects     bool
	}{
		{"the ListenerSet is missing", edge(plain, byDefault, allSets), true},
		{"ListenerSets are not allowed", edge(plain, byDefault), true},
		{"HTTPS on another port", edge(elsewhere, byDefault), false},
		{"another port and ListenerSets", edge(elsewhere, byDefault, allSets), true},
		{"port 443 is named", edge(elsewhere, "tls: {frontend: {default: {}, perPort: [{port: 443, tls: "+clientCA+"}]}}"), true},
		{"port 443 is exempt", edge(plain, allSets, "tls: {frontend: {default: "+clientCA+", perPort: [{port: 443, tls: {}}]}}"), false},
	} {
		c := newGatewayCluster(t)
		c.settings("{ingress-gateway: net/edge}")
		c.apply(tt.gateway)
		c.ingress("a/app", "x/ web")
		var got []bool
		for _, p := range c.settle().Config.Ports {
			if p.Ingresses {
				got = append(got, p.RedirectIngresses)
			}
		}
		if !slices.Equal(got, []bool{tt.redirects}) {
			t.Errorf("%s: the ports of the Ingresses redirect: %v, want [%t]", tt.name, got, tt.redirects)
		}
	}
}

func TestBrokenRuleWithoutBackendsStaysClosed(t *testing.T) {
	const admin = "HTTPRoute a/admin: " + onEdge + `, hostnames: [x],
		rules: [{matches: [{path: {type: RegularExpression, value: "^/admin(?!x)"}}], `
	for _, tt := range []struct{ name, action, want string }{
		{"no backend", "backendRefs: []", "503 open"},
		{"no weight", "backendRefs: [{name: web, port: 80, weight: 0}]", "503 open"},
		{"a backend", toWeb, "open"},
		{"a redirect", "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]", "open"},
	} {
		c := newGatewayCluster(t)
		c.apply(plainApp, admin+tt.action+"}]")
		if got := protectionSummary(c.settle().Config); got != tt.want {
			t.Errorf("%s: the routes demand %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestAWayAroundClientCertificatesIsReported(t *testing.T) {
	for _, tt := range []struct {
		name, other string
		reported    bool
	}{
		{"HTTP", "port: 80, protocol: HTTP, " + fromAll, true},
		{"HTTPS", "port: 8443, " + secure, false},
	} {
		c := newGatewayCluster(t)
		c.secret("net/ca", "ca.crt", string(c.certificate("net/tls", "x").Data["tls.crt"]))
		c.apply(edge("{name: a, "+tt.other+"}, {name: b, port: 443, "+secure+"}", "tls: {frontend: {default: "+clientCA+"}}"), plainApp)
		got := c.settle().Problems
		if slices.ContainsFunc(got, func(p Problem) bool { return p.Reason == reasonOpenListener }) != tt.reported {
			t.Errorf("%s: the problems are %v, want a report: %v", tt.name, got, tt.reported)
		}
	}
}
