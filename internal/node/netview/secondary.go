package netview

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/routing"
)

// A secondary address is an address of the machine, besides the advertised ones, that serves node ports and load balancers.

// SetMachineAddresses sets the addresses that the machine has, and reports whether they have changed.
func (v *View) SetMachineAddresses(list []svcproxy.Address) bool {
	if slices.EqualFunc(v.rules.machine, list, svcproxy.Address.Equal) {
		return false
	}
	v.rules.machine = list
	v.rules.balancing = nil
	return true
}

// updateSecondary brings secondary up to date, and outdates the services that depend on it.
func (c *ruleCache) updateSecondary() {
	if c.balancing != nil {
		return
	}
	allowed := c.settings.NodePortAddresses.Prefixes()
	next := slices.DeleteFunc(slices.Clone(c.machine), func(a svcproxy.Address) bool {
		return !slices.ContainsFunc(allowed, func(p netip.Prefix) bool { return p.Contains(a.IP) }) || c.isDedicated(a.IP)
	})
	if slices.EqualFunc(c.secondary, next, svcproxy.Address.Equal) {
		return
	}
	c.secondary = next
	for n, s := range c.services.byName {
		if s.Spec.Type != corev1.ServiceTypeClusterIP {
			c.outdated[n] = true
		}
	}
}

// isDedicated reports whether an address has a purpose of its own. A router may forward the internet to such an address, so nothing
// else may answer there, whichever program has given it to the machine.
func (c *ruleCache) isDedicated(a netip.Addr) bool {
	if c.nodes.advertises(a) || a == c.settings.APIAddress || c.settings.LoadBalancerAddresses.Contains(a) {
		return true
	}
	for _, s := range c.services.balancers {
		if slices.ContainsFunc(s.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool { return in.IP == a.String() }) {
			return true
		}
		if s.Namespace != routing.Namespace { // a tenant's mere request must not close an address
			continue
		}
		if _, texts := assignment.RequestedAddresses(s); slices.Contains(addresses(texts), a) {
			return true
		}
	}
	return false
}

// secondaryIPs returns the secondary addresses at which none of the ports is in use.
func (c *ruleCache) secondaryIPs(ports ...corev1.ServicePort) (out []netip.Addr) {
	for _, a := range c.secondary {
		inUse := func(p corev1.ServicePort) bool {
			return slices.Contains(a.InUse, svcproxy.PortInUse{Protocol: protocol(p.Protocol), Port: uint16(p.Port)})
		}
		if !slices.ContainsFunc(ports, inUse) {
			out = append(out, a.IP)
		}
	}
	return out
}

// secondaryBalancerIPs returns the secondary addresses of a load balancer that has this node's address without having named it. It
// leaves out an address at which a program has one of the ports, since the source ranges would shut out that program's clients.
func (c *ruleCache) secondaryBalancerIPs(s *corev1.Service) []netip.Addr {
	assigned := balancerAddresses(s)
	if s.Spec.LoadBalancerClass != nil || !slices.ContainsFunc(assigned, c.nodes.advertises) {
		return nil
	}
	if _, named := assignment.RequestedAddresses(s); len(named) > 0 {
		return nil
	}
	// In the other family, the same ports may belong to another service.
	return slices.DeleteFunc(c.secondaryIPs(s.Spec.Ports...), func(a netip.Addr) bool {
		return !slices.ContainsFunc(assigned, func(own netip.Addr) bool { return own.Is4() == a.Is4() })
	})
}
