package loadbalancer

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// Nodes follow the statuses, and prefer the older Service. A tenant can keep its status from being written by changing its Service all
// the time. So an address or a port passes to another namespace only after it has left the former status. That write causes the next plan.

const stillHeld = " is still in the status of another namespace's Service; if that lasts, controld's log says why"

// holders has the namespaces whose statuses list an address or a port.
type holders[K comparable] map[K][]string

func holdersOf[K comparable](services []*corev1.Service, recorded func(*corev1.Service) []K) holders[K] {
	h := holders[K]{}
	for _, s := range services {
		if s.DeletionTimestamp != nil { // nodes ignore its status
			continue
		}
		for _, key := range recorded(s) {
			if !slices.Contains(h[key], s.Namespace) {
				h[key] = append(h[key], s.Namespace)
			}
		}
	}
	return h
}

// mustWait reports whether only other namespaces hold a key.
func (h holders[K]) mustWait(s *corev1.Service, key K) bool {
	return len(h[key]) > 0 && !slices.Contains(h[key], s.Namespace)
}

func recordedAddresses(s *corev1.Service) (addresses []string) {
	if s.Spec.LoadBalancerClass != nil { // this controller never removes them
		return nil
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		addresses = append(addresses, in.IP)
	}
	return addresses
}

// awaitAddresses takes from the results of planOwn the addresses that another namespace still holds.
func awaitAddresses(services []*corev1.Service, results map[api.Key]result) {
	h := holdersOf(services, recordedAddresses)
	for _, s := range services {
		r := results[keyOf(s)]
		mustWait := func(address string) bool { return h.mustWait(s, address) }
		if slices.ContainsFunc(r.addresses, mustWait) {
			r.addresses = slices.DeleteFunc(r.addresses, mustWait)
			r.problems = append(r.problems, "the address"+stillHeld)
			results[keyOf(s)] = r
		}
	}
}

// awaitPorts takes the addresses from the results of planNodes that have a port which another namespace still holds.
func awaitPorts(services []*corev1.Service, results map[api.Key]result) {
	h := holdersOf(services, assignment.RecordedPorts)
	for _, s := range services {
		r := results[keyOf(s)]
		mustWait := func(p familyPort) bool { return h.mustWait(s, p) }
		if slices.ContainsFunc(r.held, mustWait) {
			results[keyOf(s)] = result{held: slices.DeleteFunc(r.held, mustWait), problems: []string{"a port" + stillHeld}}
		}
	}
}
