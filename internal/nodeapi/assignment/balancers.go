package assignment

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/support"
)

// withAddressFields returns the paths of some fields, and those of the annotations that RequestedAddresses reads.
func withAddressFields(paths ...string) []string {
	for _, key := range support.AddressAnnotations {
		paths = append(paths, "metadata.annotations["+key+"]")
	}
	return paths
}

// RequestedAddresses returns the addresses that a Service requests for its load balancer, as the user wrote them, and the
// annotation or field that has them.
func RequestedAddresses(s *corev1.Service) (field string, texts []string) {
	for _, key := range support.AddressAnnotations {
		if texts := support.SplitAddresses(s.Annotations[key]); len(texts) > 0 {
			return "annotation " + key, texts
		}
	}
	if s.Spec.LoadBalancerIP == "" {
		return "", nil
	}
	return "spec.loadBalancerIP", []string{s.Spec.LoadBalancerIP}
}
