package ingresses

import "testing"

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
