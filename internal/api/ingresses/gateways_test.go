package ingresses

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/gateways"
	"github.com/wherry-project/wherry/internal/api/routing"
)

type states = map[string]string

const (
	appRoute  = "HTTPRoute a/app: " + onEdge + ", hostnames: [x], "
	plainApp  = appRoute + "rules: [{" + toWeb + "}]"
	allowList = "annotations: {allowlist-source-range: 10.0.0.0/8}, "
	secure    = "protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}, " + fromAll
	grant     = "from: [{group: gateway.networking.k8s.io, "
	refused   = "edge(!Accepted=UnsupportedValue)"
)

func TestGatewayRoutes(t *testing.T) {
	for _, tt := range []struct {
		name    string
		objects []string
		want    expectation
	}{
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
		{"gRPC", []string{"GRPCRoute a/app: " + onEdge + `, rules: [{matches: [{}, {method: {method: Get}}, {method: {service: s}},
			{method: {service: p.S, method: Get}}, {method: {type: RegularExpression, service: "^p.*$"}}], ` + toWeb + "}]"},
			expectation{hosts: "edge:80:/ =/p.S/Get>a/web:GRPC ~/(?:p.*)/(?:[^/]+)>a/web:GRPC /s>a/web:GRPC ~/[^/]+/Get>a/web:GRPC " +
				"/>a/web:GRPC"}},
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

		{"ExtensionRef", []string{appRoute + `rules: [{` + toWeb + `}, {matches: [{path: {value: /admin}}], ` + toWeb + `,
			filters: [{type: ExtensionRef, extensionRef: {group: traefik.io, kind: Middleware, name: auth}}]}]`},
			expectation{"edge:80:/x /admin>500 />a/web", states{"HTTPRoute a/app": "edge(!ResolvedRefs=InvalidKind)"},
				[]string{"HTTPRoute a/app: InvalidKind!"}}},
		{"an unknown filter", []string{appRoute + "rules: [{" + toWeb + "}, {matches: [{path: {value: /admin}}], filters: [{type: JWT}]}]"},
			expectation{"edge:80:/x /admin>500 />a/web", states{"HTTPRoute a/app": "edge(PartiallyInvalid=UnsupportedValue)"},
				[]string{"HTTPRoute a/app: UnsupportedValue!"}}},
		{"an unknown field", []string{appRoute + "rules: [{authorization: {}, " + toWeb + "}]"},
			expectation{"edge:80:/x />500", states{"HTTPRoute a/app": refused}, []string{"HTTPRoute a/app: UnsupportedValue!"}}},
		{"an invalid expression is dropped", []string{appRoute +
			`rules: [{matches: [{}, {path: {type: RegularExpression, value: "/a("}}], ` +
			toWeb + "}]"}, expectation{"edge:80:/x />a/web", states{"HTTPRoute a/app": "edge(PartiallyInvalid=UnsupportedValue)"},
			[]string{"HTTPRoute a/app: UnsupportedValue!"}}},
		{"a protected invalid expression does not fall through", []string{plainApp, "HTTPRoute a/admin: " + allowList + onEdge +
			`, hostnames: [x], rules: [{matches: [{path: {type: RegularExpression, value: "^/admin(?!x)"}}], ` + toWeb + "}]"},
			expectation{"edge:80:/x ~/admin(?s:.*)>503 />a/web", states{"HTTPRoute a/admin": refused},
				[]string{"HTTPRoute a/admin: UnsupportedValue!"}}},
		{"an invalid annotation", []string{"HTTPRoute a/app: annotations: {allowlist-source-range: lan}, " + plainApp[17:]},
			expectation{"edge:80:/x />503", states{"HTTPRoute a/app": refused}, []string{"HTTPRoute a/app: InvalidAnnotation!"}}},
		{"an annotation that might protect", []string{"HTTPRoute a/app: annotations: {konghq.com/plugins: auth}, " + plainApp[17:]},
			expectation{hosts: "edge:80:/x />503", problems: []string{"HTTPRoute a/app: UnsupportedAnnotation!"}}},
		{"an annotation for Ingresses", []string{`HTTPRoute a/app: annotations: {canary: "true", rewrite-target: /}, ` + plainApp[17:]},
			expectation{hosts: "edge:80:/x />a/web",
				problems: []string{"HTTPRoute a/app: UnsupportedAnnotation", "HTTPRoute a/app: UnsupportedAnnotation"}}},
		{"a missing password file", []string{"HTTPRoute a/app: annotations: {auth-type: basic, auth-secret: gone}, " + plainApp[17:]},
			expectation{"edge:80:/x />503", states{"HTTPRoute a/app": refused}, []string{"HTTPRoute a/app: InvalidAuthSecret!"}}},
		{"a login on a stream", []string{edge("{name: tcp, port: 22, protocol: TCP, " + fromAll + "}"),
			`TCPRoute a/ssh: annotations: {auth-url: "http://auth"}, ` + onEdge + ", rules: [{" + toWeb + "}]"},
			expectation{hosts: "edge:22:/ >503", problems: []string{"TCPRoute a/ssh: UnsupportedAnnotation!"}}},
		{"the client chooses the server", []string{`HTTPRoute a/app: annotations: {auth-url: "http://$host/auth"}, ` + onEdge +
			`, hostnames: [x, "*.x"], rules: [{` + toWeb + "}]"},
			expectation{hosts: "edge:80:/*.x />503\nedge:80:/x />a/web", problems: []string{"HTTPRoute a/app: InvalidAnnotation!"}}},
		{"a missing authentication server", []string{appRoute + `rules: [{` + toWeb + `,
			filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: gone, port: 80}}}]}]`},
			expectation{hosts: "edge:80:/x />500", problems: []string{"HTTPRoute a/app: BackendNotFound!"}}},
		{"a protecting annotation on the Gateway", []string{plainApp,
			edge("{name: http, port: 80, protocol: HTTP, "+fromAll+"}", strings.TrimSuffix(allowList, ", "))},
			expectation{hosts: "edge:80:/x />503", problems: []string{"HTTPRoute a/app: UnsupportedPolicy!"}}},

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

		{"a home with two Gateways", []string{
			`Gateway net/external: annotations: {external-dns.alpha.kubernetes.io/target: e.example.com}, gatewayClassName: wherry,
				infrastructure: {annotations: {lbipam.cilium.io/ips: 192.168.1.9},
				parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: e}},
				listeners: [{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, ` + secure + "}]",
			"ClientTrafficPolicy net/all: targetSelectors: [{kind: Gateway}], tls: {minVersion: '1.2'}",
			"BackendTrafficPolicy net/all: targetSelectors: [{kind: Gateway}], compression: [{type: Gzip}]",
			`HTTPRoute net/redirect: parentRefs: [{name: edge}, {name: external, sectionName: http}],
				rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]`,
			`HTTPRoute a/app: annotations: {gatus.home-operations.com/endpoint: x}, parentRefs: [{name: external, namespace: net}],
				hostnames: [a.example.com], rules: [{timeouts: {request: 0s}, ` + toWeb + "}]"},
			expectation{"edge:80:/ />301\nexternal:443:/a.example.com />a/web\nexternal:80:/ />301",
				states{"Gateway net/external": "http(1) https(1)"}, []string{"Gateway net/external: FieldIgnored"}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(tt.objects...)
			c.expectGateways(tt.want)
		})
	}
}

func TestPoliciesOfOtherImplementationsFailClosed(t *testing.T) {
	const oidc = ", oidc: {}"
	for _, tt := range []struct{ policy, closed string }{
		{"SecurityPolicy a/p: targetRef: {kind: HTTPRoute, name: app}" + oidc, "80 81"},
		{"SecurityPolicy a/p: targetRefs: [{kind: HTTPRoute, name: app, sectionName: rule}]" + oidc, "80 81"},
		{"SecurityPolicy a/p: targetSelectors: [{kind: HTTPRoute, matchLabels: {login: sso}}]" + oidc, "80 81"},
		{"SecurityPolicy a/p: targetSelectors: [{kind: HTTPRoute, matchLabels: {login: other}}]" + oidc, ""},
		{"SecurityPolicy a/p: targetRefs: [{kind: HTTPRoute, name: other}]" + oidc, ""},
		{"SecurityPolicy a/p: targetRefs: [{kind: HTTPRoute, name: app}], cors: {}", ""},
		{"SecurityPolicy a/p: targetRefs: unreadable" + oidc, "80 81"},
		{"SecurityPolicy b/p: targetRefs: [{kind: HTTPRoute, name: app, namespace: a}, " +
			"{kind: Gateway, name: edge, namespace: net}]" + oidc, ""},
		{"SecurityPolicy net/p: targetRefs: [{kind: Gateway, name: edge}]" + oidc, "80 81"},
		{"SecurityPolicy net/p: targetRefs: [{kind: Gateway, name: edge, sectionName: b}]" + oidc, "81"},
		{"SecurityPolicy net/p: targetSelectors: [{kind: HTTPRoute}]" + oidc, ""},
		{"SecurityPolicy net/p: targetSelectors: [{kind: HTTPRoute, namespaces: {from: All}}]" + oidc, "80 81"},
		{"ClientTrafficPolicy net/p: targetSelectors: [{kind: Gateway}], tls: {clientValidation: {}}", "80 81"},
		{"AuthorizationPolicy net/p: selector: {matchLabels: {gateway.networking.k8s.io/gateway-name: edge}}", "80 81"},
		{"AuthorizationPolicy net/p: selector: {matchLabels: {app: database}}", ""},
		{"AuthorizationPolicy istio-system/p: action: DENY", "80 81"},
		{"AuthorizationPolicy b/p: targetRefs: [{kind: GatewayClass, name: wherry}]", ""},
		{"RequestAuthentication net/p: targetRef: {kind: Gateway, name: edge}", "80 81"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge("{name: a, port: 80, protocol: HTTP, "+fromAll+"}, {name: b, port: 81, protocol: HTTP, "+fromAll+"}"),
			"HTTPRoute a/app: labels: {login: sso}, "+plainApp[17:], tt.policy)
		r := c.settle()
		var closed []string
		for line := range strings.Lines(listenerSummary(r.Config)) {
			if strings.Contains(line, "503") {
				closed = append(closed, line[5:7])
			}
		}
		explained := slices.ContainsFunc(r.Problems, func(p Problem) bool { return p.Outage && strings.Contains(p.Message, replacePolicy) })
		if got := strings.Join(closed, " "); got != tt.closed || explained != (got != "") {
			t.Errorf("%s: closes the ports %q, want %q; problems: %v", tt.policy, got, tt.closed, r.Problems)
		}
	}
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

func TestGatewayAddresses(t *testing.T) {
	const listener = "{name: l, port: 80, protocol: HTTP, " + fromAll + "}"
	const ranges = "infrastructure: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: "
	for _, tt := range []struct{ fields, want, conditions string }{
		{"addresses: [{type: IPAddress}]", "[] []", ""},
		{"addresses: [{value: 10.0.0.1}, {value: 'fd00::1'}], annotations: {lbipam.cilium.io/ips: 10.0.0.2}", "[10.0.0.1 fd00::1] []",
			"!Programmed=AddressNotAssigned"},
		{"annotations: {lbipam.cilium.io/ips: 10.0.0.2}, infrastructure: {annotations: {metallb.io/loadBalancerIPs: 10.0.0.3}}",
			"[10.0.0.3] []", ""},
		{ranges + "'10.1.1.1/8, fd00::/8'}}", "[] [10.0.0.0/8 fd00::/8]", ""},
		{ranges + "lan}}", "", "!Accepted=Invalid !Programmed=Invalid"},
		{ranges + "''}}", "", "!Accepted=Invalid !Programmed=Invalid"},
		{"addresses: [{type: Hostname, value: x}]", "", "!Accepted=UnsupportedAddress !Programmed=Invalid"},
		{"annotations: {lbipam.cilium.io/ips: '${IP}'}", "", "!Accepted=UnsupportedAddress !Programmed=Invalid"},
		{"addresses: [{value: 10.0.0.1}, {value: 10.0.0.2}]", "", "!Programmed=AddressNotUsable"},
		{"infrastructure: {parametersRef: {group: gateway.envoyproxy.io, kind: EnvoyProxy, name: lan}}", "",
			"!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: x, kind: Unknown, name: x}}", "", "!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: lan}}", "", "!Accepted=InvalidParameters !Programmed=Invalid"},
		{"infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: gone}}", "[] []", ""},
		{"frontendValidation: {}", "", "!Accepted=Invalid !Programmed=Invalid"},
	} {
		c := newGatewayCluster(t)
		c.apply(edge(listener, tt.fields), plainApp,
			"EnvoyProxy net/lan: provider: {kubernetes: {envoyService: {loadBalancerSourceRanges: [10.0.0.0/8]}}}")
		c.put("configmaps", &corev1.ConfigMap{ObjectMeta: c.meta("net/lan"),
			Data: states{"service": "spec: {loadBalancerSourceRanges: []}"}})
		got := ""
		for _, g := range c.settle().Gateways {
			got = fmt.Sprint(g.Addresses, g.SourceRanges)
		}
		conditions, _, _ := strings.Cut(c.conditions("Gateway net/edge"), "l(")
		if got != tt.want || strings.TrimSpace(conditions) != tt.conditions {
			t.Errorf("%s: got %q with %q, want %q with %q", tt.fields, got, conditions, tt.want, tt.conditions)
		}
		if tt.want != "" {
			continue
		}
		c.apply(edge(listener))
		c.settle()
		c.apply(edge(listener, tt.fields))
		if r := c.settle(); len(r.Gateways) != 1 || !slices.Equal(r.Gateways[0].Ports, []int32{80}) || len(r.Config.Ports) > 0 {
			t.Errorf("%s: the edited Gateway must keep its Service and serve nothing: %+v, %v", tt.fields, r.Gateways, r.Config.Ports)
		}
	}
}

func TestGatewayWaitsForItsService(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp, "Gateway net/second: gatewayClassName: wherry, listeners: [{name: l, port: 80, protocol: HTTP}]")
	expect := func(step string, ports int, reason string) {
		t.Helper()
		r := c.compile()
		for _, s := range r.Statuses() {
			c.setStatus(s.Object, s.Value)
		}
		if got := c.conditions("Gateway net/edge"); len(r.Config.Ports) != ports || !strings.HasPrefix(got, "!Programmed="+reason) {
			t.Errorf("%s: %d ports and %q, want %d and %s", step, len(r.Config.Ports), got, ports, reason)
		}
	}
	expect("no Service", 0, "AddressNotAssigned")
	list := c.settle().Gateways
	svc := c.gatewayService(list[0])
	c.put("daemonsets.apps", &appsv1.DaemonSet{ObjectMeta: c.meta(routing.Namespace + "/" + routing.Name)})
	expect("no ingressd", 2, "Pending")
	svc.Spec.Ports[0].TargetPort.IntVal = routing.HTTPPort
	expect("the port of the Ingresses", 1, "Pending")
	svc.Spec.Ports[0].TargetPort = c.gatewayService(list[1]).Spec.Ports[0].TargetPort
	expect("one pod port twice", 0, "NoResources")
	svc.Spec.Ports[0].TargetPort.IntVal = routing.LastPodPort
	svc.Status = corev1.ServiceStatus{Conditions: []metav1.Condition{{Type: gateways.AddressCondition, Status: metav1.ConditionFalse,
		Reason: "AddressNotUsable"}}}
	expect("a taken address", 2, "AddressNotUsable")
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

func TestTLSOfClientsAndBackends(t *testing.T) {
	c := newGatewayCluster(t)
	c.certificate("net/tls", "x")
	ca := c.certificate("a/ca", "ca").Data
	for _, name := range []string{"a/ca", "net/ca"} {
		c.put("configmaps", &corev1.ConfigMap{ObjectMeta: c.meta(name), Data: states{"ca.crt": string(ca["tls.crt"]) +
			string(ca["tls.key"])}})
	}
	const refs = `caCertificateRefs: [{group: "", kind: ConfigMap, name: `
	policy := func(name, target, ca string) string {
		return "BackendTLSPolicy a/" + name + `: targetRefs: [{group: "", kind: Service, ` + target + "}], validation: {hostname: " + name +
			", " + refs + ca + "}]}"
	}
	c.apply(edge("{name: s, port: 443, "+secure+"}, {name: open, port: 8443, "+secure+"}",
		`tls: {backend: {clientCertificateRef: {name: tls}},
			frontend: {default: {validation: {`+refs+"ca}]}}, perPort: [{port: 8443, tls: {}}]}}"),
		appRoute+"rules: [{backendRefs: [{name: web, port: 80}, {name: api, port: 80}, {name: next, port: 80}]}]",
		policy("all", "name: web", "ca"), policy("port", "name: web, sectionName: http", "ca"), policy("late", "name: web", "ca"),
		policy("broken", "name: api", "gone"), policy("unused", "name: other", "gone"))
	r := c.expectGateways(expectation{"edge:443:/x />a/web:HTTPS+a/api:HTTPS+a/next\nedge:8443:/x />a/web:HTTPS+a/api:HTTPS+a/next",
		states{"BackendTLSPolicy a/all": "edge()", "BackendTLSPolicy a/port": "edge()", "BackendTLSPolicy a/unused": "",
			"BackendTLSPolicy a/late":   "edge(!Accepted=Conflicted)",
			"BackendTLSPolicy a/broken": "edge(!Accepted=NoValidCACertificate !ResolvedRefs=InvalidCACertificateRef)"},
		[]string{"BackendTLSPolicy a/broken: InvalidCACertificateRef!", "BackendTLSPolicy a/late: Conflicted"}})
	cfg := r.Config
	if diff := cmp.Diff(&routing.BackendTLS{ServerName: "port", CAs: string(ca["tls.crt"])}, cfg.Backends["a/web:80"].TLS); diff != "" {
		t.Error(diff)
	}
	port, open := cfg.Ports[routing.FirstPodPort], cfg.Ports[routing.FirstPodPort+1]
	if *port.ClientValidation != (routing.ClientValidation{CAs: string(ca["tls.crt"])}) || open.ClientValidation != nil ||
		cfg.KeyPairs[port.BackendKeyPair] == nil || cfg.Backends["a/api:80"].TLS != nil {
		t.Errorf("ports %+v and %+v, backend %+v", port, open, cfg.Backends["a/api:80"])
	}
	c.drop("HTTPRoute a/app")
	c.expectGateways(expectation{conditions: states{"BackendTLSPolicy a/all": ""}})
}

func TestStatusesOfOtherControllersStay(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp)
	c.settle()
	status := c.find("HTTPRoute a/app").Content["status"].(map[string]any)
	own := status["parents"].([]any)[0].(map[string]any)
	own["conditions"].([]any)[0].(map[string]any)["lastTransitionTime"] = "2020-01-01T00:00:00Z"
	status["parents"] = []any{own, fromYAML[any](t, "{parentRef: {name: theirs}, controllerName: example.com/x, conditions: []}")}
	c.setStatus(c.find("HTTPRoute a/app"), status)
	if list := c.compile().Statuses(); len(list) > 0 {
		t.Errorf("another controller's entry causes a write: %+v", list)
	}
	c.apply(plainApp)
	c.settle()
	parents := convert[gatewayv1.RouteStatus](t, c.find("HTTPRoute a/app").Content["status"]).Parents
	if len(parents) != 2 || parents[1].Conditions[0].LastTransitionTime.Year() != 2020 {
		t.Errorf("a new generation changes the time or the other entry: %+v", parents)
	}
	c.apply("Gateway net/edge: gatewayClassName: theirs, listeners: [{name: http, port: 80, protocol: HTTP}]")
	if r := c.expectGateways(expectation{conditions: states{"HTTPRoute a/app": "theirs()"}}); len(r.Gateways)+len(r.Config.Ports) > 0 {
		t.Errorf("another controller's Gateway is served: %+v", r.Gateways)
	}
}

// TestMissingClass checks that no port closes between the deletion of the class wherry and its creation by the controller.
func TestMissingClass(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(plainApp)
	before := c.settle().Config
	c.drop("GatewayClass /wherry")
	if r := c.compile(); !routing.Diff(before, r.Config).Empty() || len(r.Gateways) != 1 || len(r.Statuses()) > 0 {
		t.Errorf("without the class: %d Gateways, changes %+v, statuses %+v", len(r.Gateways), routing.Diff(before, r.Config), r.Statuses())
	}
	c.apply("GatewayClass /wherry: controllerName: example.com/other")
	if r := c.compile(); len(r.Gateways)+len(r.Config.Ports) > 0 {
		t.Errorf("the Gateway of another controller's class wherry is served: %+v", r.Gateways)
	}
}

func TestClassStatus(t *testing.T) {
	c := newGatewayCluster(t)
	define := func(version, channel string) (features []string) {
		crd := &api.Dynamic{ObjectMeta: c.meta("/" + gateways.Classes)}
		crd.Annotations = states{gatewayv1.GroupName + "/bundle-version": version, gatewayv1.GroupName + "/channel": channel}
		c.put("customresourcedefinitions.apiextensions.k8s.io", crd)
		c.settle()
		for _, f := range convert[gatewayv1.GatewayClassStatus](t, c.find("GatewayClass /wherry").Content["status"]).SupportedFeatures {
			features = append(features, string(f.Name))
		}
		return features
	}
	if got := define("v1.2.1", "standard"); slices.Contains(got, "HTTPRouteRetry") || c.conditions("GatewayClass /wherry") != "" {
		t.Errorf("older standard definitions: %q with %q", c.conditions("GatewayClass /wherry"), got)
	}
	got := define("v1.7.0", "experimental")
	if !slices.Contains(got, "HTTPRouteRetry") || !slices.IsSorted(got) ||
		c.conditions("GatewayClass /wherry") != "!SupportedVersion=UnsupportedVersion" {
		t.Errorf("newer experimental definitions: %q with %q", c.conditions("GatewayClass /wherry"), got)
	}
	c.apply(plainApp)
	c.settle()
	c.settings("{ingress: 'false'}")
	c.expectGateways(expectation{conditions: states{"HTTPRoute a/app": "", "Gateway net/edge": "!Accepted=Pending !Programmed=Invalid"}})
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
	if r := c.compile(); r.IngressGateway.Name != "edge" || fmt.Sprint(r.Config.Options.Addresses) != "[192.0.2.1]" ||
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
	b := &build{Compiler: &c.compiler, objects: c, limit: maxSize, sizes: map[string]int{"a": maxSize}}
	b.config.KeyPairs = map[string]*routing.KeyPair{}
	b.model = c.compiler.resolver.Resolve(c, gateways.Environment{Enabled: true, KeyPairFault: func(api.Key) string { return "" }})
	b.addGateways(nil)
	port := b.config.Ports[routing.FirstPodPort]
	if port.ClientValidation.CAs == "" || port.Listeners[0].Unavailable == "" || port.Listeners[1].Unavailable != "" {
		t.Errorf("validation %+v, listeners %+v and %+v", port.ClientValidation, port.Listeners[0], port.Listeners[1])
	}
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
