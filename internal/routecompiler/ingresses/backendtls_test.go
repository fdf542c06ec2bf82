package ingresses

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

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
		policy("broken", "name: api", "gone"), policy("unused", "name: other", "gone"), grantForPolicies("a", "tls"))
	r := c.expectGateways(expectation{"edge:443:/x />a/web:HTTPS+a/api:HTTPS+a/next\nedge:8443:/x />a/web:HTTPS+a/api:HTTPS+a/next",
		states{"BackendTLSPolicy a/all": "edge()", "BackendTLSPolicy a/port": "edge()", "BackendTLSPolicy a/unused": "",
			"BackendTLSPolicy a/late":   "edge(!Accepted=Conflicted)",
			"BackendTLSPolicy a/broken": "edge(!Accepted=NoValidCACertificate !ResolvedRefs=InvalidCACertificateRef)"},
		[]string{"HTTPRoute a/app: UnprotectedListener",
			"BackendTLSPolicy a/broken: InvalidCACertificateRef!", "BackendTLSPolicy a/late: Conflicted"}})
	cfg := r.Config
	want := &routing.BackendTLS{ServerName: "port", CAs: string(ca["tls.crt"]), ClientKeyPairs: []string{"net/tls"}}
	if diff := cmp.Diff(want, cfg.Backends["a/web:80"].TLS); diff != "" {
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

func TestPolicyForTheGroupCoreIsApplied(t *testing.T) {
	c := newGatewayCluster(t)
	c.apply(edge("{name: l, port: 443, protocol: HTTP, "+fromAll+"}"), "HTTPRoute a/app: "+onEdge+", rules: [{"+toWeb+"}]",
		`BackendTLSPolicy a/web: targetRefs: [{group: core, kind: Service, name: web}], validation: {hostname: web}`)
	r := c.settle()
	if got := outcomeOf(r.Config.Hosts[r.Attachments[0].HostKeys[0]].Routes[0]); got != "a/web:HTTPS" {
		t.Errorf("the backend is %s, want a/web:HTTPS", got)
	}
}

// grantForPolicies returns a ReferenceGrant that lets the BackendTLSPolicies of a namespace use a Secret of the namespace net.
func grantForPolicies(namespace, secret string) string {
	return "ReferenceGrant net/client: from: [{group: gateway.networking.k8s.io, kind: BackendTLSPolicy, namespace: " + namespace +
		`}], to: [{group: "", kind: Secret, name: ` + secret + "}]"
}

// A tenant's pod could relay a connection with the Gateway's client certificate to a backend that trusts this certificate.
func TestClientCertificateNeedsAGrant(t *testing.T) {
	for _, tt := range []struct {
		name, namespace, grant string
		want                   []string
	}{
		{"the Gateway's namespace", "net", "", []string{"net/tls"}},
		{"another namespace", "a", "", nil},
		{"with a grant", "a", grantForPolicies("a", "tls"), []string{"net/tls"}},
		{"a grant for another namespace", "a", grantForPolicies("b", "tls"), nil},
		{"a grant for another Secret", "a", grantForPolicies("a", "other"), nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.certificate("net/tls", "x")
			c.service(tt.namespace+"/mutual", "ports: [{port: 443}]")
			c.apply(edge("{name: l, port: 80, protocol: HTTP, "+fromAll+"}", "tls: {backend: {clientCertificateRef: {name: tls}}}"),
				"HTTPRoute "+tt.namespace+"/app: "+onEdge+", rules: [{backendRefs: [{name: mutual, port: 443}]}]",
				"BackendTLSPolicy "+tt.namespace+`/mutual: targetRefs: [{group: "", kind: Service, name: mutual}],
					validation: {hostname: mutual, wellKnownCACertificates: System}`)
			if tt.grant != "" {
				c.apply(tt.grant)
			}
			r := c.settle()
			if diff := cmp.Diff(tt.want, r.Config.Backends[tt.namespace+"/mutual:443"].TLS.ClientKeyPairs); diff != "" {
				t.Errorf("the backend's client certificates (-want +got):\n%s", diff)
			}
			namesRemedy := func(p Problem) bool { return strings.Contains(p.Message, "from the kind BackendTLSPolicy in a") }
			if got := slices.ContainsFunc(r.Problems, namesRemedy); got != (tt.want == nil) {
				t.Errorf("the problems are %+v, want one that asks for a grant only if the certificate is withheld", r.Problems)
			}
		})
	}
}

// TestBackendTLSPolicyByListener checks that a policy's status and problems name a Gateway only if ingressd applies the policy.
func TestBackendTLSPolicyByListener(t *testing.T) {
	const terminate = "tls: {certificateRefs: [{name: tls}]}, "
	for _, tt := range []struct {
		name, listener, kind, backend string
		applied                       bool
	}{
		{"HTTP", "protocol: HTTP, ", "HTTPRoute", "a/web:HTTPS", true},
		{"gRPC", "protocol: HTTP, ", "GRPCRoute", "a/web:GRPCS", true},
		{"terminated TLS", "protocol: TLS, " + terminate, "TLSRoute", "a/web:HTTPS", true},
		{"passthrough", "protocol: TLS, tls: {mode: Passthrough}, ", "TLSRoute", "a/web", false},
		{"TCP", "protocol: TCP, ", "TCPRoute", "a/web", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newGatewayCluster(t)
			c.apply(edge("{name: l, port: 443, "+tt.listener+fromAll+"}"), tt.kind+" a/app: "+onEdge+", rules: [{"+toWeb+"}]",
				`BackendTLSPolicy a/web: targetRefs: [{group: "", kind: Service, name: web}], validation: {hostname: web}`)
			r := c.settle()
			if len(r.Attachments) != 1 || len(r.Attachments[0].HostKeys) != 1 {
				t.Fatalf("the attachments are %+v, want one with one host", r.Attachments)
			}
			route := r.Config.Hosts[r.Attachments[0].HostKeys[0]].Routes[0]
			if got, verify := outcomeOf(route), route.Backends[0].Verify; got != tt.backend || verify != tt.applied {
				t.Errorf("the backend is %s with Verify %v, want %s with %v", got, verify, tt.backend, tt.applied)
			}
			status, problems := "", 0
			if tt.applied {
				status, problems = "edge(!Accepted=Invalid)", 1
			}
			if got := c.conditions("BackendTLSPolicy a/web"); got != status || len(r.Problems) != problems {
				t.Errorf("the policy has the status %q, with the problems %+v; want %q with %d", got, r.Problems, status, problems)
			}
		})
	}
}

func TestPortForTLSWithoutAPolicy(t *testing.T) {
	c := newGatewayCluster(t)
	c.service("a/nas", "ports: [{port: 443, appProtocol: https}]")
	const rules = "rules: [{backendRefs: [{name: nas, port: 443}]}]"
	c.apply(appRoute + rules)
	if got := c.settle().Problems; len(got) != 1 || !strings.Contains(got[0].Message, "add a BackendTLSPolicy") {
		t.Errorf("the problems are %+v, want one that asks for a policy", got)
	}
	c.apply(appRoute + "annotations: {backend-protocol: HTTPS}, " + rules)
	r := c.settle()
	if got := r.Config.Hosts[r.Attachments[0].HostKeys[0]].Routes[0].Protocol; got != routing.HTTPS || len(r.Problems) > 0 {
		t.Errorf("with the annotation, the protocol is %q and the problems are %+v; want HTTPS and none", got, r.Problems)
	}
}
