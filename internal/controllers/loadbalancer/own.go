package loadbalancer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/settings"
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
// holds an address. planOwn brings the reservations up to date. The named addresses are given only on request.
func planOwn(
	services []*corev1.Service, nodes []*corev1.Node, addresses settings.Addresses, all reservations, now time.Time, named ...netip.Addr,
) map[api.Key]result {
	services = slices.SortedFunc(slices.Values(services), older)
	services = slices.DeleteFunc(services, func(s *corev1.Service) bool { return !managed(s) })
	p := &pool{
		addresses: addresses, owners: ownersOf(nodes), users: map[netip.Addr][]*corev1.Service{},
		rest: map[corev1.IPFamily][]netip.Addr{}, reservations: all, named: map[netip.Addr]bool{}, now: now,
		yielded: map[netip.Addr]bool{},
	}
	for _, ip := range named {
		p.named[ip] = true
	}
	for ip := range addresses.All() {
		switch r, reserved := all[reservationKey(ip)]; {
		case !reserved:
			p.rest[api.FamilyOf(ip)] = append(p.rest[api.FamilyOf(ip)], ip)
		case r.Automatic:
			p.automatic = append(p.automatic, ip)
		}
	}
	slices.SortStableFunc(p.automatic, func(a, b netip.Addr) int { return p.releasedAt(a).Compare(p.releasedAt(b)) })
	results := map[api.Key]result{}
	for _, s := range services { // the record decides again if the pool is removed
		results[keyOf(s)] = result{held: held(s)}
	}
	steps := []func(*corev1.Service, *result){p.name, p.keepOrYield, p.requestReserved, p.keep, p.request, p.regain, p.fill}
	for _, step := range steps {
		for _, s := range services {
			r := results[keyOf(s)]
			step(s, &r)
			results[keyOf(s)] = r
		}
	}
	p.expire()
	return results
}

// pool tracks the addresses of the cluster's settings during one plan.
type pool struct {
	addresses settings.Addresses
	owners    map[netip.Addr]string
	users     map[netip.Addr][]*corev1.Service
	rest      map[corev1.IPFamily][]netip.Addr // the addresses that fill has not tried yet

	reservations reservations
	automatic    []netip.Addr        // the addresses with an automatic reservation, in the order of their release
	named        map[netip.Addr]bool // by Gateways
	yielded      map[netip.Addr]bool // see keepOrYield
	now          time.Time
}

func (p *pool) give(s *corev1.Service, r *result, ip netip.Addr) {
	p.owners[ip] = describeService(s)
	p.reserve(s, ip)
	p.users[ip] = append(p.users[ip], s)
	r.addresses = ordered(s, append(r.addresses, ip.String()))
}

// canGive reports whether a service still needs an address of the family, and may have this one.
func (p *pool) canGive(s *corev1.Service, r *result, ip netip.Addr) bool {
	return needs(s, r, api.FamilyOf(ip)) && p.conflict(s, ip) == ""
}

// conflict returns why a service cannot have an address; empty if it can. Services of one namespace share an address on request.
func (p *pool) conflict(s *corev1.Service, ip netip.Addr) string {
	users := p.users[ip]
	switch {
	case p.owners[ip] == "":
		return ""
	case !mayJoin(s, users, ip):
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

// mayJoin reports whether a service may share a taken address with its users, if their ports allow it.
func mayJoin(s *corev1.Service, users []*corev1.Service, ip netip.Addr) bool {
	switch {
	case len(users) == 0: // a node has the address
		return false
	case users[0].Namespace != s.Namespace: // a tenant must not get traffic that is sent to another's address
		return false
	case slices.ContainsFunc(users, func(o *corev1.Service) bool { return !mayShare(s, o) }):
		return false
	}
	requests := func(o *corev1.Service) bool { return requestOf(o).has(ip.String()) }
	return requests(s) || slices.ContainsFunc(users, requests)
}

// needs reports whether a service still needs an address of a family.
func needs(s *corev1.Service, r *result, f corev1.IPFamily) bool {
	return slices.Contains(s.Spec.IPFamilies, f) && !hasFamily(r.addresses, f)
}

// acceptsAny reports whether a service accepts any address of a family.
func acceptsAny(s *corev1.Service, f corev1.IPFamily) bool {
	texts := requestOf(s).texts
	if len(texts) == 0 {
		return true
	}
	requestsOnlyOtherFamily := len(s.Spec.IPFamilies) > 1 && !hasFamily(texts, f)
	return requestsOnlyOtherFamily && !declines(s, f)
}

// declines reports whether a service must get no address of a family: a Gateway that names addresses gets no others.
func declines(s *corev1.Service, f corev1.IPFamily) bool {
	texts := requestOf(s).texts
	return isGateway(s) && len(texts) > 0 && !hasFamily(texts, f)
}

// name records the addresses that a Gateway requests.
func (p *pool) name(s *corev1.Service, _ *result) {
	for _, text := range requestOf(s).texts {
		if ip, err := netip.ParseAddr(text); err == nil && isGateway(s) {
			p.named[ip] = true
		}
	}
}

// present returns the addresses in a service's status that it still wants.
func (p *pool) present(s *corev1.Service) (out []netip.Addr) {
	for _, in := range s.Status.LoadBalancer.Ingress {
		ip, err := netip.ParseAddr(in.IP)
		if err != nil || !p.addresses.Contains(ip) {
			continue
		}
		if acceptsAny(s, api.FamilyOf(ip)) || requestOf(s).has(ip.String()) {
			out = append(out, ip)
		}
	}
	return out
}

// keepOrYield is like keep, but first offers an automatic address to a Gateway that names it: a router may forward to it, and
// the service has it only because it was applied first. Tenants cannot create Gateways, so they cannot take addresses this way.
func (p *pool) keepOrYield(s *corev1.Service, r *result) {
	for _, ip := range p.present(s) {
		switch {
		case p.named[ip] && !isGateway(s) && !requestOf(s).has(ip.String()):
			p.yielded[ip] = true
		case p.canGive(s, r, ip):
			p.give(s, r, ip)
		}
	}
}

// keep reserves the addresses that a service already has in its status.
func (p *pool) keep(s *corev1.Service, r *result) {
	for _, ip := range p.present(s) {
		if p.canGive(s, r, ip) {
			p.give(s, r, ip)
		}
	}
}

// requestReserved gives a Gateway the addresses that it requests and that are reserved for it or yielded, before older services ask.
func (p *pool) requestReserved(s *corev1.Service, r *result) {
	if !isGateway(s) {
		return
	}
	for _, text := range requestOf(s).texts {
		ip, _ := netip.ParseAddr(text) // the pool does not contain an invalid address
		entitled := p.isReservedFor(s, ip) || p.yielded[ip] && p.reserved(s, ip) == ""
		if p.addresses.Contains(ip) && entitled && p.canGive(s, r, ip) {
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
			why = cmp.Or(p.conflict(s, ip), p.reserved(s, ip))
			if why == "" {
				p.give(s, r, ip)
			} else {
				p.contest(s, ip)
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
		switch age := p.now.Sub(s.CreationTimestamp.Time); {
		case age >= 0 && age < settle:
			r.retry = settle - age
		case isGateway(s) && len(p.reservations) >= maxReservations:
			r.problems = append(r.problems, "no address can be reserved: "+recordFull())
		default:
			p.giveFree(s, r, f)
		}
	}
}

func (p *pool) giveFree(s *corev1.Service, r *result, f corev1.IPFamily) {
	if i := slices.IndexFunc(p.rest[f], p.unused); i >= 0 {
		p.give(s, r, p.rest[f][i])
		p.rest[f] = p.rest[f][i+1:]
		return
	}
	p.rest[f] = nil
	ip, wait := p.lastResort(s, f)
	if ip.IsValid() {
		p.give(s, r, ip)
		return
	}
	r.retry = cmp.Or(r.retry, wait)
	why := fmt.Sprintf("the cluster's setting load-balancer-addresses (%s) has no free %s address: add more", p.addresses, f)
	for ip := range p.addresses.All() {
		key := reservationKey(ip)
		if reserved, ok := p.reservations[key]; ok && api.FamilyOf(ip) == f && p.unused(ip) {
			why += fmt.Sprintf(", or release the address %s, which is reserved for %s: %s", ip, reserved.Owner, releaseCommand(key))
			break
		}
	}
	r.problems = append(r.problems, why)
}
