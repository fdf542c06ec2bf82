package ingresses

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// manyMatches returns a route with 16 host names and 128 matches.
func manyMatches(name, fields string) string {
	var hosts, matches []string
	for i := range 128 {
		hosts = append(hosts, fmt.Sprint("h", i))
		matches = append(matches, fmt.Sprintf("{path: {value: /%s/%d}}", name, i))
	}
	return "HTTPRoute a/" + name + ": " + fields + onEdge + ", hostnames: [" + strings.Join(hosts[:16], ", ") + "], rules: [{" + toWeb +
		", matches: [" + strings.Join(matches, ", ") + "]}]"
}

func TestLargeRoutesDisturbOnlyTheirNamespace(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply("HTTPRoute b/app: "+onEdge+", hostnames: [h0], annotations: {wherry.dev/share-hosts-with: a}, rules: [{"+toWeb+"}]",
		"HTTPRoute a/open: "+onEdge+", hostnames: [h1, elsewhere], rules: [{"+toWeb+"}]")
	for i := range 10 {
		c.apply(manyMatches(fmt.Sprint("large", i), ""))
	}
	answer := func(r Result, host string) string {
		for _, route := range r.Config.Hosts[routing.HostKey(routing.FirstPodPort, "", host)].Routes {
			if route.Path == "/" {
				return outcomeOf(route)
			}
		}
		return "404"
	}
	r := c.settle()
	if size := encodedSize(r.Config); size > maxSize || c.conditions("HTTPRoute a/large9") != "edge(!Accepted=LimitExceeded)" ||
		c.conditions("HTTPRoute a/large0") != "edge()" || answer(r, "h1") != "a/web" {
		t.Errorf("%d bytes; the last route has %q, and h1 answers %s", size, c.conditions("HTTPRoute a/large9"), answer(r, "h1"))
	}
	c.apply(manyMatches("protected", allowList))
	r = c.settle()
	for host, want := range (states{"h0": "b/web", "h1": "503", "h2": "503", "elsewhere": "a/web"}) {
		if got := answer(r, host); got != want {
			t.Errorf("with a refused protected route, %s answers %s, want %s", host, got, want)
		}
	}
}

func TestManyReferencesStopOnlyTheirNamespace(t *testing.T) {
	c := newGatewayCluster(t)
	c.settle()
	backends := "{backendRefs: [" + strings.Repeat("{name: web, port: 80}, ", 16) + "]}, "
	c.apply("HTTPRoute a/template: " + onEdge + ", hostnames: [many], rules: [" + strings.Repeat(backends, 16) + "]")
	template := c.drop("HTTPRoute a/template")
	for i := range 140 {
		id := fmt.Sprint("HTTPRoute a/r", i)
		c.apply(id + ": ")
		c.find(id).Content["spec"] = template.Content["spec"]
	}
	c.apply("HTTPRoute b/app: " + onEdge + ", hostnames: [b], rules: [{" + toWeb + "}]")
	r := c.compiler.Compile(c)
	stopped := slices.ContainsFunc(r.Problems, func(p Problem) bool { return strings.Contains(p.Message, "too many parents") })
	if got := listenerSummary(r.Config); !stopped || !strings.Contains(got, "edge:80:/b />b/web") ||
		slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Object.GetNamespace() == "b" }) {
		t.Errorf("the limit applies: %v; hosts: %.200s", stopped, got)
	}
}

// The controller asks for the statuses after every change in any namespace.
func TestUnchangedRoutesCostTheStatusWriterNothing(t *testing.T) {
	c := newGatewayCluster(t)
	allocations := func() float64 {
		r := c.settle()
		return testing.AllocsPerRun(3, func() { r.Statuses() })
	}
	before := allocations()
	var parents []string
	for i := range 32 {
		parents = append(parents, fmt.Sprintf("{name: edge, namespace: net, sectionName: s%d}", i))
	}
	for i := range 20 {
		c.apply(fmt.Sprintf("HTTPRoute a/r%d: parentRefs: [%s]", i, strings.Join(parents, ", ")))
	}
	if more := allocations() - before; more > 20*10 {
		t.Errorf("20 routes whose statuses are written cause %v allocations", more)
	}
}

// The CAs of a port count against the Gateway's namespace, not against that of a ListenerSet on the port.
func TestFullNamespaceCannotStopClientValidation(t *testing.T) {
	c := newGatewayCluster(t)
	c.secret("net/ca", "ca.crt", string(c.certificate("a/tls", "x").Data["tls.crt"]))
	c.apply(edge("{name: s, port: 443, "+secure+"}", "allowedListeners: {namespaces: {from: All}}",
		`tls: {frontend: {default: {validation: {caCertificateRefs: [{group: "", kind: Secret, name: ca}]}}}}`),
		"ListenerSet a/set: parentRef: {name: edge, namespace: net}, listeners: [{name: l, port: 443, hostname: x, "+secure+"}]")
	c.settle()
	model := c.compiler.resolver.Resolve(c, gateways.Environment{Enabled: true, KeyPairFault: func(api.Key) string { return "" }})
	b := c.compiler.newBuild(inputs{objects: c, model: model}, maxSize)
	b.budget.sizes["a"] = maxSize
	b.gateways.addGateways(nil)
	port := b.config.Ports[routing.FirstPodPort]
	if port.ClientValidation.CAs == "" || port.Listeners[0].Unavailable == "" || port.Listeners[1].Unavailable != "" {
		t.Errorf("validation %+v, listeners %+v and %+v", port.ClientValidation, port.Listeners[0], port.Listeners[1])
	}
}

func BenchmarkRoutes(b *testing.B) {
	c := newGatewayCluster(b)
	c.apply(edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}, {name: https, port: 443, " + secure + "}"))
	route := func(i int) string {
		return fmt.Sprintf("HTTPRoute a/r%d: %s, hostnames: [r%[1]d.example.com], rules: [{backendRefs: [{name: s%[1]d, port: 80}]}]",
			i, onEdge)
	}
	for i := range 1000 {
		c.service(fmt.Sprint("a/s", i), "{ports: [{port: 80}]}", "{ports: [{port: 8080}], endpoints: [{addresses: [10.0.0.1]}]}")
		c.apply(route(i))
	}
	old := c.settle().Config
	if len(old.Hosts) != 2000 {
		b.Fatalf("%d hosts, want 2000", len(old.Hosts))
	}
	b.ReportAllocs()
	for b.Loop() {
		c.apply(route(7))
		routing.Diff(old, c.compiler.Compile(c).Config)
	}
	b.ReportMetric(float64(encodedSize(old)), "config-bytes")
}

// FuzzGatewayAPI replaces the spec of one object. No spec of the namespace a may change how b's route is served.
func FuzzGatewayAPI(f *testing.F) {
	kinds := []string{"HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "ListenerSet", "BackendTLSPolicy", "ReferenceGrant",
		"SecurityPolicy", "AuthorizationPolicy", "Gateway"}
	for i := range kinds {
		for _, fields := range []string{plainApp[17:], "rules: 7", onEdge + `, hostnames: ["", "*", 1], rules: [null, {filters: [{}]}]`,
			"parentRefs: [{name: edge, namespace: net}], rules: [{backendRefs: [{name: web, namespace: b, port: 80}]}]",
			"parentRef: {name: edge, namespace: net}, gatewayClassName: wherry, listeners: [{port: 80, protocol: HTTP, hostname: b}, {}]",
			`targetRefs: [{group: "", kind: Service, name: web}, {kind: Gateway, name: edge, namespace: net}]`} {
			f.Add(uint8(i), string(convert[json.RawMessage](f, fromYAML[any](f, "{"+fields+"}"))))
		}
	}
	f.Fuzz(func(t *testing.T, kind uint8, spec string) {
		var value any
		if json.Unmarshal([]byte(spec), &value) != nil {
			return
		}
		c := newGatewayCluster(t)
		id := kinds[int(kind)%len(kinds)] + " a/fuzzed"
		c.apply(edge("{name: b, port: 80, protocol: HTTP, hostname: b, allowedRoutes: {namespaces: {from: Selector, selector: {}}}}, "+
			"{name: all, port: 80, protocol: HTTP, "+fromAll+"}", "allowedListeners: {namespaces: {from: All}}"),
			"HTTPRoute b/app: "+onEdge+", hostnames: [b], rules: [{"+toWeb+"}]", id+": ")
		c.put("namespaces", &corev1.Namespace{ObjectMeta: c.meta("/b")})
		c.find(id).Content["spec"] = value
		cfg := c.settle().Config
		if got := listenerSummary(cfg); !slices.Contains(strings.Split(got, "\n"), "edge:80:b/b />b/web") {
			t.Errorf("the other namespace's route has changed:\n%s", got)
		}
		for _, h := range cfg.Hosts {
			for _, r := range h.Routes {
				if r.Source.Namespace == "a" && strings.Contains(outcomeOf(r), "b/") {
					t.Errorf("a route leads to another namespace: %+v", r)
				}
			}
		}
	})
}

func TestComparedPasswordsOfACanaryCountAgainstTheLimit(t *testing.T) {
	var users strings.Builder
	for i := range 25000 {
		fmt.Fprintf(&users, "%x:{SHA}2jmj7l5rSw0yVb/vlWAYkK/YBwk=\n", i)
	}
	c := newCluster(t)
	c.secret("b/main", "auth", users.String())
	c.secret("b/canary", "auth", users.String())
	c.ingress("b/main", "b.x/ web", "auth-type: basic", "auth-secret: main")
	c.ingress("b/canary", append(slices.Repeat([]string{"b.x/ web"}, 7), "canary: true", "auth-type: basic", "auth-secret: canary")...)
	problems := c.compiler.Compile(c).Problems
	if !slices.ContainsFunc(problems, func(p Problem) bool { return strings.Contains(p.Message, tooLarge) }) {
		t.Errorf("none of %d problems names the limit", len(problems))
	}
}

func TestNamesOfACertificateAreReadOnce(t *testing.T) {
	c := newCluster(t)
	names := []string{"z.x", "M.x", "a.x", "*.y"}
	c.certificate("b/tls", names...)
	c.ingress("b/app", "a.x/ web", "tls tls")
	c.compile()
	secrets := c.compiler.secrets(c)
	allocations := func(host string) float64 {
		return testing.AllocsPerRun(10, func() { secrets.keyPair("b", "tls", host) })
	}
	if got, want := allocations("b.x"), allocations("b.y"); got > want {
		t.Errorf("another name takes %v allocations, want %v as for a covered name", got, want)
	}
	for _, name := range names {
		if fault := secrets.keyPair("b", "tls", strings.ToLower(name)).fault; fault != "" {
			t.Errorf("for %s, the Secret %s", name, fault)
		}
	}
}

// nestedSet returns a ListenerSet of the namespace a with 32 wildcards, each of which has one label more than the one before.
func nestedSet(name string, labels int) string {
	var listeners []string
	for i := range 32 {
		listeners = append(listeners, fmt.Sprintf(`{name: l%d, port: 80, protocol: HTTP, hostname: "*.%stest"}`,
			i, strings.Repeat("a.", labels+i)))
	}
	return "ListenerSet a/" + name + ": parentRef: {name: edge, namespace: net}, listeners: [" + strings.Join(listeners, ", ") + "]"
}

func routeOnSet(name, hostnames string) string {
	return fmt.Sprintf("HTTPRoute a/%s: parentRefs: [{kind: ListenerSet, name: set}], hostnames: [%s], rules: [{%s}]",
		name, hostnames, toWeb)
}

func TestGuestListenersAreCheckedOncePerHost(t *testing.T) {
	c := newGatewayCluster(t)
	namespace := &corev1.Namespace{ObjectMeta: c.meta("/a")}
	namespace.Labels = states{"team": "a"}
	c.put("namespaces", namespace)
	c.apply(edge(`{name: l, port: 80, protocol: HTTP, hostname: "*.test",
		allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: a}}}}}`, allSets),
		nestedSet("set", 1), routeOnSet("app", strings.Repeat("a.", 120)+"test"))
	allocations := func() float64 {
		c.settle()
		return testing.AllocsPerRun(1, func() { c.compiler.Compile(c) })
	}
	before := allocations()
	c.apply(nestedSet("unused", 33))
	if more := allocations() - before; more > 32*1000 {
		t.Errorf("32 listeners without routes cause %v allocations, want at most 1,000 each", more)
	}
}

func TestLabelsOfHostsCountAgainstTheLimit(t *testing.T) {
	for _, tt := range []struct {
		name, set, hostnames string
		wantStopped          bool
	}{
		{"in the route", nestedSet("set", 1), strings.Repeat("a.", 120) + "test", true},
		{"in the listeners", nestedSet("set", 88), "", true},
		{"few labels", nestedSet("set", 1), "www.a.a.test", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(edge("{name: l, port: 80, protocol: HTTP, "+fromAll+"}", allSets), tt.set)
			c.settle()
			for i := range 90 {
				c.apply(routeOnSet(fmt.Sprint("r", i), tt.hostnames))
			}
			c.apply("HTTPRoute b/app: " + onEdge + ", hostnames: [b], rules: [{" + toWeb + "}]")
			r := c.compiler.Compile(c)
			stopped := slices.ContainsFunc(r.Problems, func(p Problem) bool { return strings.Contains(p.Message, "too many parents") })
			if got := servers(r.Config, "b"); stopped != tt.wantStopped || got != "80:b" {
				t.Errorf("the limit applies: %v, want %v; the host b goes to %q, want 80:b", stopped, tt.wantStopped, got)
			}
		})
	}
}
