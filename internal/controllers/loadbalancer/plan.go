package loadbalancer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
)

// node is a node that can receive traffic from outside.
type node struct {
	name      string
	addresses []string
	// used lists the node's ports that are in use by something other than a service, such as 80/TCP.
	used []string
}

// result is the plan for one service.
type result struct {
	// addresses holds the service's addresses, sorted, with its primary family first.
	addresses []string
	// problems explains why the service gets no address, or only some nodes' addresses.
	problems []string
	// held lists the ports of the nodes that belong to the service.
	held []familyPort
	// retry is the time after which the service may get an address although nothing has changed, or 0.
	retry time.Duration
	// withheld explains why a Gateway does not get its planned addresses yet.
	withheld string
}

// familyPort is a port, such as 80/TCP, on the nodes' addresses of one family.
type familyPort = messages.HeldPort

func portIn(family corev1.IPFamily, protocol corev1.Protocol, number int32) familyPort {
	return familyPort{Number: number, Protocol: string(protocol), Family: string(family)}
}

// portOwners maps the ports of the nodes' addresses to their services.
type portOwners map[familyPort]*corev1.Service

func (o portOwners) claim(s *corev1.Service, protocol corev1.Protocol, port int32, families ...corev1.IPFamily) {
	for _, f := range families {
		if key := portIn(f, protocol, port); port != 0 && o[key] == nil {
			o[key] = s
		}
	}
}

// keep claims the ports that are served at a service's addresses and still in its spec.
func (o portOwners) keep(s *corev1.Service) {
	wanted := map[corev1.PortStatus]bool{}
	for _, p := range portsOf(s) {
		wanted[p] = true
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		for _, p := range in.Ports {
			if wanted[p] {
				o.claim(s, p.Protocol, p.Port, api.FamilyOfText(in.IP))
			}
		}
	}
}

// portsOf returns a service's ports for its status. Nodes serve only the ports that are listed there.
func portsOf(s *corev1.Service) (out []corev1.PortStatus) {
	for _, p := range s.Spec.Ports {
		out = append(out, corev1.PortStatus{Port: p.Port, Protocol: p.Protocol})
	}
	return out
}

// plan returns the result for each service of type LoadBalancer. A port stays with the service that has it, also as a
// node port, and also while the service has no address. A free port goes to the oldest service that can use it.
// serves reports whether a node has ready endpoints of a service.
func plan(
	services []*corev1.Service, nodes []node, serves func(s *corev1.Service, node string) bool, reserved reservation,
) map[api.Key]result {
	services = slices.SortedFunc(slices.Values(services), older)
	balancers := slices.DeleteFunc(slices.Clone(services), func(s *corev1.Service) bool { return !managed(s) })
	owners := portOwners{}
	results := map[api.Key]result{}
	for _, s := range balancers {
		ports := held(s)
		if why := reserved.refusal(s); why != "" {
			ports = slices.DeleteFunc(ports, func(p familyPort) bool { return isGateway(s) || slices.Contains(reserved.Ports, p.Number) })
			results[keyOf(s)] = result{problems: []string{why}, held: ports}
		}
		for _, p := range ports {
			owners[p] = cmp.Or(owners[p], s)
		}
	}
	balancers = slices.DeleteFunc(balancers, func(s *corev1.Service) bool { return reserved.refusal(s) != "" })
	for _, s := range balancers {
		owners.keep(s)
	}
	for _, s := range services {
		for _, p := range s.Spec.Ports {
			owners.claim(s, p.Protocol, p.NodePort, s.Spec.IPFamilies...)
		}
		owners.claim(s, corev1.ProtocolTCP, s.Spec.HealthCheckNodePort, s.Spec.IPFamilies...)
	}
	for _, s := range balancers {
		r := assign(s, nodes, owners, serves)
		if len(r.addresses) > 0 {
			for _, p := range requested(s) {
				owners[p] = s
			}
		}
		// A service that waits for one port gains no other.
		r.held = requested(s)
		if slices.ContainsFunc(r.held, func(p familyPort) bool { return owners[p] != s }) {
			r.held = slices.DeleteFunc(held(s), func(p familyPort) bool { return owners[p] != s })
		}
		results[keyOf(s)] = r
	}
	return results
}

const portAdvice = "set load-balancer-addresses in the cluster's settings to give each service its own address, or use another port"

func assign(s *corev1.Service, nodes []node, owners portOwners, serves func(*corev1.Service, string) bool) result {
	for _, p := range requested(s) {
		if owner := owners[p]; owner != nil && owner != s {
			why := fmt.Sprintf("port %s belongs to %s: %s",
				portName(corev1.Protocol(p.Protocol), p.Number), describeService(owner), portAdvice)
			if isGateway(s) && isIngressd(owner) {
				why += ", or set ingress-gateway to " + gateways.Of(s)
			}
			return result{problems: []string{why}}
		}
	}
	want := requestOf(s)
	var r result
	used := map[string][]string{} // nodes by the port that is in use there
	local := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	for _, n := range nodes {
		i := slices.IndexFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
			return slices.Contains(n.used, portName(p.Protocol, p.Port))
		})
		switch {
		case len(want.texts) > 0 && !slices.ContainsFunc(n.addresses, want.has), local && !serves(s, n.name):
		case i >= 0:
			port := portName(s.Spec.Ports[i].Protocol, s.Spec.Ports[i].Port)
			used[port] = append(used[port], n.name)
		default:
			r.addresses = append(r.addresses, n.addresses...)
		}
	}
	if isGateway(s) && len(want.texts) > 0 { // not the node's address of the other family
		r.addresses = slices.DeleteFunc(r.addresses, func(a string) bool { return !want.has(a) })
	}
	for _, port := range slices.Sorted(maps.Keys(used)) {
		r.problems = append(r.problems, fmt.Sprintf("port %s is used by a program or a host port on %s",
			port, strings.Join(used[port], ", ")))
	}
	if len(r.addresses) == 0 && len(r.problems) == 0 {
		switch {
		case isGateway(s) && local && !slices.ContainsFunc(nodes, func(n node) bool { return serves(s, n.name) }):
			r.problems = []string{"ingressd is not ready on any node; if that lasts, run: wherry describe pods -n " + s.Namespace}
		case len(want.texts) > 0:
			r.problems = []string{fmt.Sprintf("%s %s is not the address of a ready node, and the cluster's setting "+
				"load-balancer-addresses is empty", want.field, strings.Join(want.texts, ","))}
		case local:
			r.problems = []string{"no ready node has ready endpoints, which externalTrafficPolicy Local requires"}
		default:
			r.problems = []string{"There are no available nodes for LoadBalancer"}
		}
	}
	for _, f := range s.Spec.IPFamilies {
		if len(r.addresses) > 0 && !hasFamily(r.addresses, f) && !declines(s, f) {
			r.problems = append(r.problems, fmt.Sprintf("no available node has an %s address", f))
		}
	}
	r.addresses = ordered(s, r.addresses)
	return r
}

func hasFamily(addresses []string, f corev1.IPFamily) bool {
	return slices.ContainsFunc(addresses, func(a string) bool { return api.FamilyOfText(a) == f })
}

// ordered sorts addresses by the service's families, and drops addresses of other families and repeated addresses.
func ordered(s *corev1.Service, addresses []string) []string {
	rank := func(a string) int { return slices.Index(s.Spec.IPFamilies, api.FamilyOfText(a)) }
	slices.SortFunc(addresses, func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) })
	return slices.DeleteFunc(slices.Compact(addresses), func(a string) bool { return rank(a) < 0 })
}

// older orders services by age.
func older(a, b *corev1.Service) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}

// managed reports whether the service gets its addresses from this controller.
func managed(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.LoadBalancerClass == nil && s.DeletionTimestamp == nil
}

func portName(protocol corev1.Protocol, port int32) string {
	return fmt.Sprintf("%d/%s", port, protocol)
}

func keyOf(s *corev1.Service) api.Key {
	return api.Key{Resource: "services", Namespace: s.Namespace, Name: s.Name}
}

// usable returns the nodes that can receive traffic from outside.
func usable(all []*corev1.Node) []node {
	var out []node
	for _, n := range all {
		_, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]
		if excluded || n.DeletionTimestamp != nil || !placement.NodeReady(n) {
			continue
		}
		var addresses []string
		for _, a := range n.Status.Addresses {
			if a.Type == corev1.NodeInternalIP && !hasFamily(addresses, api.FamilyOfText(a.Address)) {
				addresses = append(addresses, a.Address)
			}
		}
		if len(addresses) > 0 {
			out = append(out, node{n.Name, addresses, strings.Split(n.Annotations[assignment.PortsInUse], ",")})
		}
	}
	return out
}
