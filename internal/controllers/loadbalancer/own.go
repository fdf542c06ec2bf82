package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/settings"
)

// ownersOf maps node addresses to node names.
func ownersOf(nodes []*corev1.Node) map[netip.Addr]string {
	owners := map[netip.Addr]string{}
	for _, n := range nodes {
		for _, a := range n.Status.Addresses {
			if ip, err := netip.ParseAddr(a.Address); err == nil {
				owners[ip] = "node " + n.Name
			}
		}
	}
	return owners
}

// planNone removes node addresses from the status of services. Any other address there belongs to another load
// balancer.
func planNone(services []*corev1.Service, nodes []*corev1.Node) map[api.Key]result {
	owners, results := ownersOf(nodes), map[api.Key]result{}
	for _, s := range services {
		if managed(s) && slices.ContainsFunc(s.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool {
			ip, err := netip.ParseAddr(in.IP)
			return err == nil && owners[ip] != ""
		}) {
			results[keyOf(s)] = result{}
		}
	}
	return results
}

// planOwn gives each service of type LoadBalancer a dedicated address per IP family. Existing addresses are kept,
// then spec.loadBalancerIP requests are granted, then free addresses are assigned. The nodes decide which node
// holds an address.
func planOwn(services []*corev1.Service, nodes []*corev1.Node, addresses settings.Addresses) map[api.Key]result {
	services = slices.SortedFunc(slices.Values(services), older)
	services = slices.DeleteFunc(services, func(s *corev1.Service) bool { return !managed(s) })
	p := &pool{addresses: addresses, owners: ownersOf(nodes), rest: map[corev1.IPFamily][]netip.Addr{}}
	for ip := range addresses.All() {
		p.rest[api.FamilyOf(ip)] = append(p.rest[api.FamilyOf(ip)], ip)
	}
	results := map[api.Key]result{}
	for _, step := range []func(*corev1.Service, *result){p.keep, p.request, p.fill} {
		for _, s := range services {
			r := results[keyOf(s)]
			step(s, &r)
			results[keyOf(s)] = r
		}
	}
	return results
}

// pool tracks the addresses of the cluster's settings during one plan.
type pool struct {
	addresses settings.Addresses
	owners    map[netip.Addr]string
	rest      map[corev1.IPFamily][]netip.Addr // the addresses that fill has not tried yet
}

func (p *pool) give(s *corev1.Service, r *result, ip netip.Addr) {
	p.owners[ip] = fmt.Sprintf("service %s/%s", s.Namespace, s.Name)
	r.addresses = ordered(s, append(r.addresses, ip.String()))
}

// needs reports whether a service still needs an address of a family.
func needs(s *corev1.Service, r *result, f corev1.IPFamily) bool {
	return slices.Contains(s.Spec.IPFamilies, f) && !hasFamily(r.addresses, f)
}

// acceptsAny reports whether a service accepts any address of a family.
func acceptsAny(s *corev1.Service, f corev1.IPFamily) bool {
	return s.Spec.LoadBalancerIP == "" || len(s.Spec.IPFamilies) > 1 && api.FamilyOf(requested(s)) != f
}

// keep reserves the addresses that a service already has in its status.
func (p *pool) keep(s *corev1.Service, r *result) {
	for _, in := range s.Status.LoadBalancer.Ingress {
		ip, err := netip.ParseAddr(in.IP)
		f := api.FamilyOf(ip)
		if err == nil && p.owners[ip] == "" && p.addresses.Contains(ip) && needs(s, r, f) && (acceptsAny(s, f) || ip == requested(s)) {
			p.give(s, r, ip)
		}
	}
}

// request gives a service its spec.loadBalancerIP.
func (p *pool) request(s *corev1.Service, r *result) {
	switch ip := requested(s); {
	case s.Spec.LoadBalancerIP == "", slices.Contains(r.addresses, ip.String()):
	case !p.addresses.Contains(ip):
		r.problems = []string{fmt.Sprintf("spec.loadBalancerIP %s is not in the cluster's setting load-balancer-addresses (%s)",
			s.Spec.LoadBalancerIP, p.addresses)}
	case !needs(s, r, api.FamilyOf(ip)):
		r.problems = []string{fmt.Sprintf("spec.loadBalancerIP %s does not match spec.ipFamilies", ip)}
	case p.owners[ip] != "":
		r.problems = []string{fmt.Sprintf("spec.loadBalancerIP %s belongs to %s: use another address", ip, p.owners[ip])}
	default:
		p.give(s, r, ip)
	}
}

// fill gives a service the first free address of each remaining family.
func (p *pool) fill(s *corev1.Service, r *result) {
	for _, f := range s.Spec.IPFamilies {
		if !needs(s, r, f) || !acceptsAny(s, f) {
			continue
		}
		i := slices.IndexFunc(p.rest[f], func(ip netip.Addr) bool { return p.owners[ip] == "" })
		if i < 0 {
			p.rest[f] = nil
			r.problems = append(r.problems,
				fmt.Sprintf("the cluster's setting load-balancer-addresses (%s) has no free %s address: add more", p.addresses, f))
			continue
		}
		p.give(s, r, p.rest[f][i])
		p.rest[f] = p.rest[f][i+1:]
	}
}
