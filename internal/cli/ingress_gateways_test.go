package cli

import (
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	gatewayGroup = "/apis/gateway.networking.k8s.io"

	listedGateways = `items:
- kind: Gateway
  metadata: {namespace: net, name: home, uid: home}
  spec:
    gatewayClassName: wherry
    listeners:
    - {name: http, protocol: HTTP, port: 8000, allowedRoutes: {namespaces: {from: All}}}
    - {name: ssh, protocol: TCP, port: 22, allowedRoutes: {namespaces: {from: All}}}
    - name: https
      protocol: HTTPS
      port: 443
      hostname: "*.example.com"
      tls: {certificateRefs: [{name: wildcard}]}
      allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {public: "true"}}}}
- {kind: Gateway, metadata: {namespace: net, name: old, uid: old}, spec: {gatewayClassName: envoy}}`

	listedRoutes = `items:
- kind: HTTPRoute
  metadata: {namespace: shop, name: web, uid: web}
  spec:
    parentRefs: [&https {namespace: net, name: home, sectionName: https}]
    hostnames: [shop.example.com]
    rules:
    - backendRefs: [{name: web, port: 80, weight: 3}, {name: next, port: 80, weight: 1}]
    - {matches: [{path: {type: Exact, value: /a}, headers: [{name: X-Key, value: SECRET}]}], backendRefs: [{name: gone, port: 80}]}
  status:
    parents:
    - parentRef: *https
      controllerName: wherry.dev/gateway
      conditions: [{type: Accepted, status: "True"}, {type: ResolvedRefs, status: "False", message: the Service gone is missing}]
- kind: HTTPRoute
  metadata: {namespace: shop, name: upgrade, uid: upgrade}
  spec:
    parentRefs: [{namespace: net, name: home, sectionName: http}, {name: home}]
    rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]`

	listedTCPRoutes = `items:
- kind: TCPRoute
  metadata: {namespace: shop, name: git, uid: git}
  spec: {parentRefs: [{namespace: net, name: home, sectionName: ssh}], rules: [{backendRefs: [{name: next, port: 80}]}]}`

	listedServices = `items:
- {metadata: {namespace: shop, name: web}, spec: {ports: [{port: 80, protocol: TCP}]}}
- {metadata: {namespace: shop, name: next}, spec: {ports: [{port: 80, protocol: TCP}]}}`

	listedEndpoints = `items:
- metadata: {namespace: shop, labels: {kubernetes.io/service-name: web}}
  ports: [{port: 8080}]
  endpoints: [{addresses: [10.0.0.1]}, {addresses: [10.0.0.2]}, {addresses: [10.0.0.3], conditions: {ready: false}}]`
)

// gatewayObjects returns what an administrator reads. Its TCPRoutes have only an older version.
func gatewayObjects(t *testing.T) map[string]string {
	cert, key := pemPair(t, "*.example.com", 2999)
	service := gateways.ServiceName(&gatewayv1.Gateway{ObjectMeta: metav1.ObjectMeta{Namespace: "net", Name: "home", UID: "home"}})
	return map[string]string{
		gatewayGroup: "versions: [{groupVersion: gateway.networking.k8s.io/v1}, {groupVersion: gateway.networking.k8s.io/v1alpha2}]",

		gatewayGroup + "/v1/gatewayclasses":  "items: [{metadata: {name: wherry}, spec: {controllerName: wherry.dev/gateway}}]",
		gatewayGroup + "/v1/gateways":        listedGateways,
		gatewayGroup + "/v1/httproutes":      listedRoutes,
		gatewayGroup + "/v1alpha2/tcproutes": listedTCPRoutes,

		"/apis/networking.k8s.io/v1/ingresses":      "{}",
		"/apis/networking.k8s.io/v1/ingressclasses": "{}",
		"/apis/discovery.k8s.io/v1/endpointslices":  listedEndpoints,
		"/api/v1/namespaces/shop":                   `metadata: {name: shop, labels: {public: "true"}}`,
		"/api/v1/namespaces/wherry-ingress/secrets": "{}",
		"/api/v1/namespaces/net/secrets/wildcard": "{metadata: {namespace: net, name: wildcard}, " +
			"data: {tls.crt: " + cert + ", tls.key: " + key + "}}",
		"/api/v1/services": listedServices + `
- metadata: {namespace: wherry-ingress, name: ` + service + `}
  spec: {ports: [{port: 22, targetPort: 10300}, {port: 443, targetPort: 10301}, {port: 8000, targetPort: 10302}]}
  status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}`,
	}
}

func TestIngressListShowsRoutes(t *testing.T) {
	const (
		exact = `NAMESPACE|GATEWAY|ADDRESSES|PORTS
net|home|192.0.2.1|22,443,8000

NAMESPACE|ROUTE|GATEWAY|URL|BACKEND|READY|CERTIFICATE
shop|tcproute/git|net/home|tcp://*:22|next:80|0|-
shop|httproute/web|net/home|https://shop.example.com/a (exact) (header X-Key)|-|500, see below|Secret wildcard, until 2999-01-02
shop|httproute/web|net/home|https://shop.example.com/|web:80 75%, next:80 25%|2, 0|Secret wildcard, until 2999-01-02
shop|httproute/upgrade|net/home|http://*:8000/|301 to https|-|-
`
		reported = `NAMESPACE|ROUTE|GATEWAY|URL|BACKEND|READY|CERTIFICATE
shop|httproute/web|net/home|shop.example.com|web:80 75%, next:80 25%|2, 0|?
shop|httproute/web|net/home|shop.example.com/a|gone:80|0|?
`
	)
	exactProblems := []string{"httproute shop/web: ", "httproute shop/upgrade: the Gateway shop/home does not exist"}
	reportedProblems := []string{"httproute shop/web: the Service gone is missing", "httproute shop/upgrade: no controller has accepted"}
	for _, tt := range []struct {
		name, args string
		changes    map[string]string
		tables     string
		problems   []string
	}{
		{"an administrator", "-n shop", nil, exact, exactProblems},
		{"all namespaces", "-A", nil, exact, append([]string{"gateway net/old: no traffic is routed: its GatewayClass"}, exactProblems...)},
		{
			"without Secrets", "-n shop", map[string]string{"/api/v1/namespaces/net/secrets/wildcard": forbidden},
			strings.ReplaceAll(exact, "until 2999-01-02", "not readable"), exactProblems,
		},
		{
			"without Namespaces", "-n shop",
			map[string]string{"/api/v1/namespaces/shop": forbidden, gatewayGroup + "/v1alpha2/tcproutes": "{}"},
			reported, reportedProblems,
		},
		{"one namespace", "-n shop", map[string]string{
			gatewayGroup + "/v1/gateways":                   forbidden,
			gatewayGroup + "/v1/httproutes":                 forbidden,
			gatewayGroup + "/v1alpha2/tcproutes":            forbidden,
			gatewayGroup + "/v1/namespaces/shop/httproutes": listedRoutes,
		}, reported, reportedProblems},
	} {
		t.Run(tt.name, func(t *testing.T) {
			objects := gatewayObjects(t)
			maps.Copy(objects, tt.changes)
			out, errOut, err := execute("", strings.Fields("ingress list "+tt.args+" "+fixedAPI(t, http.StatusNotFound, objects))...)
			if err != nil || strings.Contains(errOut, "by their statuses") != (tt.tables == reported) {
				t.Errorf("%v, %q", err, errOut)
			}
			tables, problems, _ := strings.Cut(out, "\nProblems:\n")
			if diff := cmp.Diff(tt.tables, regexp.MustCompile("   +").ReplaceAllString(tables, "|")); diff != "" {
				t.Errorf("the tables (-want +got):\n%s", diff)
			}
			for _, want := range tt.problems {
				if !strings.Contains(problems, want) || strings.Count(problems, "\n") != len(tt.problems) {
					t.Errorf("want %d problems, among them %q:\n%s", len(tt.problems), want, problems)
				}
			}
		})
	}
}

func TestIngressListShowsHowARouteFails(t *testing.T) {
	table := routeTable{Config: routing.Config{Backends: map[string]*routing.Backend{"shop/web:80": {}}}}
	missing := []routing.WeightedBackend{{Weight: 1, Invalid: "missing"}}
	unverifiable := []routing.WeightedBackend{{Weight: 1, Target: routing.Target{Backend: "shop/web:80"}, Verify: true}}
	for _, tt := range []struct {
		route routing.Route
		want  string
	}{
		{routing.Route{Source: routing.Source{Kind: "TCPRoute"}, Backends: missing}, "closed, see below"},
		{routing.Route{Source: routing.Source{Kind: "TLSRoute"}, Unavailable: "protected"}, "closed, see below"},
		{routing.Route{Source: routing.Source{Kind: "GRPCRoute"}, Unavailable: "protected"}, "503, see below"},
		{routing.Route{Source: routing.Source{Kind: "HTTPRoute"}, Backends: unverifiable}, "500, see below"},
	} {
		if _, ready := table.shares(&tt.route); ready != tt.want {
			t.Errorf("a %s is listed as %q, want %q", tt.route.Source.Kind, ready, tt.want)
		}
	}
}
