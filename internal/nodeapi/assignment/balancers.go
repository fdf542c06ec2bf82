package assignment

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// MetalLB's annotations, which charts use and which can name an address of each family.
const (
	metalLBAddresses    = "metallb.io/loadBalancerIPs"
	oldMetalLBAddresses = "metallb.universe.tf/loadBalancerIPs"
)

// RequestedAddresses returns the addresses that a Service requests for its load balancer, as the user wrote them, and the
// annotation or field that has them.
func RequestedAddresses(s *corev1.Service) (field string, texts []string) {
	for _, key := range []string{metalLBAddresses, oldMetalLBAddresses} {
		if texts := strings.Fields(strings.ReplaceAll(s.Annotations[key], ",", " ")); len(texts) > 0 {
			return "annotation " + key, texts
		}
	}
	if s.Spec.LoadBalancerIP == "" {
		return "", nil
	}
	return "spec.loadBalancerIP", []string{s.Spec.LoadBalancerIP}
}
