package announce

import (
	"bytes"
	"crypto/sha256"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/nft"
)

const (
	// buckets is the number of hash buckets over which the connections to an address are spread.
	buckets = 128
	// idle is how long an idle TCP connection stays pinned to its node. Afterwards its packets go to the
	// owner of its bucket, which is the same node unless nodes were added or removed.
	idle = 10 * time.Minute
)

// render returns a node's table for the addresses of one family, or nil if addresses is empty. The table
// refuses connections that the service rules have not translated.
func render(node netip.Addr, uplink string, addresses []Address) *nft.Table {
	if len(addresses) == 0 {
		return nil
	}
	f := nft.FamilyOf(node)
	var all []netip.Addr
	for _, a := range addresses {
		all = append(all, a.IP)
	}
	to := nft.In("addresses", nft.Fields(nft.DestinationAddr)...)
	arrived := nft.Is(nft.InputLink, nft.IfName(uplink))
	refuse := nft.Do(nft.Verdict{Action: nft.Jump, Chain: "refuse"})
	hook := func(at nft.HookPoint, priority int, rules ...nft.Rule) nft.Chain {
		return nft.Chain{Name: at.String(), Hook: &nft.Hook{Type: "filter", At: at, Priority: priority}, Rules: rules}
	}
	t := &nft.Table{Family: f, Name: tableName, Sets: []nft.Set{f.AddrSet("addresses", all)}, Chains: []nft.Chain{
		{Name: "refuse", Rules: []nft.Rule{{nft.RejectTCP()}, {nft.IsNot(nft.L4Proto, f.ICMP()), nft.RejectICMP()}}},
		// When the holder connects to the address, the kernel also chooses it as the source, so the answers arrive there.
		hook(nft.Input, nft.PriorityFilter, nft.Rule{to, nft.Established(), nft.Do(nft.Verdict{Action: nft.Accept})}, nft.Rule{to, refuse}),
		// Packets that the holder has forwarded to this node must not be routed back to the holder.
		hook(nft.Forward, nft.PriorityFilter, nft.Rule{to, arrived, nft.Opening(), refuse},
			nft.Rule{to, arrived, nft.Do(nft.Verdict{Action: nft.Drop})}),
	}}
	if slices.ContainsFunc(addresses, func(a Address) bool { return a.Shared }) {
		spread := nft.Rule{to, arrived, nft.ToLocal(), nft.Do(nft.Verdict{Action: nft.GoTo, Chain: "spread"})}
		t.Chains = append(t.Chains, hook(nft.Prerouting, nft.PriorityMangle+1, spread))
		addSpread(t, node, addresses)
	}
	return t
}

// addSpread adds the chain in which a holder forwards connections to other nodes. The node's own buckets have no entry.
func addSpread(t *nft.Table, node netip.Addr, addresses []Address) {
	addr := t.Family.AddrType()
	nodes := nft.Set{Name: "nodes", Key: []nft.Type{addr, nft.TypeMark}, Value: []nft.Type{addr}}
	flows := nft.Set{Name: "flows", Key: []nft.Type{addr, nft.TypePort, addr, nft.TypePort}, Value: []nft.Type{addr}, Dynamic: true}
	accept := nft.Do(nft.Verdict{Action: nft.Accept})
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	rules := []nft.Rule{{nft.Established(), accept}}
	tooBig := nft.ICMPType(3, 3)
	if node.Is6() {
		tooBig = nft.ICMPType(2, 2)
	}
	for _, a := range addresses {
		others := slices.Clip(a.Others)
		for _, o := range others { // an ICMP "packet too big" may concern any node's connection
			rules = append(rules, nft.Rule{tooBig, nft.Is(nft.DestinationAddr, nft.Addr(a.IP)), nft.CopyTo(o)})
		}
		if !a.Standby && len(others) > 0 {
			others = append(others, node)
		}
		for b := 0; b < buckets && len(others) > 0; b++ {
			if o := owner(b, others); o != node {
				nodes.Elements = append(nodes.Elements, nft.Element{Key: nft.Addr(a.IP) + nft.Mark(uint32(b)), Value: nft.Addr(o)})
			}
		}
	}
	bucket := append(nft.Fields(nft.DestinationAddr), nft.ClientHash(buckets))
	flow := nft.Fields(nft.SourceAddr, nft.SourcePort, nft.DestinationAddr, nft.DestinationPort)
	tcp := nft.Is(nft.L4Proto, nft.Proto(unix.IPPROTO_TCP))
	t.Sets = append(t.Sets, nodes, flows)
	t.Chains = append(t.Chains, nft.Chain{Name: "spread", Rules: append(rules,
		nft.Rule{nft.Is(nft.L4Proto, t.Family.ICMP()), accept},
		nft.Rule{nft.Opening(), nft.Forget(flows.Name, flow...)},
		nft.Rule{tcp, nft.Remember(flows.Name, flow, idle, flows.Name, flow), nft.CopyToMap(flows.Name, flow...), drop},
		nft.Rule{tcp, nft.Remember(flows.Name, flow, idle, nodes.Name, bucket)},
		nft.Rule{nft.CopyToMap(nodes.Name, bucket...), drop},
	)})
}

// owner returns the node of a bucket, by rendezvous hashing: if a node is added or removed, only its buckets move.
func owner(bucket int, nodes []netip.Addr) netip.Addr {
	score := func(a netip.Addr) []byte {
		sum := sha256.Sum256(append(a.AsSlice(), byte(bucket)))
		return sum[:]
	}
	return slices.MaxFunc(nodes, func(a, b netip.Addr) int { return bytes.Compare(score(a), score(b)) })
}
