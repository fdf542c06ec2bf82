package replicalink

import (
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// The sets of the tables.
const (
	setEndpoints = "endpoints"  // the peers' addresses in the network
	setOwnPorts  = "own-ports"  // the ports of all volumes
	setAdmitted  = "admitted"   // a peer's address on the link, and this node's port
	setPeerPorts = "peer-ports" // a peer's address on the link, and the peer's port
)

// render returns the table of a family, or nil if the family needs no table.
//
// No packet of the link is tracked, neither inside nor outside the tunnel. So a host port or a Service cannot divert the packets,
// and a full table of connections cannot stop a volume.
func render(family nft.Family, w wanted) *nft.Table {
	if family != nft.IPv4 && !family.Has(w.outer) {
		return nil
	}
	var r rules
	t := &nft.Table{Family: family, Name: name}
	if family == nft.IPv4 {
		r.guardLink(t, w)
	}
	if family.Has(w.outer) {
		r.passTunnel(t, w)
	}
	hook := func(at nft.HookPoint, priority int, list []nft.Rule) {
		if len(list) > 0 {
			point := &nft.Hook{Type: "filter", At: at, Priority: priority}
			t.Chains = append(t.Chains, nft.Chain{Name: at.String(), Hook: point, Rules: list})
		}
	}
	hook(nft.Prerouting, nft.PriorityRaw, r.prerouting)
	hook(nft.Input, network.PriorityPass, r.input)
	hook(nft.Forward, nft.PriorityFilter, r.forward)
	hook(nft.Output, nft.PriorityRaw, r.output)
	hook(nft.Postrouting, nft.PriorityFilter, r.postrouting)
	return t
}

// rules has the rules of each hook.
type rules struct{ prerouting, input, forward, output, postrouting []nft.Rule }

// passTunnel lets WireGuard's own packets pass.
func (r *rules) passTunnel(t *nft.Table, w wanted) {
	t.Sets = append(t.Sets, t.Family.AddrSet(setEndpoints, w.endpoints))
	tunnel := func(peerAt nft.Field, rest ...nft.Statement) nft.Rule {
		return append(nft.Rule{
			nft.Is(nft.L4Proto, nft.Proto(unix.IPPROTO_UDP)),
			nft.Is(nft.DestinationPort, nft.Port(Port)),
			nft.Is(nft.SourcePort, nft.Port(Port)),
			nft.In(setEndpoints, nft.Fields(peerAt)...),
		}, rest...)
	}
	r.prerouting = append(r.prerouting, tunnel(nft.SourceAddr, nft.ToLocal(), nft.Untrack()))
	r.input = append(r.input, tunnel(nft.SourceAddr, nft.AddMark(network.PassMark)))
	r.output = append(r.output, tunnel(nft.DestinationAddr, nft.Untrack()))
}

// guardLink admits only the volumes' connections to the device and to the node's address on it. Both nodes of a volume connect
// to the other node's port. The rules at input and postrouting see a packet after a Service has translated its destination.
func (r *rules) guardLink(t *nft.Table, w wanted) {
	arrived := nft.Is(nft.InputLink, nft.IfName(name))
	leaving := nft.Is(nft.OutputLink, nft.IfName(name))
	own := nft.Addr(w.own)
	notTCP := nft.IsNot(nft.L4Proto, nft.Proto(unix.IPPROTO_TCP))
	accept := nft.Do(nft.Verdict{Action: nft.Accept})
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	t.Sets = append(t.Sets, portSets(w.volumes)...)
	t.Chains = append(t.Chains, nft.Chain{Name: "from-link", Rules: []nft.Rule{
		{nft.IsNot(nft.DestinationAddr, own), drop},
		{notTCP, drop},
		{nft.In(setAdmitted, nft.Fields(nft.SourceAddr, nft.DestinationPort)...), accept},
		{nft.In(setOwnPorts, nft.Fields(nft.DestinationPort)...), drop},
		{nft.Opening(), drop},
		{nft.In(setPeerPorts, nft.Fields(nft.SourceAddr, nft.SourcePort)...), accept},
		{drop},
	}}, nft.Chain{Name: "to-link", Rules: []nft.Rule{
		{nft.FromProcess(), drop}, // such as a pod in the node's network, also if it listens on a volume's port
		{notTCP, drop},
		{nft.In(setPeerPorts, nft.Fields(nft.DestinationAddr, nft.DestinationPort)...), accept},
		{nft.In(setAdmitted, nft.Fields(nft.DestinationAddr, nft.SourcePort)...), accept},
		{drop},
	}})
	r.prerouting = append(r.prerouting, nft.Rule{arrived, nft.Untrack(), nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "from-link"})})
	r.input = append(r.input,
		nft.Rule{arrived, nft.AddMark(network.PassMark), accept},
		nft.Rule{nft.Is(nft.DestinationAddr, own), drop},
	)
	r.forward = append(r.forward, nft.Rule{leaving, drop})
	r.output = append(r.output, nft.Rule{leaving, nft.Untrack()})
	r.postrouting = append(r.postrouting,
		nft.Rule{leaving, nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "to-link"})},
		nft.Rule{nft.Is(nft.SourceAddr, own), drop}, // without the route to a peer, the data would leave unencrypted
	)
}

func portSets(volumes []Volume) []nft.Set {
	pair := []nft.Type{nft.TypeAddr, nft.TypePort}
	ownPorts := nft.Set{Name: setOwnPorts, Key: []nft.Type{nft.TypePort}}
	admitted := nft.Set{Name: setAdmitted, Key: pair}
	peerPorts := nft.Set{Name: setPeerPorts, Key: pair}
	reported := map[nft.Data]bool{} // a peer may report the same port for several volumes
	for _, v := range volumes {
		ownPorts.Elements = append(ownPorts.Elements, nft.Element{Key: nft.Port(v.Port)})
		if v.Peer == "" {
			continue
		}
		peer := nft.Addr(Address(v.Peer))
		admitted.Elements = append(admitted.Elements, nft.Element{Key: peer + nft.Port(v.Port)})
		if remote := peer + nft.Port(v.PeerPort); v.PeerPort != 0 && !reported[remote] {
			reported[remote] = true
			peerPorts.Elements = append(peerPorts.Elements, nft.Element{Key: remote})
		}
	}
	return []nft.Set{ownPorts, admitted, peerPorts}
}
