package ingresses

import (
	"slices"
	"strings"
	"testing"
)

func TestRoutesFailClosed(t *testing.T) {
	runGatewayCases(t, []gatewayCase{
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
	})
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
