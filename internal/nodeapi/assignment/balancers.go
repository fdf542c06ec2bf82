package assignment

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/base/messages"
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

// RecordedPorts returns the ports of the nodes that a Service has by its status, including those that its spec no longer has. Until
// the status is rewritten, the Service regains such a port by asking for it again.
func RecordedPorts(s *corev1.Service) (ports []messages.HeldPort) {
	if held := apimeta.FindStatusCondition(s.Status.Conditions, messages.PortsHeldCondition); held != nil {
		ports = slices.Collect(maps.Keys(messages.ParsePortsHeld(held.Message)))
	}
	if s.Spec.LoadBalancerClass != nil { // the addresses are another load balancer's
		return ports
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		family := string(api.FamilyOfText(in.IP))
		for _, p := range in.Ports {
			ports = append(ports, messages.HeldPort{Number: p.Port, Protocol: string(p.Protocol), Family: family})
		}
	}
	return ports
}
