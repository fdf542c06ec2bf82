package network

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// maxMACs limits how many MAC addresses a node reports.
const maxMACs = 16

// MACs returns the MAC addresses from which the node's packets reach the other nodes on its segments: those of the links in
// the networks of its addresses, and of their members if the links are bonds.
func (n *Network) MACs(own []netip.Addr) ([]string, error) {
	addresses, err := n.links.Addresses.List()
	if err != nil {
		return nil, err
	}
	var links []link.Link
	for _, a := range addresses {
		if !slices.ContainsFunc(own, a.Prefix.Contains) {
			continue
		}
		l, err := n.links.ByIndex(a.Link)
		if err != nil {
			return nil, err
		}
		links = append(links, l)
		if l.Kind == "bond" {
			all, err := n.links.Links()
			if err != nil {
				return nil, err
			}
			links = append(links, slices.DeleteFunc(all, func(member link.Link) bool { return member.Master != l.Index })...)
		}
	}
	var out []string
	for _, l := range links {
		if l.Ethernet() && len(out) < maxMACs && !slices.Contains(out, l.MAC.String()) {
			out = append(out, l.MAC.String())
		}
	}
	slices.Sort(out)
	return out, nil
}

// senders tells the packets of nodes on a shared segment from those of other machines. The source address cannot:
// a node also sends the packets of its pods, and every machine can forge them.
type senders struct {
	macs  map[link.MAC]bool
	nodes []netip.Addr // of the nodes that have macs
	// sources maps the addresses and pod ranges of nodes that have reported no MAC addresses to their link.
	sources map[netip.Prefix]string
}

func sendersOf(cfg Config, k kernelState) senders {
	s := senders{macs: map[link.MAC]bool{}, sources: map[netip.Prefix]string{}}
	for _, p := range cfg.Peers {
		for _, a := range p.Addresses {
			switch on, shared := k.segment(sameFamily(cfg.Addresses, a), a); {
			case !shared:
			case len(p.MACs) > 0:
				s.nodes = append(s.nodes, a)
				for _, mac := range p.MACs[:min(len(p.MACs), maxMACs)] {
					s.macs[mac] = true
				}
			default:
				for _, source := range append(nft.FamilyOf(a).Prefixes(p.PodCIDRs), host(a)) {
					s.sources[source] = on.Name
				}
			}
		}
	}
	return s
}

const setMACs, setSegment = "node-macs", "segment-nodes"

// addOutside adds the chains that keep other machines out of the pod network.
func addOutside(t *nft.Table, cfg Config, s senders, tunnel bool) {
	macs := nft.Set{Name: setMACs, Key: []nft.Type{nft.TypeMAC}}
	for mac := range s.macs {
		macs.Elements = append(macs.Elements, nft.Element{Key: nft.MAC(mac)})
	}
	t.Sets = append(t.Sets, macs, t.Family.AddrSet(setSegment, s.nodes))
	t.Chains = append(t.Chains, fromOutside(t.Family, cfg, s, tunnel), forgedNodes(t.Family))
}

// forgedNodes keeps a host port or a node port from passing on a node's address that another machine has forged. Answers pass, because
// the other machine may be the address's real owner.
func forgedNodes(family nft.Family) nft.Chain {
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	toPod := nft.LinkLike(nft.OutputLink, podLinkPrefix)
	rules := []nft.Rule{
		{nft.Established(), nft.Do(nft.Verdict{Action: nft.Accept})},
		{
			nft.In(setSegment, nft.Fields(nft.SourceAddr)...), toPod, nft.IsNot(nft.InputLink, nft.IfName(vxlanName)),
			nft.SenderNotIn(setMACs), drop,
		},
	}
	if family == nft.IPv6 { // the kernel does this by itself only for IPv4
		rules = append(rules, nft.Rule{toPod, nft.FromLocal(), drop})
	}
	return nft.Chain{Name: "forged-nodes", Hook: &nft.Hook{Type: "filter", At: nft.Forward, Priority: nft.PriorityFilter}, Rules: rules}
}

// fromOutside runs before any address is translated. The chains from-pods and vxlan check the packets of the links that it trusts.
func fromOutside(family nft.Family, cfg Config, s senders, tunnel bool) nft.Chain {
	accept := nft.Do(nft.Verdict{Action: nft.Accept})
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	dropRanges := func(list []netip.Prefix) (out []nft.Rule) {
		for _, p := range list {
			out = append(out, nft.Rule{nft.Within(nft.DestinationAddr, p), drop}, nft.Rule{nft.Within(nft.SourceAddr, p), drop})
		}
		return out
	}
	rules := []nft.Rule{{nft.Is(nft.InputLink, nft.IfName("lo")), accept}}
	rules = append(rules, dropRanges(prefixes(family, "127.0.0.0/8"))...) // see routeLoopback
	// A program with a dual-stack socket would take an IPv4-mapped source for that IPv4 address.
	rules = append(rules, dropRanges(prefixes(family, "::ffff:0:0/96"))...)
	rules = append(rules,
		nft.Rule{nft.LinkLike(nft.InputLink, podLinkPrefix), accept},
		nft.Rule{nft.Is(nft.InputLink, nft.IfName(vxlanName)), accept},
		nft.Rule{nft.SenderIn(setMACs), accept},
	)
	for _, p := range family.Prefixes(slices.SortedFunc(maps.Keys(s.sources), netip.Prefix.Compare)) {
		rules = append(rules, nft.Rule{nft.Within(nft.SourceAddr, p), nft.Is(nft.InputLink, nft.IfName(s.sources[p])), accept})
	}
	if tunnel {
		rules = append(rules, nft.Rule{
			nft.Is(nft.L4Proto, nft.Proto(protoUDP)), nft.Is(nft.DestinationPort, nft.Port(cfg.VXLANPort)),
			nft.In(setSegment, nft.Fields(nft.SourceAddr)...), drop,
		})
	}
	for _, p := range cfg.Clients {
		rules = append(rules, nft.Rule{nft.Within(nft.SourceAddr, p), accept})
	}
	rules = append(rules, dropRanges(append(podRanges(cfg), cfg.ServiceCIDRs...))...)
	return nft.Chain{Name: "from-outside", Hook: &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityRaw}, Rules: rules}
}

// masqueradeClients masquerades the connections of Config.Clients to a cluster IP if the endpoint is on another machine,
// which would otherwise answer the client directly, from its own address.
func masqueradeClients(cfg Config) nft.Chain {
	skip := nft.Do(nft.Verdict{Action: nft.Return})
	var otherAddress nft.Rule
	for _, p := range cfg.ServiceCIDRs {
		otherAddress = append(otherAddress, nft.OriginallyOutside(p))
	}
	c := nft.Chain{Name: "clients", Rules: []nft.Rule{
		append(otherAddress, skip), {nft.LinkLike(nft.OutputLink, podLinkPrefix), skip}, {nft.FromLocal(), skip},
	}}
	for _, p := range podRanges(cfg) {
		c.Rules = append(c.Rules, nft.Rule{nft.Within(nft.SourceAddr, p), skip})
	}
	for _, p := range cfg.Clients {
		c.Rules = append(c.Rules, nft.Rule{nft.Within(nft.SourceAddr, p), nft.Masquerade()})
	}
	return c
}

// addDNS refuses connections to other ports of the cluster DNS's address, where every program that listens on all of the node's
// addresses would answer.
func addDNS(t *nft.Table, cfg Config) {
	if len(cfg.LocalAddresses) == 0 {
		return
	}
	accept := nft.Do(nft.Verdict{Action: nft.Accept})
	t.Sets = append(t.Sets, t.Family.AddrSet("dns", cfg.LocalAddresses))
	t.Chains = append(t.Chains, nft.Chain{
		Name: "dns", Hook: &nft.Hook{Type: "filter", At: nft.Input, Priority: nft.PriorityFilter + 1}, // after a firewall
		Rules: []nft.Rule{
			{nft.NotIn("dns", nft.Fields(nft.DestinationAddr)...), accept},
			{nft.Established(), accept}, // the node's own queries come from the same address
			{nft.Is(nft.L4Proto, t.Family.ICMP()), accept},
			{nft.Is(nft.DestinationPort, nft.Port(dnsPort)), accept},
			{nft.RejectTCP()},
			{nft.RejectICMP()},
		},
	})
}
