package loadbalancer

import (
	"fmt"
	"maps"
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
			if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type != corev1.NodeHostName {
				owners[ip] = "node " + n.Name
			}
		}
	}
	return owners
}

// planNone removes node addresses from the status of services. Any other address there belongs to another load
// balancer.
func planNone(services []*corev1.Service, nodes []*corev1.Node) map[api.Key]result {
	owners := ownersOf(nodes)
	results := map[api.Key]result{}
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

// planOwn gives each service of type LoadBalancer an address per IP family. Existing addresses are kept,
// then requests are granted, then free addresses are assigned. The nodes decide which node
// holds an address.
func planOwn(services []*corev1.Service, nodes []*corev1.Node, addresses settings.Addresses) map[api.Key]result {
	services = slices.SortedFunc(slices.Values(services), older)
	services = slices.DeleteFunc(services, func(s *corev1.Service) bool { return !managed(s) })
	p := &pool{
		addresses: addresses, owners: ownersOf(nodes), users: map[netip.Addr][]*corev1.Service{},
		rest: map[corev1.IPFamily][]netip.Addr{},
	}
	for ip := range addresses.All() {
		p.rest[api.FamilyOf(ip)] = append(p.rest[api.FamilyOf(ip)], ip)
	}
	results := map[api.Key]result{}
	for _, s := range services { // the record decides again if the pool is removed
		results[keyOf(s)] = result{held: held(s)}
	}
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
	users     map[netip.Addr][]*corev1.Service
	rest      map[corev1.IPFamily][]netip.Addr // the addresses that fill has not tried yet
}

func (p *pool) give(s *corev1.Service, r *result, ip netip.Addr) {
	p.owners[ip] = fmt.Sprintf("service %s/%s", s.Namespace, s.Name)
	p.users[ip] = append(p.users[ip], s)
	r.addresses = ordered(s, append(r.addresses, ip.String()))
}

// conflict returns why a service cannot have an address; empty if it can. Services of one namespace share an address on request.
func (p *pool) conflict(s *corev1.Service, ip netip.Addr) string {
	users := p.users[ip]
	requests := func(o *corev1.Service) bool { return requestOf(o).has(ip.String()) }
	switch {
	case p.owners[ip] == "":
		return ""
	case len(users) == 0 || users[0].Namespace != s.Namespace || !requests(s) && !slices.ContainsFunc(users, requests):
		return fmt.Sprintf("belongs to %s: use another address", p.owners[ip])
	}
	ports := map[corev1.PortStatus]bool{}
	for _, port := range portsOf(s) {
		ports[port] = true
	}
	for _, o := range users {
		for _, port := range portsOf(o) {
			if ports[port] {
				return fmt.Sprintf("belongs to service %s/%s, which also has port %s: use another port or address",
					o.Namespace, o.Name, portName(port.Protocol, port.Port))
			}
		}
		// One node holds the address, and it would need endpoints of both services.
		const local = corev1.ServiceExternalTrafficPolicyLocal
		if s.Spec.ExternalTrafficPolicy == local && o.Spec.ExternalTrafficPolicy == local && !maps.Equal(s.Spec.Selector, o.Spec.Selector) {
			return fmt.Sprintf("belongs to service %s/%s, which selects other pods: use externalTrafficPolicy Cluster, or another address",
				o.Namespace, o.Name)
		}
	}
	return ""
}

// needs reports whether a service still needs an address of a family.
func needs(s *corev1.Service, r *result, f corev1.IPFamily) bool {
	return slices.Contains(s.Spec.IPFamilies, f) && !hasFamily(r.addresses, f)
}

// acceptsAny reports whether a service accepts any address of a family.
func acceptsAny(s *corev1.Service, f corev1.IPFamily) bool {
	texts := requestOf(s).texts
	return len(texts) == 0 || len(s.Spec.IPFamilies) > 1 && !hasFamily(texts, f)
}

// keep reserves the addresses that a service already has in its status.
func (p *pool) keep(s *corev1.Service, r *result) {
	for _, in := range s.Status.LoadBalancer.Ingress {
		ip, err := netip.ParseAddr(in.IP)
		f := api.FamilyOf(ip)
		if err == nil && p.addresses.Contains(ip) && needs(s, r, f) && (acceptsAny(s, f) || requestOf(s).has(ip.String())) &&
			p.conflict(s, ip) == "" {
			p.give(s, r, ip)
		}
	}
}

// request gives a service the addresses that it requests.
func (p *pool) request(s *corev1.Service, r *result) {
	want := requestOf(s)
	for _, text := range want.texts {
		var why string
		switch ip, _ := netip.ParseAddr(text); { // the pool does not contain an invalid address
		case slices.Contains(r.addresses, ip.String()):
		case !p.addresses.Contains(ip):
			why = fmt.Sprintf("is not in the cluster's setting load-balancer-addresses (%s)", p.addresses)
		case !needs(s, r, api.FamilyOf(ip)):
			why = "does not match spec.ipFamilies"
		default:
			why = p.conflict(s, ip)
			if why == "" {
				p.give(s, r, ip)
			}
		}
		if why != "" {
			r.problems = append(r.problems, want.field+" "+text+" "+why)
		}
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
