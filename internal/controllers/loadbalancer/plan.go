package loadbalancer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/placement"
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
}

// familyPort is a port, such as 80/TCP, on the nodes' addresses of one family.
type familyPort struct {
	family corev1.IPFamily
	port   string
}

// plan returns the result for each service of type LoadBalancer. If two services request the same port, the older
// service wins. serves reports whether a node has ready endpoints of a service.
func plan(services []*corev1.Service, nodes []node, serves func(s *corev1.Service, node string) bool) map[api.Key]result {
	services = slices.SortedFunc(slices.Values(services), older)
	owners := map[familyPort]*corev1.Service{}
	results := map[api.Key]result{}
	for _, s := range services {
		var r result
		if managed(s) {
			r = assign(s, nodes, owners, serves)
			results[keyOf(s)] = r
		}
		for _, p := range s.Spec.Ports {
			claim := func(port int32) {
				for _, f := range s.Spec.IPFamilies {
					if key := (familyPort{f, portName(p.Protocol, port)}); port != 0 && owners[key] == nil {
						owners[key] = s
					}
				}
			}
			claim(p.NodePort)
			if len(r.addresses) > 0 {
				claim(p.Port)
			}
		}
	}
	return results
}

func assign(s *corev1.Service, nodes []node, owners map[familyPort]*corev1.Service, serves func(*corev1.Service, string) bool) result {
	for _, p := range s.Spec.Ports {
		for _, f := range s.Spec.IPFamilies {
			if owner := owners[familyPort{f, portName(p.Protocol, p.Port)}]; owner != nil {
				return result{problems: []string{fmt.Sprintf("port %s belongs to service %s/%s, which is older: use another port",
					portName(p.Protocol, p.Port), owner.Namespace, owner.Name)}}
			}
		}
	}
	var r result
	used := map[string][]string{} // nodes by the port that is in use there
	local := s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	for _, n := range nodes {
		i := slices.IndexFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
			return slices.Contains(n.used, portName(p.Protocol, p.Port))
		})
		switch {
		case s.Spec.LoadBalancerIP != "" && !slices.Contains(n.addresses, requested(s).String()), local && !serves(s, n.name):
		case i >= 0:
			port := portName(s.Spec.Ports[i].Protocol, s.Spec.Ports[i].Port)
			used[port] = append(used[port], n.name)
		default:
			r.addresses = append(r.addresses, n.addresses...)
		}
	}
	for _, port := range slices.Sorted(maps.Keys(used)) {
		r.problems = append(r.problems, fmt.Sprintf("port %s is used by a program or a host port on %s",
			port, strings.Join(used[port], ", ")))
	}
	if len(r.addresses) == 0 && len(r.problems) == 0 {
		switch {
		case s.Spec.LoadBalancerIP != "":
			r.problems = []string{fmt.Sprintf("spec.loadBalancerIP %s is not the address of a ready node", s.Spec.LoadBalancerIP)}
		case local:
			r.problems = []string{"no ready node has ready endpoints, which externalTrafficPolicy Local requires"}
		default:
			r.problems = []string{"There are no available nodes for LoadBalancer"}
		}
	}
	for _, f := range s.Spec.IPFamilies {
		if len(r.addresses) > 0 && !hasFamily(r.addresses, f) {
			r.problems = append(r.problems, fmt.Sprintf("no available node has an %s address", f))
		}
	}
	r.addresses = ordered(s, r.addresses)
	return r
}

// requested returns spec.loadBalancerIP, or the zero Addr if it is empty or invalid.
func requested(s *corev1.Service) netip.Addr {
	ip, _ := netip.ParseAddr(s.Spec.LoadBalancerIP)
	return ip
}

func hasFamily(addresses []string, f corev1.IPFamily) bool {
	return slices.ContainsFunc(addresses, func(a string) bool { return api.FamilyOfText(a) == f })
}

// ordered sorts addresses by the service's families, and drops addresses of other families.
func ordered(s *corev1.Service, addresses []string) []string {
	rank := func(a string) int { return slices.Index(s.Spec.IPFamilies, api.FamilyOfText(a)) }
	slices.SortFunc(addresses, func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) })
	return slices.DeleteFunc(addresses, func(a string) bool { return rank(a) < 0 })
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
