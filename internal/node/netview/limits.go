package netview

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// maxPairs limits the pairs of address and port of one service. Addresses and ports multiply: without a limit, a single
// endpoint slice could exhaust the memory of every node.
const maxPairs = 1 << 17

// balancerPairs returns the number of pairs of address and port of a service's load balancer.
func balancerPairs(s *corev1.Service) int {
	return len(s.Status.LoadBalancer.Ingress) * len(s.Spec.Ports)
}

// OversizedServices returns the services that the last result of Proxy has without their endpoints, each with the reason.
func (v *View) OversizedServices() map[Name]string {
	out := map[Name]string{}
	for n := range v.rules.oversize {
		out[n] = fmt.Sprintf("not served: its addresses and ports make more than %d pairs; use fewer ports or endpoints", maxPairs)
	}
	return out
}

// OversizedPolicies returns the policies that the control plane has sent without their rules, each with the reason.
func (v *View) OversizedPolicies() map[Name]string {
	out := map[Name]string{}
	for n, p := range v.policies {
		if why := p.Annotations[assignment.RulesOmitted]; why != "" {
			out[n] = why
		}
	}
	return out
}
