package svcproxy

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// frontend is an address, protocol and port that clients connect to.
type frontend struct {
	addr  netip.Addr
	proto Protocol
	port  uint16
}

func (f frontend) key() nft.Data {
	return nft.Addr(f.addr) + nft.Proto(uint8(f.proto)) + nft.Port(f.port)
}

// target is a frontend of a service, and how its connections are handled.
type target struct {
	frontend
	rank       rank
	secondary  bool // made by addSecondary
	masquerade bool
	sticky     time.Duration
	endpoints  []netip.AddrPort
	drop       bool // without endpoints: drop instead of reject
	unguarded  bool // see maxGuardedPorts
	// fromInside replaces endpoints for connections of the node and its pods, unless it is empty.
	fromInside []netip.AddrPort
	inside     bool // made by insideTarget
}

// insideTarget returns the target for connections of the node and its pods.
func (t target) insideTarget() target {
	return target{frontend: t.frontend, sticky: t.sticky, endpoints: t.fromInside, inside: true}
}

// loopbackTarget returns the target for the node's connections to 127.0.0.1, to which the traffic policy Local does not apply.
func (t target) loopbackTarget() target {
	t.endpoints = firstOf(t.fromInside, t.endpoints)
	t.fromInside = nil
	t.masquerade = true
	return t
}

// reachable returns the endpoints that any client may get.
func (t target) reachable() []netip.AddrPort {
	return append(slices.Clip(t.endpoints), t.fromInside...)
}

func (t target) choice() choice {
	return choice{group: group{len(t.endpoints), t.inside}, sticky: t.sticky, masquerade: t.masquerade}
}

func (t target) verdict() nft.Verdict {
	switch {
	case len(t.endpoints) > 0:
		return nft.Verdict{Action: nft.GoTo, Chain: t.choice().chainName()}
	case t.drop:
		return nft.Verdict{Action: nft.Drop}
	}
	return nft.Verdict{Action: nft.GoTo, Chain: chainRefuse}
}

// entries calls yield with every element of the target.
func (t target) entries(yield func(set string, e nft.Element)) {
	if len(t.fromInside) > 0 {
		t.insideTarget().entries(yield)
	}
	key := t.key()
	verdicts := setServices
	if t.inside {
		verdicts = setInside
	}
	yield(verdicts, nft.Element{Key: key, Verdict: t.verdict()})
	if t.rank == rankBalancer {
		yield(setBalancers, nft.Element{Key: key})
	}
	if t.proto == UDP && t.rank != rankCluster && !t.inside && !t.unguarded {
		yield(setPublishedUDP, nft.Element{Key: key})
	}
	set := t.choice().mapName()
	for i, ep := range t.endpoints {
		yield(set, nft.Element{Key: key + nft.Mark(uint32(i)), Value: nft.Endpoint(ep)})
	}
}

// targets returns the frontends that a service or pod requests, ordered by rank. It calls
// problem for each part that cannot be served.
func (s *input) targets(o *Service, problem func(string)) []target {
	if o.pod {
		return s.podTargets(o, problem)
	}
	if !slices.ContainsFunc(o.ClusterIPs, s.family.Has) {
		return nil
	}
	if s.left[o.Name] {
		problem(fmt.Sprintf("not served: the services of all namespaces make more than %d rules, and this is one of the largest", maxTotal))
		return nil
	}
	for _, what := range o.Omitted {
		problem(what)
	}
	l := targetList{list: make([]target, 0, len(o.Ports)*(len(o.ClusterIPs)+1))}
	cluster := only(o.ClusterIPs, func(a netip.Addr) bool { return s.family.Has(a) && !slices.Contains(s.Untranslated, a) })
	for i := range o.Ports {
		p := &o.Ports[i]
		inside, outside := s.ways(o, p, problem)
		if p.Port != 0 {
			l.add(inside, cluster)
		}
		if p.NodePort != 0 {
			outside.port = p.NodePort
			outside.rank = rankNodePort
			l.add(outside, s.NodeAddresses)
			if s.family == nft.IPv4 { // see loopback4
				l.add(outside.loopbackTarget(), []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1})})
			}
		}
	}
	s.addExternal(&l, o, o.BalancerIPs, rankBalancer, problem)
	ofNode := func(a netip.Addr) bool { return slices.Contains(s.NodeAddresses, a) }
	s.addExternal(&l, o, only(o.ExternalIPs, ofNode), rankUnused, problem)
	s.addExternal(&l, o, only(o.ExternalIPs, func(a netip.Addr) bool { return !ofNode(a) }), rankNamed, problem)
	s.addSecondary(&l, o)
	if l.full {
		problem(fmt.Sprintf("only a part is served: ports, addresses and endpoints make more than %d rules", maxElements))
	}
	slices.SortStableFunc(l.list, func(a, b target) int { return cmp.Compare(a.rank, b.rank) })
	return l.list
}

// addExternal adds the service's ports at the addresses that this node translates.
func (s *input) addExternal(l *targetList, o *Service, addresses []netip.Addr, r rank, problem func(string)) {
	addresses = s.externalIPs(o, addresses, problem)
	if len(addresses) == 0 {
		return
	}
	for i := range o.Ports {
		p := &o.Ports[i]
		if r == rankUnused && p.Contested {
			problem(fmt.Sprintf("port %d is not served at the node's address: a load balancer of another namespace has it", p.Port))
			continue
		}
		awaitsBalancer := r == rankBalancer && p.Pending
		if p.Port != 0 && !awaitsBalancer {
			_, outside := s.ways(o, p, func(string) {})
			outside.rank = r
			l.add(outside, addresses)
		}
	}
}

// addSecondary adds the service's ports at the node's secondary addresses. The cluster has not assigned these addresses, so an
// older host port or external IP keeps its port there.
func (s *input) addSecondary(l *targetList, o *Service) {
	if len(o.SecondaryNodeIPs)+len(o.SecondaryBalancerIPs) == 0 {
		return
	}
	usable := func(a netip.Addr) bool { return s.family.Has(a) && s.unusable(a) == "" }
	for i := range o.Ports {
		p := &o.Ports[i]
		_, outside := s.ways(o, p, func(string) {})
		outside.rank = rankNamed
		outside.secondary = true
		if p.Port != 0 && !p.Pending {
			l.add(outside, only(o.SecondaryBalancerIPs, usable))
		}
		if p.NodePort != 0 {
			outside.port = p.NodePort
			l.add(outside, only(o.SecondaryNodeIPs, usable))
		}
	}
}

// targetList collects targets with at most maxElements elements.
type targetList struct {
	list     []target
	elements int
	full     bool
}

// add appends t at each of the addresses.
func (l *targetList) add(t target, at []netip.Addr) {
	size := 1 + len(t.endpoints) + len(t.fromInside)
	for _, a := range at {
		l.full = l.full || l.elements+size > maxElements
		if l.full {
			return
		}
		l.elements += size
		t.addr = a
		l.list = append(l.list, t)
	}
}

// ways returns the targets of a service port, without an address yet: inside for clients that use a
// cluster IP, outside for all other clients.
func (s *input) ways(o *Service, p *Port, problem func(string)) (inside, outside target) {
	ready := s.usable(p.Endpoints, problem)
	terminating := s.usable(p.Terminating, problem)
	inside = target{
		frontend: frontend{proto: p.Protocol, port: p.Port}, sticky: o.Affinity.Truncate(time.Second),
		endpoints: firstOf(s.usable(p.Preferred, func(string) {}), ready, terminating), unguarded: s.unguarded[o.id()],
	}
	outside = inside
	outside.masquerade = true
	if !o.InternalLocal && !o.ExternalLocal {
		return inside, outside
	}
	local := inside
	local.endpoints = firstOf(only(ready, s.Local), only(terminating, s.Local))
	local.drop = len(inside.endpoints) > 0
	if o.ExternalLocal {
		outside = local
		outside.fromInside = inside.endpoints
	}
	if o.InternalLocal {
		inside = local
	}
	return inside, outside
}

// firstOf returns the first list that is not empty.
func firstOf(lists ...[]netip.AddrPort) []netip.AddrPort {
	for _, list := range lists {
		if len(list) > 0 {
			return list
		}
	}
	return nil
}

// externalIPs returns the addresses in list that this node translates for the service.
func (s *input) externalIPs(o *Service, list []netip.Addr, problem func(string)) []netip.Addr {
	return only(list, func(a netip.Addr) bool {
		if !s.family.Has(a) {
			if !slices.ContainsFunc(o.ClusterIPs, nft.FamilyOf(a).Has) {
				problem("address " + a.String() + " is not served: its family is not among the service's ipFamilies")
			}
			return false
		}
		why := s.unusable(a)
		if why != "" {
			problem("address " + a.String() + " is not served: " + why)
		}
		return why == "" && !s.elsewhere(a)
	})
}

// podTargets returns the targets of a pod's host ports.
func (s *input) podTargets(o *Service, problem func(string)) []target {
	var l targetList
	for i := range o.Ports {
		p := &o.Ports[i]
		t := target{frontend: frontend{proto: p.Protocol, port: p.Port}, rank: rankNamed, endpoints: s.usable(p.Endpoints, problem)}
		t.unguarded = s.unguarded[o.id()]
		if len(t.endpoints) == 0 {
			continue
		}
		if !p.hostIP.IsValid() {
			for _, a := range s.host.addresses {
				if loopback4(a.Addr()) || s.unusable(a.Addr()) == "" {
					l.add(t, []netip.Addr{a.Addr()})
				}
			}
			continue
		}
		switch why := s.unusable(p.hostIP); {
		case !s.family.Has(p.hostIP):
			problem(fmt.Sprintf("host port %d is not served at hostIP %v: the pod has no address of this family", p.Port, p.hostIP))
		case why != "" && !loopback4(p.hostIP):
			problem(fmt.Sprintf("host port %d is not served at hostIP %v: %s", p.Port, p.hostIP, why))
		case !s.host.local(p.hostIP):
			problem(fmt.Sprintf("host port %d is not served: hostIP %v is not an address of this node", p.Port, p.hostIP))
		default:
			l.add(t, []netip.Addr{p.hostIP})
		}
	}
	return l.list
}

// loopback4 reports whether a is a loopback address whose connections can be translated. Linux does not
// route IPv6 loopback traffic.
func loopback4(a netip.Addr) bool { return a.Is4() && a.IsLoopback() }

// only returns the entries for which keep returns true. It returns list itself if all entries match.
func only[T any](list []T, keep func(T) bool) []T {
	drop := func(x T) bool { return !keep(x) }
	i := slices.IndexFunc(list, drop)
	if i < 0 {
		return list
	}
	return append(list[:i:i], slices.DeleteFunc(slices.Clone(list[i+1:]), drop)...)
}

// usable returns the endpoints of the family. A loopback address would lead to programs of the node that
// only the node may reach.
func (s *input) usable(list []netip.AddrPort, problem func(string)) []netip.AddrPort {
	return only(list, func(ep netip.AddrPort) bool {
		if s.family.Has(ep.Addr()) && ep.Addr().IsLoopback() {
			problem("endpoint " + ep.String() + " is not used: it is a loopback address")
			return false
		}
		return s.family.Has(ep.Addr())
	})
}

// Local reports whether an endpoint is on this node.
func (c *Config) Local(ep netip.AddrPort) bool {
	return slices.Contains(c.NodeAddresses, ep.Addr()) || c.localPod(ep.Addr())
}

func (c *Config) localPod(a netip.Addr) bool { return within(c.LocalPodCIDRs, a) }
