package network

import (
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// render returns the table of the network rules for a family, or nil if none is needed:
//
//   - A pod can send only from its own address.
//   - Only pods, nodes and Config.Clients can send to pods and cluster IPs, and only
//     the node itself to its loopback addresses.
//   - The machine does not become a router between its other networks.
//   - VXLAN packets are accepted only from nodes of the cluster. Connections of
//     pods to a node behind VXLAN are masqueraded with this node's address, which
//     that node trusts. Therefore pods cannot send to the VXLAN port of nodes,
//     neither directly nor through a service.
//   - Masquerading gives no connection to such a node the VXLAN port as its source.
//     That node's VXLAN packets would count as the connection's answers.
//   - Connections of pods to destinations outside the cluster are masqueraded
//     with the node's address. This includes nodes behind VXLAN, because the
//     routers in between may not know pod addresses. It includes all nodes if a
//     service chose the address, which may belong to another machine than the
//     node that has reported it, such as a member.
//   - So are connections of other nodes' pods that this node redirects out of the
//     cluster, for example to a Docker container, which may not send to pods.
//   - Packets that the node itself sends through VXLAN get its address on the
//     VXLAN device as their source, so that the answer takes the same path.
//   - If there is a firewall, the packets of the pod network get a mark.
func render(family nft.Family, cfg Config, w wanted) *nft.Table {
	if !w.uses(family) {
		return nil
	}
	cfg = cfg.of(family)
	t := &nft.Table{Family: family, Name: tableName, Chains: []nft.Chain{fromPods(family)}}
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	tunnel := w.vxlan != nil && family.Has(w.tunnel)
	addOutside(t, cfg, w.senders, tunnel)
	if others := w.forwarding[family]; !others.all {
		t.Chains = append(t.Chains, onlyCluster(cfg, others))
	}
	addDNS(t, cfg)
	if tunnel {
		t.Sets = append(t.Sets, family.AddrSet("remote-nodes", w.remote))
		udp := nft.Is(nft.L4Proto, nft.Proto(protoUDP))
		port := nft.Is(nft.DestinationPort, nft.Port(cfg.VXLANPort))
		toRemote := nft.In("remote-nodes", nft.Fields(nft.DestinationAddr)...)
		t.Chains = append(t.Chains, nft.Chain{
			Name: "vxlan",
			Hook: &nft.Hook{Type: "filter", At: nft.Input, Priority: nft.PriorityFilter},
			Rules: []nft.Rule{
				{udp, port, nft.NotIn("remote-nodes", nft.Fields(nft.SourceAddr)...), drop},
				{udp, port, nft.IsNot(nft.DestinationAddr, nft.Addr(w.tunnel)), drop}, // other nodes guard only this address
				{udp, port, nft.Translated(), drop},
			},
		}, nft.Chain{
			Name: "vxlan-forward",
			Hook: &nft.Hook{Type: "filter", At: nft.Forward, Priority: nft.PriorityFilter},
			Rules: []nft.Rule{
				{udp, port, toRemote, nft.LinkLike(nft.InputLink, podLinkPrefix), drop},
				{udp, port, toRemote, nft.Translated(), drop},
			},
		}, nft.Chain{
			Name: "vxlan-source",
			Hook: &nft.Hook{Type: "filter", At: nft.Postrouting, Priority: nft.PrioritySNAT + 1}, // before the connection is stored
			Rules: []nft.Rule{
				{udp, nft.Is(nft.SourcePort, nft.Port(cfg.VXLANPort)), nft.Is(nft.SourceAddr, nft.Addr(w.tunnel)), toRemote, drop},
			},
		})
	}
	t.Sets = append(t.Sets, family.AddrSet("direct-nodes", w.direct))
	if w.firewall {
		t.Chains = append(t.Chains, unmark(), markForwarded(cfg), markInput(cfg, tunnel))
	}
	post := nft.Chain{Name: "postrouting", Hook: &nft.Hook{Type: "nat", At: nft.Postrouting, Priority: nft.PrioritySNAT}}
	if w.vxlan != nil {
		rule := nft.Rule{nft.Is(nft.OutputLink, nft.IfName(vxlanName))}
		for _, p := range podRanges(cfg) {
			rule = append(rule, nft.Outside(nft.SourceAddr, p))
		}
		post.Rules = append(post.Rules, append(rule, nft.Masquerade()))
	}
	if len(cfg.Clients) > 0 {
		post.Rules = append(post.Rules, nft.Rule{nft.Do(nft.Verdict{Action: nft.Jump, Chain: "clients"})})
		t.Chains = append(t.Chains, masqueradeClients(cfg))
	}
	if cfg.Masquerade {
		for _, p := range cfg.PodCIDRs {
			post.Rules = append(post.Rules,
				nft.Rule{nft.Within(nft.SourceAddr, p), nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "leaving"})})
		}
		for _, p := range podRanges(cfg) {
			post.Rules = append(post.Rules,
				nft.Rule{nft.Within(nft.SourceAddr, p), nft.Translated(), nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "leaving"})})
		}
		t.Chains = append(t.Chains, leaving(family, cfg))
	}
	t.Chains = append(t.Chains, post)
	return t
}

// uses reports whether packets of a family need rules. IPv4 cannot be disabled on a link.
func (w *wanted) uses(f nft.Family) bool { return f != nft.IPv6 || w.settings.ipv6() || w.tunnel.Is6() }

// prefixes parses texts and returns the prefixes of the family.
func prefixes(family nft.Family, texts ...string) (out []netip.Prefix) {
	for _, text := range texts {
		out = append(out, netip.MustParsePrefix(text))
	}
	return family.Prefixes(out)
}

// fromPods drops the packets that no pod may send.
func fromPods(family nft.Family) nft.Chain {
	forbidden := []nft.Statement{nft.SourceElsewhere()}
	// SourceElsewhere lets unspecified and link-local source addresses pass, so drop them explicitly.
	for _, p := range prefixes(family, "0.0.0.0/8", "::/128", "fe80::/10") {
		forbidden = append(forbidden, nft.Within(nft.SourceAddr, p))
	}
	for _, p := range prefixes(family, "ff00::/8") {
		forbidden = append(forbidden, nft.Within(nft.DestinationAddr, p))
	}
	if family == nft.IPv6 {
		forbidden = append(forbidden, nft.ICMPType(133, 137)) // router and neighbour discovery, redirects
	}
	c := nft.Chain{Name: "from-pods", Hook: &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityRaw}}
	for _, match := range forbidden {
		c.Rules = append(c.Rules, nft.Rule{nft.LinkLike(nft.InputLink, podLinkPrefix), match, nft.Do(nft.Verdict{Action: nft.Drop})})
	}
	return c
}

const (
	protoTCP = 6
	protoUDP = 17
)

// leaving masquerades connections that leave the cluster.
func leaving(family nft.Family, cfg Config) nft.Chain {
	c := nft.Chain{Name: "leaving"}
	stay := nft.Do(nft.Verdict{Action: nft.Return})
	inside := append(podRanges(cfg), cfg.ServiceCIDRs...)
	for _, p := range append(inside, prefixes(family, "224.0.0.0/4", "ff00::/8")...) {
		c.Rules = append(c.Rules, nft.Rule{nft.Within(nft.DestinationAddr, p), stay})
	}
	return nft.Chain{Name: c.Name, Rules: append(c.Rules,
		nft.Rule{nft.Translated(), nft.Masquerade()},
		nft.Rule{nft.In("direct-nodes", nft.Fields(nft.DestinationAddr)...), stay},
		nft.Rule{nft.Masquerade()},
	)}
}

// podRanges returns all known pod ranges.
func podRanges(cfg Config) []netip.Prefix {
	list := slices.Concat(cfg.ClusterCIDRs, cfg.PodCIDRs)
	for _, p := range cfg.Peers {
		list = append(list, p.PodCIDRs...)
	}
	return merge(list)
}

// merge sorts the prefixes and drops each prefix that another one contains.
func merge(list []netip.Prefix) []netip.Prefix {
	slices.SortFunc(list, func(a, b netip.Prefix) int {
		if a.Bits() != b.Bits() {
			return a.Bits() - b.Bits()
		}
		return a.Addr().Compare(b.Addr())
	})
	var out []netip.Prefix
	for _, p := range list {
		if !slices.ContainsFunc(out, func(o netip.Prefix) bool { return o.Overlaps(p) }) {
			out = append(out, p)
		}
	}
	return out
}
