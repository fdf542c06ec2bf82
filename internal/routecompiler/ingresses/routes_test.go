package ingresses

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

func TestGatewayRoutes(t *testing.T) {
	runGatewayCases(t, []gatewayCase{
		{"defaults", []string{plainApp, "HTTPRoute a/empty: " + onEdge}, expectation{"edge:80:/ />500\nedge:80:/x />a/web",
			states{"HTTPRoute a/app": "edge()", "Gateway net/edge": "http(2)", "GatewayClass /wherry": ""},
			[]string{"HTTPRoute a/empty: InvalidBackend"}}},
		{"precedence", []string{appRoute + `rules: [{` + toWeb + `},
			{matches: [{path: {value: /long/}}, {path: {type: RegularExpression, value: "/r.*"}}, {path: {type: Exact, value: /a%20b}}],
				backendRefs: [{name: api, port: 80}]},
			{matches: [{queryParams: [{name: q, value: v}]}], backendRefs: [{name: web, port: 80, weight: 2}]},
			{matches: [{headers: [{name: h, value: v}]}], backendRefs: [{name: web, port: 80, weight: 3}]},
			{matches: [{method: GET}], backendRefs: [{name: web, port: 80, weight: 4}]}]`},
			expectation{hosts: "edge:80:/x =/a b>a/api ~/r.*>a/api /long>a/api />a/web*4 />a/web*3 />a/web*2 />a/web"}},
		{"the older wins", []string{plainApp, "HTTPRoute a/aaa: " + onEdge +
			", hostnames: [x], rules: [{backendRefs: [{name: api, port: 80}]}]"},
			expectation{"edge:80:/x />a/web", states{"HTTPRoute a/aaa": "edge()"}, []string{"HTTPRoute a/aaa: PathConflict"}}},
		{"gRPC", []string{"GRPCRoute a/app: " + onEdge +
			", rules: [{matches: [{}, {method: {service: p.S, method: Get}}], " + toWeb + "}]"},
			expectation{hosts: "edge:80:/ =/p.S/Get>a/web:GRPC />a/web:GRPC"}},
		{"host names intersect", []string{
			edge(`{name: w, port: 80, protocol: HTTP, hostname: "*.x.y", ` + fromAll + `},
				{name: e, port: 80, protocol: HTTP, hostname: e.z, ` + fromAll + "}"),
			"HTTPRoute a/app: " + onEdge + `, hostnames: [a.b.x.y, x.y, "*.y", "*.z"], rules: [{` + toWeb + "}]",
			"HTTPRoute a/other: " + onEdge + ", hostnames: [x.y]"},
			expectation{"edge:80:*.x.y/*.x.y />a/web\nedge:80:*.x.y/a.b.x.y />a/web\nedge:80:e.z/e.z />a/web",
				states{"HTTPRoute a/other": "edge(!Accepted=NoMatchingListenerHostname)", "Gateway net/edge": "w(1) e(1)"},
				[]string{"HTTPRoute a/other: InvalidBackend", "HTTPRoute a/other: NoMatchingListenerHostname!"}}},
		{"only the own namespace by default", []string{edge("{name: http, port: 80, protocol: HTTP}"), plainApp}, expectation{"",
			states{"HTTPRoute a/app": "edge(!Accepted=NotAllowedByListeners)", "Gateway net/edge": "http(0)"},
			[]string{"HTTPRoute a/app: NotAllowedByListeners!"}}},
		{"section and port", []string{`HTTPRoute a/app: parentRefs: [{name: edge, namespace: net, sectionName: http, port: 81},
			{name: edge, namespace: net, port: 80}, {name: edge, namespace: net}, {name: typo}], rules: [{` + toWeb + "}]"},
			expectation{"edge:80:/ />a/web",
				states{"HTTPRoute a/app": "edge(!Accepted=NoMatchingParent) edge() edge()", "Gateway net/edge": "http(1)"},
				[]string{"HTTPRoute a/app: NoMatchingParent!", "HTTPRoute a/app: NoMatchingParent!"}}},
		{"invalid backends keep their share", []string{appRoute + `rules: [{backendRefs: [{name: web, port: 80, weight: 7},
			{name: web, namespace: b, port: 80, weight: 2}, {name: gone, port: 80}, {name: web, kind: Backend, port: 80},
			{name: api, port: 80, weight: 0}]}]`},
			expectation{"edge:80:/x />a/web*7+500*2+500+500", states{"HTTPRoute a/app": "edge(!ResolvedRefs=RefNotPermitted)"},
				[]string{"HTTPRoute a/app: BackendNotFound!", "HTTPRoute a/app: InvalidKind!", "HTTPRoute a/app: RefNotPermitted!"}}},
		{"grants", []string{appRoute + "rules: [{backendRefs: [{name: web, namespace: b, port: 80}, {name: api, namespace: b, port: 80}]}]",
			"ReferenceGrant b/web: " + grant + `kind: HTTPRoute, namespace: a}], to: [{group: "", kind: Service, name: web}]`,
			"ReferenceGrant b/kind: " + grant + `kind: TLSRoute, namespace: a}], to: [{group: "", kind: Service}]`,
			"ReferenceGrant b/other: " + grant + `kind: HTTPRoute, namespace: c}], to: [{group: "", kind: Service}]`,
			"ReferenceGrant b/secrets: " + grant + `kind: HTTPRoute, namespace: a}], to: [{group: "", kind: Secret}]`,
			"ReferenceGrant b/group: " + grant + `kind: HTTPRoute, namespace: a}], to: [{group: example.com, kind: Service}]`,
			"ReferenceGrant a/own: " + grant + `kind: HTTPRoute, namespace: a}], to: [{group: "", kind: Service}]`},
			expectation{hosts: "edge:80:/x />b/web+500", problems: []string{"HTTPRoute a/app: RefNotPermitted!"}}},
		{"streams", []string{edge(`{name: tcp, port: 22, protocol: TCP, ` + fromAll + `},
			{name: tls, port: 443, protocol: TLS, hostname: p, tls: {mode: Passthrough}, ` + fromAll +
			"}, {name: web, port: 443, " + secure + "}"),
			"TCPRoute a/old: " + onEdge + ", rules: [{" + toWeb + "}]", "TCPRoute b/new: " + onEdge + ", rules: [{" + toWeb + "}]",
			"TLSRoute a/tls: " + onEdge + ", hostnames: [p], rules: [{" + toWeb + "}]"},
			expectation{"edge:22:/ >a/web\nedge:443:p/p >a/web", states{"Gateway net/edge": "tcp(2) tls(1) web(0)",
				"TCPRoute b/new": "edge()"},
				[]string{"TCPRoute b/new: PathConflict"}}},
		{"not built", []string{edge("{name: udp, port: 53, protocol: UDP}, {name: http, port: 80, protocol: HTTP}"),
			"UDPRoute a/dns: " + onEdge + ", rules: [{" + toWeb + "}]",
			`HTTPRoute a/mesh: parentRefs: [{group: "", kind: Service, name: web}]`},
			expectation{"", states{"UDPRoute a/dns": refused, "HTTPRoute a/mesh": "web(!Accepted=UnsupportedValue)",
				"Gateway net/edge": "Accepted=ListenersNotValid udp(0 !Accepted=UnsupportedProtocol !Programmed=Invalid) http(0)"},
				[]string{"UDPRoute a/dns: UnsupportedValue!", "Gateway net/edge: UnsupportedProtocol!"}}},
		{"a reserved name", []string{"HTTPRoute a/app: " + onEdge + ", hostnames: [wpad.x, x], rules: [{" + toWeb + "}]"},
			expectation{hosts: "edge:80:/x />a/web", problems: []string{"HTTPRoute a/app: HostNotOwned"}}},
		{"a home with two Gateways", []string{
			`Gateway net/external: annotations: {external-dns.alpha.kubernetes.io/target: e.example.com}, gatewayClassName: wherry,
				infrastructure: {annotations: {lbipam.cilium.io/ips: 192.168.1.9},
				parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: e}},
				listeners: [{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, ` + secure + "}]",
			"EnvoyProxy net/e: logging: {}",
			"ClientTrafficPolicy net/all: targetSelectors: [{kind: Gateway}], tls: {minVersion: '1.2'}",
			"BackendTrafficPolicy net/all: targetSelectors: [{kind: Gateway}], compression: [{type: Gzip}]",
			`HTTPRoute net/redirect: parentRefs: [{name: edge}, {name: external, sectionName: http}],
				rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]`,
			`HTTPRoute a/app: annotations: {gatus.home-operations.com/endpoint: x}, parentRefs: [{name: external, namespace: net}],
				hostnames: [a.example.com], rules: [{timeouts: {request: 0s}, ` + toWeb + "}]"},
			expectation{"edge:80:/ />301\nexternal:443:/a.example.com />a/web\nexternal:80:/ />301",
				states{"Gateway net/external": "http(1) https(1)"}, []string{"Gateway net/external: FieldIgnored"}}},
	})
}

func TestFiltersAreTranslated(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply("HTTPRoute a/app: " + allowList + onEdge + `, rules: [{
		matches: [{path: {value: /v1}, headers: [{name: x-a, value: "1"}, {name: X-A, value: "2"}]}],
		timeouts: {request: 1m, backendRequest: 500ms}, retry: {codes: [503], attempts: 2}, sessionPersistence: {sessionName: s},
		backendRefs: [{name: web, port: 80, filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [server]}}]}],
		filters: [
			{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-b, value: b}, {name: content-length, value: "0"}]}},
			{type: URLRewrite, urlRewrite: {hostname: h, path: {type: ReplacePrefixMatch, replacePrefixMatch: ""}}},
			{type: RequestMirror, requestMirror: {backendRef: {name: api, port: 80}, fraction: {numerator: 5}}},
			{type: RequestMirror, requestMirror: {backendRef: {name: web, namespace: b, port: 80}}},
			{type: CORS, cors: {allowOrigins: ["*"]}},
			{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: next, port: 80}, http: {path: /check}}}]}]`)
	r := c.expectGateways(expectation{hosts: "edge:80:/ /v1>a/web",
		problems: []string{"HTTPRoute a/app: FieldIgnored", "HTTPRoute a/app: RefNotPermitted"}})
	want := &routing.Route{
		Source: routing.Source{APIVersion: "gateway.networking.k8s.io/v1", Kind: "HTTPRoute", Namespace: "a", Name: "app",
			UID: "HTTPRoute a/app"},
		Path: "/v1", Match: routing.Prefix, Conditions: &routing.Conditions{Headers: []routing.ValueMatch{{Name: "X-A", Value: "1"}}},
		Allow:        []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		ExternalAuth: &routing.ExternalAuth{Check: &routing.AuthCheck{Backend: "a/next:80", PathPrefix: "/check"}},
		Limits:       &routing.Limits{Request: time.Minute, Attempt: 500 * time.Millisecond, Retries: 2, RetryCodes: []int{503}},
		Filters: &routing.Filters{
			RequestHeaders: &routing.HeaderChanges{Set: []routing.Header{{Name: "X-B", Value: "b"}}},
			Rewrite:        &routing.URLChange{Hostname: "h", Path: new(""), Prefix: true},
			Mirrors:        []routing.Mirror{{Backend: "a/api:80", Numerator: 5, Denominator: 100}},
			CORS:           &routing.CORS{AllowOrigins: []string{"*"}, MaxAge: 5}},
		Backends: []routing.WeightedBackend{{Weight: 1,
			Target:  routing.Target{Backend: "a/web:80", Affinity: &routing.Affinity{Cookie: "s", Path: "/"}},
			Filters: &routing.Filters{ResponseHeaders: &routing.HeaderChanges{Remove: []string{"Server"}}}}},
	}
	key := routing.HostKey(routing.FirstPodPort, "", "")
	if diff := cmp.Diff(want, r.Config.Hosts[key].Routes[0], cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
		t.Error(diff)
	}
	wantAttachments := []gateways.Attachment{{Route: c.find("HTTPRoute a/app"), HostKeys: []string{key},
		Gateway:  api.Key{Resource: gateways.Gateways, Namespace: "net", Name: "edge"},
		Services: []api.Key{{Resource: "services", Namespace: "a", Name: "web"}}}}
	if diff := cmp.Diff(wantAttachments, r.Attachments); diff != "" {
		t.Error(diff)
	}
}

func TestRoutesOwnTheirHosts(t *testing.T) {
	c := newGatewayCluster(t)
	c.certificate("net/tls", "x.home.arpa", "x.org")
	c.settings("{ingress-dns-zone: home.arpa, ingress-gateway: net/edge}")
	edgeText := edge("{name: http, port: 80, protocol: HTTP, " + fromAll + "}, {name: s, port: 443, " + secure + "}")
	route := func(name, gateway, path string) string {
		return "HTTPRoute " + name + ": parentRefs: [{name: " + gateway + ", namespace: net}], hostnames: [x.home.arpa, x.org], " +
			"rules: [{matches: [{path: {value: " + path + "}}], " + toWeb + "}]"
	}
	expect := func(step, names string, ingressServes bool, reasons string) {
		t.Helper()
		r := c.settle()
		var gotNames string
		for name, n := range r.Config.Names {
			gotNames += fmt.Sprint(name, n.Addresses)
		}
		var got []string
		for _, p := range r.Problems {
			got = append(got, p.Object.GetNamespace()+":"+p.Reason)
		}
		serves := r.Config.Hosts["x.home.arpa"] != nil
		if gotReasons := strings.Join(slices.Compact(got), " "); gotNames != names || serves != ingressServes || gotReasons != reasons {
			t.Errorf("%s: names %q, Ingress %v, problems %q; want %q, %v, %q", step, gotNames, serves, gotReasons, names,
				ingressServes, reasons)
		}
	}
	c.apply(edgeText, "Gateway net/second: gatewayClassName: wherry, listeners: [{name: l, port: 80, protocol: HTTP, "+fromAll+"}]",
		route("a/app", "edge", "/"))
	expect("a route", "x.home.arpa[192.0.2.1]", false, "")
	if r := c.compile(); r.Entrances[0].Gateway.Name != "edge" || fmt.Sprint(r.Config.Options.Addresses) != "[192.0.2.1]" ||
		!r.Config.Ports[routing.FirstPodPort+1].Ingresses || r.Config.Ports[routing.FirstPodPort+2].Ingresses {
		t.Errorf("ingress-gateway: addresses %v, ports %v", r.Config.Options.Addresses, r.Config.Ports)
	}
	c.ingress("b/thief", "x.home.arpa/ web")
	expect("another namespace's Ingress", "x.home.arpa[192.0.2.1]", false, "b:HostNotOwned")
	old := c.drop("Gateway net/edge")
	expect("the Gateway is replaced", "", false, "a:NoMatchingParent b:HostNotOwned b:IngressGatewayMissing")
	c.custom[gateways.Gateways] = append(c.custom[gateways.Gateways], old)
	c.remove("b/thief")
	c.apply(route("b/app", "second", "/"))
	expect("another namespace on another Gateway", "x.home.arpa[192.0.2.1]", false, "b:HostShared")
	c.apply(route("b/app", "edge", "/b"))
	expect("another namespace on the listener", "x.home.arpa[192.0.2.1]", false, "a:HostShared b:HostShared")
	c.apply(strings.Replace(route("a/app", "edge", "/"), "parentRefs", "annotations: {wherry.dev/share-hosts-with: b}, parentRefs", 1))
	expect("with consent", "x.home.arpa[192.0.2.1]", false, "")
	c.ingress("a/old", "x.home.arpa/ web")
	expect("the owner's Ingress", "", true, "")
	c.remove("a/old")
	c.drop("HTTPRoute a/app")
	c.apply(route("b/app", "second", "/"))
	expect("the owner has left", "x.home.arpa[192.0.2.2]", false, "")
}

func TestRouteAdvice(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply("Gateway net/theirs: gatewayClassName: theirs", "ListenerSet a/set: parentRef: {name: edge, namespace: net}")
	for resource, list := range c.custom {
		for _, obj := range list {
			c.put(resource, obj)
		}
	}
	const broken = ", rules: [{filters: [{type: JWT}]}]"
	for _, tt := range []struct{ fields, want string }{
		{plainApp[17:], ""},
		{onEdge + broken, `the filter "JWT" is not supported`},
		{"parentRefs: [{kind: ListenerSet, name: set}]" + broken, "answer 500"},
		{"parentRefs: [{name: theirs, namespace: net}, {name: missing}]" + broken, ""},
		{onEdge + ", annotations: {allowlist-source-range: lan}", "the route's requests answer 503"},
		{onEdge + `, rules: [{matches: [{headers: [{type: RegularExpression, name: h, value: "("}]}]}]`, "not a valid regular expression"},
	} {
		c.apply("HTTPRoute a/app: " + tt.fields)
		got := RouteAdvice(gateways.HTTPRoutes, c.find("HTTPRoute a/app"), c.Lookup)
		if len(got) != min(len(tt.want), 1) || !strings.Contains(strings.Join(got, ""), tt.want) {
			t.Errorf("%s: advice %q, want %q", tt.fields, got, tt.want)
		}
	}
}
