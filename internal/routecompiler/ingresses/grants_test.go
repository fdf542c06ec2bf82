package ingresses

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	shopHost   = "www.shop.home.arpa"
	managedTLS = `protocol: HTTPS, tls: {options: {wherry.dev/certificates: "true"}}`
	allSets    = "allowedListeners: {namespaces: {from: All}}"
	shopRoute  = "HTTPRoute a/app: " + onEdge + ", hostnames: [" + shopHost + "], rules: [{" + toWeb + "}]"
)

// setOf returns a namespace's ListenerSet with one listener, and a route for all its names.
func setOf(namespace, listener string) []string {
	return []string{
		"ListenerSet " + namespace + "/set: parentRef: {name: edge, namespace: net}, listeners: [{name: l, " + listener + "}]",
		"HTTPRoute " + namespace + "/app: parentRefs: [{kind: ListenerSet, name: set}], rules: [{" + toWeb + "}]",
	}
}

// servers returns PORT:NAMESPACE for the routes that get a name.
func servers(cfg routing.Config, name string) string {
	var list []string
	for podPort, port := range cfg.Ports {
		l := port.ListenerFor(name)
		if l == nil || l.Unavailable != "" {
			continue
		}
		for host := range routing.Covering(name) {
			if h := cfg.Hosts[routing.HostKey(podPort, l.Hostname, host)]; h != nil {
				list = append(list, fmt.Sprint(port.Number, ":", h.Routes[0].Source.Namespace))
			}
		}
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

func troubled(r Result) string {
	var list []string
	for _, p := range r.Problems {
		list = append(list, p.Object.GetNamespace())
	}
	return strings.Join(slices.Compact(list), " ")
}

func TestListenerSetTakesNoForeignHost(t *testing.T) {
	const exact, wildcard = "hostname: " + shopHost + ", ", `hostname: "*.shop.home.arpa", `
	for _, tt := range []struct{ name, listener, wantTroubled string }{
		{"the same name", exact + "port: 443, " + managedTLS, "a b"},
		{"without a certificate", exact + "port: 443, protocol: HTTPS", "a b"},
		{"passthrough", exact + "port: 443, protocol: TLS, tls: {mode: Passthrough}", "a b"},
		{"a narrower wildcard", wildcard + "port: 443, " + managedTLS, "a"},
		{"another port", wildcard + "port: 8443, " + managedTLS, "a"},
		{"all names of plain HTTP", "port: 80, protocol: HTTP", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(edge(`{name: s, port: 443, hostname: "*.home.arpa", `+managedTLS+", "+fromAll+"}", allSets), shopRoute)
			c.settle()
			c.apply(setOf("b", tt.listener)...)
			r := c.settle()
			if got := servers(r.Config, shopHost); got != "443:a" || troubled(r) != tt.wantTroubled {
				t.Errorf("the host goes to %q, want 443:a; problems %+v, want those of %q", got, r.Problems, tt.wantTroubled)
			}
			if h := r.Config.Hosts[routing.HostKey(routing.FirstPodPort, "*.home.arpa", shopHost)]; h.Managed != shopHost {
				t.Errorf("the owner has lost its certificate: %+v", h)
			}
			if l := r.Config.Ports[routing.FirstPodPort].Listeners[0]; l.Managed == shopHost {
				t.Errorf("the ListenerSet gets a certificate: %+v", l)
			}
		})
	}
}

func TestWhoGetsTheHostOfAListenerSet(t *testing.T) {
	const listener = "port: 80, protocol: HTTP, hostname: " + shopHost + ", " + fromAll
	open := edge("{name: l, port: 80, protocol: HTTP, "+fromAll+"}", allSets)
	reserved := edge(`{name: l, port: 80, protocol: HTTP, hostname: "*.shop.home.arpa",
		allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: a}}}}}`, allSets)
	sharing := strings.Replace(shopRoute, "parentRefs", "annotations: {wherry.dev/share-hosts-with: b}, parentRefs", 1)
	attached := strings.Replace(shopRoute, onEdge, "parentRefs: [{kind: ListenerSet, namespace: b, name: set}]", 1)
	for _, tt := range []struct {
		name               string
		steps              [][]string
		want, wantTroubled string
	}{
		{"a free name", [][]string{{open}, setOf("b", listener)}, "80:b", ""},
		{"the owner shares it", [][]string{{open, sharing}, setOf("b", listener)}, "80:b", ""},
		{"the owner attaches to it", [][]string{{open, attached}, setOf("b", listener)[:1]}, "80:a", ""},
		{"a reserved name, before its route", [][]string{{reserved}, setOf("b", listener), {shopRoute}}, "80:a", "a b"},
		{"a name that is reserved for the tenant", [][]string{{reserved}, setOf("a", listener)}, "80:a", ""},
		{"an older ListenerSet is edited",
			[][]string{{open}, setOf("b", "port: 80, protocol: HTTP, hostname: b.test"), setOf("a", listener), setOf("b", listener)},
			"80:a", "b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			namespace := &corev1.Namespace{ObjectMeta: c.meta("/a")}
			namespace.Labels = states{"team": "a"}
			c.put("namespaces", namespace)
			var r Result
			for _, objects := range tt.steps {
				c.apply(objects...)
				r = c.settle()
			}
			if got := servers(r.Config, shopHost); got != tt.want || troubled(r) != tt.wantTroubled {
				t.Errorf("the host goes to %q, want %q; problems %+v, want those of %q", got, tt.want, r.Problems, tt.wantTroubled)
			}
		})
	}
}

func TestSilenceIsNotCalledIgnored(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(strings.Replace(plainApp, "parentRefs", `annotations: {wherry.dev/silence: "true"}, parentRefs`, 1))
	c.expectGateways(expectation{hosts: "edge:80:/x />a/web"})
}

func TestPortsOfAGuestAreLimited(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: l, port: 80, protocol: HTTP}", allSets))
	for i := range 17 {
		c.apply(strings.Replace(setOf("b", fmt.Sprint("protocol: TCP, port: ", 1000+i))[0], "/set", fmt.Sprint("/set", i), 1))
	}
	c.apply(setOf("a", "protocol: HTTP, port: 81")...)
	c.expectGateways(expectation{hosts: "edge:81:/ />a/web", problems: []string{"ListenerSet b/set16: TooManyListeners!"}})
}

func TestWildcardGetsNoForeignHostAtAnotherEntrance(t *testing.T) {
	for _, tt := range []struct{ name, ingress, rule, gateway, want string }{
		{"another namespace's wildcard", "b/all", "*.shop.home.arpa/ web", "", "nas[a] www[a]"},
		{"another namespace's catch-all", "b/all", "/ web", "", "nas[a] www[a]"},
		{"the owner's wildcard", "a/all", "*.shop.home.arpa/ web", "", ""},
		{"on the route's Gateway", "b/all", "*.shop.home.arpa/ web", "net/edge", "nas[a]"},
	} {
		c := newGatewayCluster(t)
		c.settings("{ingress-gateway: '" + tt.gateway + "'}")
		c.addInsideClass()
		c.apply(shopRoute)
		c.ingress("a/nas", "nas.shop.home.arpa/ web", "kubernetes.io/ingress.class: inside")
		c.ingress(tt.ingress, tt.rule)
		var got []string
		for _, label := range []string{"nas", "www"} {
			if h := c.settle().Config.Hosts[label+".shop.home.arpa"]; h != nil && len(h.Routes) == 0 {
				got = append(got, fmt.Sprint(label, h.Namespaces))
			}
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%s: the default entrance withholds %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestOlderGuestDisplacesNoListenerThatTheOwnerUses(t *testing.T) {
	const listener = "port: 80, protocol: HTTP, hostname: " + shopHost + ", " + fromAll
	for _, tt := range []struct{ namespace, hostnames string }{{"net", shopHost}, {"net", ""}, {"infra", ""}} {
		c := newGatewayCluster(t)
		c.apply(edge("{name: l, port: 80, protocol: HTTP}", allSets))
		c.apply(setOf("b", "port: 80, protocol: HTTP, hostname: b.test")...)
		c.apply(setOf(tt.namespace, listener)[0])
		c.apply("HTTPRoute a/app: parentRefs: [{kind: ListenerSet, namespace: " + tt.namespace + ", name: set}], " +
			"hostnames: [" + tt.hostnames + "], rules: [{" + toWeb + "}]")
		c.settle()
		c.apply(setOf("b", listener)...)
		if got := servers(c.settle().Config, shopHost); got != "80:a" {
			t.Errorf("%+v: the host goes to %q, want 80:a", tt, got)
		}
	}
}

func TestRefusedRouteGivesAWildcardNoForeignHost(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}"))
	c.settings("{ingress-gateway: net/edge}")
	c.addInsideClass()
	c.ingress("a/nas", "nas.shop.home.arpa/ web", "kubernetes.io/ingress.class: inside")
	c.ingress("b/all", "*.shop.home.arpa/ web")
	c.apply("HTTPRoute b/broken: " + onEdge + ", hostnames: [nas.shop.home.arpa], " +
		"rules: [{matches: [{path: {type: RegularExpression, value: '('}}], " + toWeb + "}]")
	if h := c.settle().Config.Hosts["nas.shop.home.arpa"]; h == nil || !slices.Equal(h.Namespaces, []string{"a"}) {
		t.Errorf("the default entrance has the host %+v, want an empty host of the namespace a", h)
	}
}

func TestGrantedBackendsCountForTheirRoute(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}"))
	c.service("b/all", "{clusterIP: None, selector: {"+projects.ServiceLabel+": x}}", "{endpoints: [{addresses: [10.0.0.1]}]}")
	c.apply(`ReferenceGrant b/g: from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: a}], to: [{group: "", kind: Service}]`)
	for route := range 130 {
		var rules strings.Builder
		for rule := range 16 {
			rules.WriteString("{backendRefs: [")
			for ref := range 16 {
				fmt.Fprintf(&rules, "{name: all, namespace: b, port: %d},", 1+route*256+rule*16+ref)
			}
			rules.WriteString("]},")
		}
		c.apply(fmt.Sprintf("HTTPRoute a/r%d: %s, hostnames: [a.test], rules: [%s]", route, onEdge, &rules))
	}
	c.apply("HTTPRoute b/victim: " + onEdge + ", hostnames: [b.test], rules: [{" + toWeb + "}]")
	problems := c.compiler.Compile(c).Problems
	if !slices.ContainsFunc(problems, func(p Problem) bool { return p.Reason == reasonLimit }) {
		t.Error("the routes reach no limit")
	}
	for _, p := range problems {
		if p.Object.GetNamespace() == "b" {
			t.Errorf("the owner of the Service has a problem: %s", p.Message)
		}
	}
}

// addInsideClass adds the IngressClass inside, which has an address of its own.
func (c *cluster) addInsideClass() {
	class := &networkingv1.IngressClass{ObjectMeta: c.meta("/inside"), Spec: networkingv1.IngressClassSpec{Controller: Controller}}
	class.Annotations = states{"metallb.io/loadBalancerIPs": "10.0.0.9"}
	c.classes = append(c.classes, class)
}

func TestCatchAllDisturbsNoWildcardOfTheOwner(t *testing.T) {
	const name = "nas.shop.home.arpa"
	withCatchAll := func() *cluster {
		c := newGatewayCluster(t)
		c.addInsideClass()
		c.ingress("a/nas", name+"/admin web", "kubernetes.io/ingress.class: inside")
		c.ingress("b/any", "/x web")
		return c
	}
	c := withCatchAll()
	c.certificate("a/wild", "*.shop.home.arpa")
	c.ingress("a/all", "*.shop.home.arpa/ web", "tls wild *.shop.home.arpa")
	if got := c.settle().Config.CertificateHost("", name).KeyPair; got != "a/wild" {
		t.Errorf("%s has the certificate %q, want a/wild", name, got)
	}

	c = withCatchAll()
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}"))
	c.settings("{ingress-gateway: net/edge}")
	c.apply("HTTPRoute a/all: " + onEdge + ", hostnames: ['*.shop.home.arpa'], rules: [{" + toWeb + "}]")
	if h := c.settle().Config.Hosts[name]; h != nil {
		t.Errorf("the Ingresses have the host %+v, which takes the route's requests", h)
	}
}

func TestNameOfAListenerOutlastsItsGateway(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, hostname: wiki.home.arpa, "+fromAll+"}"),
		"HTTPRoute a/wiki: "+onEdge+", rules: [{"+toWeb+"}]")
	c.settle()
	c.ingress("b/waiting", "wiki.home.arpa/ web")
	for _, step := range []struct{ deleted, owner string }{{"Gateway net/edge", "a"}, {"HTTPRoute a/wiki", "b"}} {
		c.drop(step.deleted)
		if got := c.settle().Owners.Data["wiki.home.arpa"]; got != step.owner {
			t.Errorf("without the %s, the name belongs to %q, want %q", step.deleted, got, step.owner)
		}
	}
}

func TestCatchAllIngressDisplacesNoWildcardRouteOfTheOwner(t *testing.T) {
	c := newGatewayCluster(t)
	c.settings("{ingress-gateway: net/edge}")
	c.addInsideClass()
	c.ingress("a/nas", "nas.shop.home.arpa/ web", "kubernetes.io/ingress.class: inside")
	c.ingress("b/all", "/ web")
	c.apply("HTTPRoute a/wide: " + onEdge + ", hostnames: ['*.home.arpa'], rules: [{" + toWeb + "}]")
	if h := c.settle().Config.Hosts["nas.shop.home.arpa"]; h != nil {
		t.Errorf("the default entrance has the host %+v, want the name left to the route", h)
	}
}

func TestRouteWithoutHostnamesSharesItsListenersHost(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: h, port: 80, protocol: HTTP, hostname: x, "+fromAll+"}"), annotatedApp(singleSignOn))
	c.settle()
	c.apply("HTTPRoute b/app: " + onEdge + ", rules: [{matches: [{path: {value: /api}}], " + toWeb + "}]")
	if r := c.settle(); troubled(r) != "a b" || r.Problems[0].Reason != ReasonHostShared {
		t.Errorf("problems %+v, want HostShared for both routes", r.Problems)
	}
}
