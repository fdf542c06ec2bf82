package alloc

import (
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// nodePorts acquires the node ports that a service specifies, and then free node ports for its
// remaining ports.
func (a *Allocator) nodePorts(r *reservation, svc *corev1.Service) field.ErrorList {
	spec := &svc.Spec
	balanced := spec.Type == corev1.ServiceTypeLoadBalancer
	if !balanced && spec.Type != corev1.ServiceTypeNodePort {
		for i := range spec.Ports {
			spec.Ports[i].NodePort = 0
		}
		return nil
	}
	foreign := sync.OnceValue(func() map[api.Key]bool { return a.foreignBalancerPorts(r.snap, svc.Namespace) })
	// A service keeps the node ports that it had before a load balancer asked for them.
	withheld := func(key api.Key) bool { return !r.owns(key) && foreign()[key] }
	var errs field.ErrorList
	path := field.NewPath("spec", "ports")
	healthPath := field.NewPath("spec", "healthCheckNodePort")
	byNumber := map[int32]int32{} // TCP and UDP of the same port get the same node port
	for i, p := range spec.Ports {
		if p.NodePort != 0 {
			errs = append(errs, a.givenPort(r, withheld, p.Protocol, p.NodePort, path.Index(i).Child("nodePort"))...)
			byNumber[p.Port] = p.NodePort
		}
	}
	if n := spec.HealthCheckNodePort; n != 0 {
		errs = append(errs, a.givenPort(r, withheld, corev1.ProtocolTCP, n, healthPath)...)
	}
	free := func(protocol corev1.Protocol, preferred int32, at *field.Path) int32 {
		n, ok := a.freePort(r, withheld, protocol, preferred)
		if !ok {
			errs = append(errs, field.InternalError(at, errors.New("failed to allocate a nodePort: range is full")))
		}
		return n
	}
	for i := range spec.Ports {
		if p := &spec.Ports[i]; p.NodePort == 0 && ptr.Deref(spec.AllocateLoadBalancerNodePorts, true) {
			p.NodePort = free(p.Protocol, byNumber[p.Port], path.Index(i).Child("nodePort"))
			byNumber[p.Port] = p.NodePort
		}
	}
	if balanced && spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal && spec.HealthCheckNodePort == 0 {
		spec.HealthCheckNodePort = free(corev1.ProtocolTCP, 0, healthPath)
	}
	return errs
}

// foreignBalancerPorts returns the node ports that the load balancers of other namespaces request or hold on the nodes' addresses.
// As node ports, they would lead to the load balancer's pods, or take its connections on the nodes where it has no ready pod.
func (a *Allocator) foreignBalancerPorts(s *store.Snapshot, namespace string) map[api.Key]bool {
	if set := settings.Read(s); set.LoadBalancer == settings.LoadBalancerNone || set.LoadBalancerAddresses != "" {
		return nil
	}
	requested := map[api.Key]bool{}
	add := func(protocol corev1.Protocol, n int32) {
		if a.cfg.FirstPort <= n && n <= a.cfg.LastPort {
			requested[portKey(protocol, n)] = true
		}
	}
	for r := range s.Scan("services", "", api.Key{}) {
		if r.Namespace == namespace || r.Index.Deleting || r.Index.Fields.Get("spec.type") != string(corev1.ServiceTypeLoadBalancer) {
			continue
		}
		balancer, ok := s.Lookup(r.Key).(*corev1.Service)
		if !ok || balancer.Spec.LoadBalancerClass != nil {
			continue
		}
		for _, p := range balancer.Spec.Ports {
			add(p.Protocol, p.Port)
		}
		for _, p := range assignment.RecordedPorts(balancer) {
			add(corev1.Protocol(p.Protocol), p.Number)
		}
	}
	return requested
}

func (a *Allocator) givenPort(
	r *reservation, withheld func(api.Key) bool, protocol corev1.Protocol, n int32, path *field.Path,
) field.ErrorList {
	if n < a.cfg.FirstPort || n > a.cfg.LastPort {
		return field.ErrorList{field.Invalid(path, n,
			fmt.Sprintf("provided port is not in the valid range. The range of valid ports is %d-%d", a.cfg.FirstPort, a.cfg.LastPort))}
	}
	if withheld(portKey(protocol, n)) {
		return field.ErrorList{field.Invalid(path, n, "provided port is already used by a load balancer on the nodes' addresses")}
	}
	if !r.acquire(portKey(protocol, n)) {
		return field.ErrorList{field.Invalid(path, n, "provided port is already allocated")}
	}
	return nil
}

func (a *Allocator) freePort(r *reservation, withheld func(api.Key) bool, protocol corev1.Protocol, preferred int32) (int32, bool) {
	acquire := func(n int32) bool {
		key := portKey(protocol, n)
		return !withheld(key) && r.acquire(key)
	}
	if preferred != 0 && acquire(preferred) {
		return preferred, true
	}
	size := a.cfg.LastPort - a.cfg.FirstPort + 1
	for i := range candidates(size, min(max(16, size/32), 128)) {
		if n := a.cfg.FirstPort + i; acquire(n) {
			return n, true
		}
	}
	return 0, false
}

func portKey(p corev1.Protocol, n int32) api.Key {
	return api.Key{Resource: ports, Name: fmt.Sprintf("%s-%d", p, n)}
}
