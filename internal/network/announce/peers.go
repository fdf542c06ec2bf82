package announce

import (
	"net/netip"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/vip"
)

// peers tracks the nodes to which this node forwards connections. A peer receives connections only while it
// answers probes, which also proves that it is on the same segment.
type peers struct {
	all map[netip.Addr]*peer
	// changed is set when a peer starts or stops answering.
	changed bool
}

type peer struct {
	mac    link.MAC
	silent int // steps since its last answer
}

// set replaces the peers. If alive is set, new peers count as alive before their first answer.
func (ps *peers) set(nodes []netip.Addr, alive bool) {
	former := ps.all
	ps.all = make(map[netip.Addr]*peer, len(nodes))
	for _, a := range nodes {
		p := former[a]
		if p == nil {
			p = &peer{mac: link.Broadcast}
			ps.changed = true
			if !alive {
				p.silent = vip.Patience + 1
			}
		}
		ps.all[a] = p
	}
}

func (ps *peers) alive(a netip.Addr) bool {
	return ps.all[a] != nil && ps.all[a].silent <= vip.Patience
}

// step calls probe for each peer that is due. A peer that has long been silent is probed only every vip.Repeat steps.
func (ps *peers) step(probe func(netip.Addr, link.MAC)) {
	for a, p := range ps.all {
		p.silent++
		if p.silent == vip.Patience+1 {
			p.mac = link.Broadcast
			ps.changed = true
		}
		if p.silent < vip.Repeat || p.silent%vip.Repeat == 0 {
			probe(a, p.mac)
		}
	}
}

func (ps *peers) answered(a netip.Addr, by link.MAC) {
	if p := ps.all[a]; p != nil {
		ps.changed = ps.changed || !ps.alive(a)
		p.mac = by
		p.silent = 0
	}
}
