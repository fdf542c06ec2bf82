package network

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// A VPN such as Tailscale sends traffic to a routing table of its own, by a rule before that of the main table. While there is such a
// rule, rules just before it keep the cluster's traffic in the main table. A fixed priority would not do: a rule that is added
// without a priority, as by wg-quick, goes before all others.

const (
	// ReplicaRange contains the nodes' addresses on the link for replicated volumes.
	ReplicaRange = "240.0.0.0/5"
	// mainPriority is the priority of the kernel's rule for the main table.
	mainPriority = 32766
)

// clusterDestinations returns the destinations whose routes a VPN must not override. Nodes and members are among them as the
// endpoints of Services, but only if the node's own link leads to them: the VPN may be the way to the others.
func clusterDestinations(cfg Config, k kernelState) []netip.Prefix {
	list := slices.Concat(podRanges(cfg), cfg.ServiceCIDRs, prefixes(nft.IPv4, ReplicaRange))
	var machines []netip.Addr
	for _, m := range cfg.Members {
		machines = append(machines, m.Addr())
	}
	for _, p := range cfg.Peers {
		machines = append(machines, p.Addresses...)
	}
	for _, a := range machines {
		uplink, err := k.holder(sameFamily(cfg.Addresses, a))
		if r, ok := k.routeTo(a); ok && err == nil && r.Link == uplink.Index {
			list = append(list, host(a))
		}
	}
	slices.SortFunc(list, netip.Prefix.Compare)
	return slices.Compact(list)
}

// applyRoutingRules keeps the destinations in the main table.
func (n *Network) applyRoutingRules(destinations []netip.Prefix) error {
	for _, family := range []nft.Family{nft.IPv4, nft.IPv6} {
		all, err := n.links.Rules.List(int(family))
		if err != nil {
			return err
		}
		var want []link.Rule
		if priority, needed := priorityBefore(all); needed {
			for _, p := range family.Prefixes(destinations) {
				want = append(want, link.Rule{Priority: priority, Destination: p, Table: unix.RT_TABLE_MAIN, Protocol: protocol})
			}
		}
		have := slices.DeleteFunc(all, func(r link.Rule) bool { return r.Protocol != protocol })
		if err := link.Diff(have, want, link.ByValue).SetThenDelete(n.links.Rules.Add, n.links.Rules.Delete); err != nil {
			return err
		}
	}
	return nil
}

// priorityBefore returns the priority just before the rules that other programs have put between the local and the main table.
// The local table must stay first, because the node has addresses in the cluster's ranges.
func priorityBefore(all []link.Rule) (priority int, needed bool) {
	local := slices.IndexFunc(all, func(r link.Rule) bool { return r.Table == unix.RT_TABLE_LOCAL })
	if local < 0 {
		return 0, false
	}
	for _, r := range all[local:] {
		if r.Protocol != protocol && r.Priority > all[local].Priority {
			return r.Priority - 1, r.Priority < mainPriority
		}
	}
	return 0, false
}
