package netview

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/settings"
)

// balancing is the state derived from the LoadBalancer services, the nodes and the settings.
type balancing struct {
	checks    []svcproxy.HealthCheck
	addresses []announce.Address
}

// Addresses returns the load balancer addresses that come from the pool in the cluster's settings. With
// externalTrafficPolicy Local, only nodes with an endpoint of the service may acquire them. Call Proxy
// first, and do not change the view in between.
func (v *View) Addresses() []announce.Address { return v.rules.balancing.addresses }

func (c *ruleCache) poolAddresses() []announce.Address {
	pool := c.settings.LoadBalancerAddresses
	self := c.nodes.self()
	if pool == "" || c.settings.LoadBalancer == settings.LoadBalancerNone || self == nil {
		return nil
	}
	var out []announce.Address
	users := map[netip.Addr][]*svcproxy.Service{}
	for _, n := range slices.SortedFunc(maps.Keys(c.services.balancers), compare) {
		s := c.services.balancers[n]
		for _, ip := range balancerAddresses(s) {
			if s.Spec.LoadBalancerClass != nil || !pool.Contains(ip) {
				continue
			}
			if users[ip] == nil {
				out = append(out, announce.Address{IP: ip, Rank: c.nodes.rank(ip)})
			}
			users[ip] = append(users[ip], c.rendered.Get(n.String()))
		}
	}
	excluded := excludedFromBalancers(self)
	for i := range out {
		a := &out[i]
		s := combined(users[out[i].IP])
		lacksLocalEndpoint := s.ExternalLocal && servedPorts(self, s) == 0
		a.Standby = excluded || lacksLocalEndpoint
		a.Shared = !excluded && s.ExternalLocal && s.Affinity == 0
		if a.Shared {
			a.Others = c.nodes.others(s, a.IP)
		}
	}
	return out
}

// combined returns what the services that share an address need of its holder: the ports with the policy Local, and session
// affinity. A service without endpoints must not keep the other services from being reached.
func combined(list []*svcproxy.Service) *svcproxy.Service {
	if len(list) == 1 {
		return list[0]
	}
	var out svcproxy.Service
	for _, s := range list {
		out.Affinity = max(out.Affinity, s.Affinity)
		for _, p := range s.Ports {
			if s.ExternalLocal && len(p.Endpoints)+len(p.Terminating) > 0 {
				out.ExternalLocal = true
				out.Ports = append(out.Ports, p)
			}
		}
	}
	return &out
}

func excludedFromBalancers(n *corev1.Node) bool {
	_, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]
	return excluded
}

// servedPorts counts the ports of a service that have an endpoint on a node. Terminating endpoints count only
// if no node has a ready endpoint.
func servedPorts(n *corev1.Node, s *svcproxy.Service) (count int) {
	node := svcproxy.Config{NodeAddresses: internalIPs(n), LocalPodCIDRs: prefixes(n)}
	for _, p := range s.Ports {
		endpoints := p.Endpoints
		if len(endpoints) == 0 {
			endpoints = p.Terminating
		}
		if slices.ContainsFunc(endpoints, node.Local) {
			count++
		}
	}
	return count
}
