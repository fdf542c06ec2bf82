package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// printedRoutes returns the output for a response in protobuf's text format, with | between the columns.
func printedRoutes(t *testing.T, text string) string {
	t.Helper()
	list := &wherryv1.ListRoutesResponse{}
	if err := prototext.Unmarshal([]byte(text), list); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := printRoutes(&out, list); err != nil {
		t.Fatal(err)
	}
	return regexp.MustCompile("   +").ReplaceAllString(out.String(), "|")
}

func TestIngressListTables(t *testing.T) {
	got := printedRoutes(t, `
		routes {source {kind: "HTTPRoute" namespace: "shop" name: "web"} gateway {namespace: "net" name: "home"}
			protocol: ROUTE_PROTOCOL_HTTPS host: "shop.example.com" port: 443 path: "/"
			backends {service {namespace: "shop" name: "web"} port: 80 weight: 3 ready_endpoint_count: 0}
			backends {service {namespace: "shared" name: "api"} port: 80 weight: 1}
			certificate {source: CERTIFICATE_SOURCE_SECRET secret {name: "wildcard"} expire_time {seconds: 32472230400}}}
		routes {source {kind: "Ingress" namespace: "shop" name: "a"} protocol: ROUTE_PROTOCOL_HTTP port: 80 path_match: PATH_MATCH_DEFAULT
			backends {service {namespace: "shop" name: "web"} port: 80 weight: 1 ready_endpoint_count: 2}
			canary {source {namespace: "shop"} total_weight: 100 header: "beta"
				backend {service {namespace: "shop" name: "next"} port: 80 weight: 20 ready_endpoint_count: 1}}}
		gateways {source {namespace: "net" name: "home"} addresses: "192.0.2.1" ports: [22, 443]}
		gateways {source {namespace: "net" name: "new"}}
		problems {object {kind: "Ingress" namespace: "shop" name: "c"} message: "one\nline"}
		problems {object {kind: "GatewayClass" name: "other"} message: "two"}`)
	want := `NAMESPACE|INGRESS|URL|BACKEND|READY|CANARY|CERTIFICATE
shop|a|http://* (default)|web:80|2|20%, header beta to next:80 (1 ready)|-

NAMESPACE|GATEWAY|ADDRESSES|PORTS
net|home|192.0.2.1|22,443
net|new|none; see ` + "`wherry why gateway/new -n net`" + `|-

NAMESPACE|ROUTE|GATEWAY|URL|BACKEND|READY|CERTIFICATE
shop|httproute/web|net/home|https://shop.example.com/|web:80 75%, shared/api:80 25%|0, ?|Secret wildcard, until 2999-01-02

Problems:
  shop/c: one line
  gatewayclass other: two
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the output (-want +got):\n%s", diff)
	}
}

func TestIngressListCells(t *testing.T) {
	const (
		http  = `source {kind: "HTTPRoute"} protocol: ROUTE_PROTOCOL_HTTP port: 8000 `
		https = `source {kind: "Ingress"} protocol: ROUTE_PROTOCOL_HTTPS port: 443 `
	)
	for _, tt := range []struct{ route, want string }{
		{http + `path: "/a" path_match: PATH_MATCH_EXACT`, "http://*:8000/a (exact)|-|500|-"},
		{http + `method: "GET" headers: "X-Key" query_parameters: "q"`, " (GET, header X-Key, query q)|"},
		{http + `path: "/\\d\n" path_match: PATH_MATCH_REGULAR_EXPRESSION`, `/\d\n (regexp)`},
		{http + `redirect {status_code: 301 scheme: "https"}`, "|301 to https|-|"},
		{http + `backends {invalid: true weight: 1}`, "|-|500, see below|"},
		{http + `fault: ROUTE_FAULT_INVALID`, "|500, see below|"},
		{http + `fault: ROUTE_FAULT_LISTENER_DOWN`, "|its listener is down|"},
		{`source {kind: "TCPRoute"} protocol: ROUTE_PROTOCOL_TCP port: 22 backends {invalid: true}`, "|tcp://*:22|-|closed, see below|-"},
		{`source {kind: "TLSRoute"} protocol: ROUTE_PROTOCOL_TLS port: 443 fault: ROUTE_FAULT_UNAVAILABLE`, "tls://*:443|-|closed"},
		{`source {kind: "HTTPRoute"} host: "hidden.example" path: "/"`, "|?|hidden.example/|-|500|?"},
		{https + `backends {service {name: "web"} named_port: "http"} fault: ROUTE_FAULT_UNAVAILABLE`, "|web:http|503, see below|"},
		{https + `redirect {status_code: 301 uri: "https://example.org"}`, "|301 to https://example.org|-|"},
		{https + `certificate {source: CERTIFICATE_SOURCE_SECRET secret {name: "a"} expire_time {}}`, "|Secret a, EXPIRED 1970-01-01\n"},
		{https + `certificate {source: CERTIFICATE_SOURCE_SECRET}`, "|Secret, not readable\n"},
		{https + `certificate {source: CERTIFICATE_SOURCE_ACME}`, "|ACME\n"},
		{https + `certificate {source: CERTIFICATE_SOURCE_ACME pending: true}`, "|ACME, not issued yet\n"},
		{https + `certificate {source: CERTIFICATE_SOURCE_INGRESS_CA}`, "|ingress CA\n"},
		{https + `certificate {source: CERTIFICATE_SOURCE_SELF_SIGNED}`, "|self-signed\n"},
	} {
		if got := printedRoutes(t, "routes {"+tt.route+"}"); !strings.Contains(got, tt.want) {
			t.Errorf("%s is printed as\n%swant %q", tt.route, got, tt.want)
		}
	}
}
