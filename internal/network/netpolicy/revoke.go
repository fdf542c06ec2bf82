package netpolicy

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/network/link"
)

// The rules accept every packet of a tracked connection, and the kernel tracks a connection by its addresses. If a
// connection outlived the pod at its other end, the next pod with that address could continue it.

// lostPeers adds to lost the addresses that were peers of a policy's rule in was, and are no longer in now.
func lostPeers(lost map[netip.Addr]bool, was, now Config) {
	next := now.byName()
	for _, p := range was.Policies {
		if n, ok := next[p.Name]; ok {
			lostInRules(lost, p.To, n.To)
			lostInRules(lost, p.From, n.From)
		}
	}
}

func lostInRules(lost map[netip.Addr]bool, was, now []Rule) {
	for i, r := range was {
		var peers []netip.Addr
		if i < len(now) {
			peers = now[i].Peers
		}
		if slices.Equal(r.Peers, peers) {
			continue
		}
		stay := make(map[netip.Addr]bool, len(peers))
		for _, a := range peers {
			stay[a] = true
		}
		for _, a := range r.Peers {
			if !stay[a] {
				lost[a] = true
			}
		}
	}
}

func (c Config) byName() map[string]Policy {
	out := make(map[string]Policy, len(c.Policies))
	for _, p := range c.Policies {
		out[p.Name] = p
	}
	return out
}

// Starting pods wait while connections are checked. A check costs the size of the pod's policies.
const (
	// checkBudget is what the checks for one namespace's pods may cost in one Apply.
	checkBudget = 1 << 26
	// freeCheck is the cost up to which a check does not count, so that a flood of connections cannot end those of an ordinary pod.
	freeCheck = 2048
)

// restriction has the rules of a pod for one direction.
type restriction struct {
	namespace string
	rules     [][]Rule // by policy
	cost      int
}

// restrictions returns the pods that are restricted in a direction.
func (c Config) restrictions(d direction) map[netip.Addr]restriction {
	policies := c.byName()
	costs := map[string]int{}
	for name, p := range policies {
		costs[name] = 1 + size(p.rules(d))
	}
	out := map[netip.Addr]restriction{}
	for _, p := range c.Pods {
		names := p.To
		if d == from {
			names = p.From
		}
		if names == nil {
			continue
		}
		var r restriction
		for _, name := range names {
			r.namespace, _, _ = strings.Cut(name, "/")
			r.rules = append(r.rules, policies[name].rules(d))
			r.cost += costs[name]
		}
		out[p.Address] = r
	}
	return out
}

// denies returns a function that reports whether the rules of a direction would drop a connection if it were new. Beyond a
// namespace's checkBudget it reports true, and so leaves it to the kernel to judge the connection's next packet.
func (c Config) denies() func(direction, link.Connection) bool {
	ingress := c.restrictions(to)
	egress := c.restrictions(from)
	spent := map[string]int{}
	return func(d direction, conn link.Connection) bool {
		client := conn.Source.Addr()
		server := conn.Server.Addr()
		pod, restricted := ingress[server]
		peer := client
		if d == from {
			pod, restricted = egress[client]
			peer = server
		}
		if client == server || !restricted {
			return false
		}
		if pod.cost > freeCheck {
			if spent[pod.namespace] > checkBudget {
				return true
			}
			spent[pod.namespace] += pod.cost
		}
		return !slices.ContainsFunc(pod.rules, func(rules []Rule) bool {
			return slices.ContainsFunc(rules, func(r Rule) bool { return r.hasPeer(peer) && r.hasPort(conn) })
		})
	}
}

func (r Rule) hasPeer(a netip.Addr) bool {
	contains := func(p netip.Prefix) bool { return p.Contains(a) }
	return r.AnyPeer || slices.Contains(r.Peers, a) ||
		slices.ContainsFunc(r.Blocks, func(b Block) bool { return contains(b.Range) && !slices.ContainsFunc(b.Except, contains) })
}

func (r Rule) hasPort(c link.Connection) bool {
	return r.AnyPort || slices.ContainsFunc(r.Ports, func(p Port) bool { return p.matches(c) })
}

// matches reports whether a connection goes to one of the ports.
func (p Port) matches(c link.Connection) bool {
	switch {
	case p.Protocol != c.Protocol:
		return false
	case p.Named != nil:
		return slices.Contains(p.Named, c.Server)
	case p.First == 0: // all ports of the protocol
		return true
	default:
		return p.First <= c.Server.Port() && c.Server.Port() <= p.Last
	}
}
