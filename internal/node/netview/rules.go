package netview

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/settings"
)

// ruleCache has the services as the proxy needs them, and renders again only the outdated services.
type ruleCache struct {
	// The inputs, which ruleCache only reads. Their owner reports changes by the outdate methods.
	nodes    *nodeSet
	services *serviceSet
	slices   *sliceSet
	settings *settings.Settings

	// rendered has the services that have rules. It is up to date except for outdated.
	rendered svcproxy.Services
	outdated map[Name]bool
	oversize map[Name]bool // the services that are rendered without their endpoints
	// peers and balancing are nil while they are outdated.
	peers     []netip.Addr
	balancing *balancing
	// machine has the machine's addresses, and secondary those that services use. secondary is outdated with balancing.
	machine, secondary []svcproxy.Address
}

// outdateService marks a service as outdated, and the state of the load balancers if the service is a load balancer.
func (c *ruleCache) outdateService(n Name) {
	c.outdated[n] = true
	if c.services.balancers[n] != nil {
		c.balancing = nil
	}
}

// outdateEndpoints marks the endpoints of all services as outdated.
func (c *ruleCache) outdateEndpoints() {
	for n := range c.services.byName {
		c.outdated[n] = true
	}
}

// outdateAddresses marks everything as outdated that depends on the nodes or the settings.
func (c *ruleCache) outdateAddresses() {
	c.peers = nil
	c.balancing = nil
}

// update brings the cache up to date, and fills in the peers, services and health checks of cfg.
func (c *ruleCache) update(cfg *svcproxy.Config) {
	if c.peers == nil {
		c.peers = c.nodes.peerAddresses()
		for n, s := range c.services.byName { // the nodes and the settings decide on external IPs and secondary addresses
			if len(s.Spec.ExternalIPs) > 0 || c.services.balancers[n] != nil {
				c.outdated[n] = true
			}
		}
	} else if c.balancing == nil {
		for n, s := range c.services.byName { // see contestedPorts
			if len(s.Spec.ExternalIPs) > 0 {
				c.outdated[n] = true
			}
		}
	}
	cfg.Peers = c.peers
	c.updateSecondary()
	cfg.SecondaryAddresses = c.secondaryIPs()
	c.render()
	cfg.Services = c.rendered
	if c.balancing == nil {
		c.balancing = &balancing{checks: c.healthChecks(cfg), addresses: c.poolAddresses()}
	}
	cfg.HealthChecks = c.balancing.checks
}

// render brings rendered up to date.
func (c *ruleCache) render() {
	for n := range c.outdated {
		delete(c.oversize, n)
		if c.services.byName[n] != nil && c.slices.oversized(c.services.byName[n]) {
			c.oversize[n] = true
		}
		if s := c.services.byName[n]; s != nil && proxied(s) {
			c.rendered = c.rendered.With(c.service(s))
		} else {
			c.rendered = c.rendered.Without(n.String())
		}
	}
	c.outdated = map[Name]bool{} // a cleared map would keep its size, and be slow to range over
}

func (c *ruleCache) service(s *corev1.Service) svcproxy.Service {
	out := svcproxy.Service{
		Name: s.Namespace + "/" + s.Name, Created: s.CreationTimestamp.Unix(), ClusterIPs: addresses(s.Spec.ClusterIPs),
		BalancerIPs:   c.balancerIPs(s),
		InternalLocal: s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal,
		ExternalLocal: s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal,
	}
	if len(out.ClusterIPs) == 0 {
		out.ClusterIPs = addresses([]string{s.Spec.ClusterIP})
	}
	if s.Spec.Type != corev1.ServiceTypeClusterIP {
		out.SecondaryNodeIPs = c.secondaryIPs()
		out.SecondaryBalancerIPs = c.secondaryBalancerIPs(s)
	}
	out.ExternalIPs, out.Omitted = c.externalIPs(s)
	if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		seconds := corev1.DefaultClientIPServiceAffinitySeconds
		if config := s.Spec.SessionAffinityConfig; config != nil && config.ClientIP != nil {
			seconds = ptr.Deref(config.ClientIP.TimeoutSeconds, seconds)
		}
		out.Affinity = time.Duration(seconds) * time.Second
	}
	parts := byPort(c.slices.usable(s))
	assigned := assignedPorts(s)
	contested := c.contestedPorts(s)
	for _, p := range s.Spec.Ports {
		port := servicePort(parts[portKey{p.Name, p.Protocol}], p, c.nodes.newHints())
		port.Pending = isPending(p, assigned)
		port.Contested = contested[protocolPort{p.Protocol, p.Port}]
		out.Ports = append(out.Ports, port)
	}
	return out
}

// balancerIPs returns the addresses of a service's load balancer that concern this node. Of the nodes' addresses, that is only its own:
// another node can report any address, and the status still lists that address for a moment after the node has withdrawn it.
func (c *ruleCache) balancerIPs(s *corev1.Service) []netip.Addr {
	assigned := balancerAddresses(s)
	if s.Spec.LoadBalancerClass != nil || !c.balancersUseNodes() {
		return assigned
	}
	return slices.DeleteFunc(assigned, func(a netip.Addr) bool { return !c.nodes.advertises(a) })
}

// balancersUseNodes reports whether load balancers without a class get the nodes' addresses.
func (c *ruleCache) balancersUseNodes() bool {
	return c.settings.LoadBalancer != settings.LoadBalancerNone && c.settings.LoadBalancerAddresses == ""
}

// externalIPs returns a service's external IPs on this node, and why it may use some on no node. peers must be up to date.
func (c *ruleCache) externalIPs(s *corev1.Service) (allowed []netip.Addr, refused []string) {
	for _, a := range addresses(s.Spec.ExternalIPs) {
		why := c.settings.RefusesExternalIP(a)
		// An external IP diverts the traffic to that address, so it must be in the settings or belong to a node.
		switch {
		case why == "" || c.nodes.advertises(a):
			allowed = append(allowed, a)
		case slices.Contains(c.peers, a): // left to that node, which may have reported an unadvertised address of this machine
		default:
			refused = append(refused, "external IP "+a.String()+" is not served: it "+why)
		}
	}
	return allowed, refused
}

type protocolPort struct {
	protocol corev1.Protocol
	number   int32
}

// contestedPorts returns the ports that the load balancers of other namespaces want on this node, if a service has the node's address as
// an external IP. Their statuses do not tell: these lack a node while no pod is ready there.
func (c *ruleCache) contestedPorts(s *corev1.Service) map[protocolPort]bool {
	if !c.balancersUseNodes() || !slices.ContainsFunc(addresses(s.Spec.ExternalIPs), c.nodes.advertises) {
		return nil
	}
	contested := map[protocolPort]bool{}
	for _, b := range c.services.balancers {
		if b.Namespace != s.Namespace && b.Spec.LoadBalancerClass == nil {
			for _, p := range b.Spec.Ports {
				contested[protocolPort{p.Protocol, p.Port}] = true
			}
		}
	}
	return contested
}

// healthChecks counts the ready endpoints on this node for each service with a healthCheckNodePort.
func (c *ruleCache) healthChecks(cfg *svcproxy.Config) (out []svcproxy.HealthCheck) {
	for _, n := range slices.SortedFunc(maps.Keys(c.services.balancers), compare) {
		port := c.services.balancers[n].Spec.HealthCheckNodePort
		s := c.rendered.Get(n.String())
		if port == 0 || len(s.ClusterIPs) == 0 {
			continue
		}
		local := map[netip.Addr]bool{}
		for _, p := range s.Ports {
			for _, e := range p.Endpoints {
				if cfg.Local(e) && e.Addr().Is4() == s.ClusterIPs[0].Is4() {
					local[e.Addr()] = true
				}
			}
		}
		out = append(out, svcproxy.HealthCheck{Service: s.Name, Port: uint16(port), Endpoints: len(local)})
	}
	return out
}
