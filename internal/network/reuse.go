package network

import (
	"net/netip"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/network/link"
)

// scans records which addresses of the node's ranges may have tracked connections.
type scans struct {
	mu     sync.Mutex     // held during a scan; acquired before Network.mu
	ranges []netip.Prefix // of the last scan
	// used has the addresses that pods had during the last scan, or have got since.
	used map[netip.Addr]bool
}

// clean makes sure that no tracked connection has an address of a new pod. A previous pod's connections would reach the
// pod, and network policies accept tracked connections.
//
// A scan reads the kernel's whole table, so it cleans all free addresses at once. A free address stays clean, because
// its packets are dropped before the kernel stores a connection. So there is about one scan for each pass through the range,
// or through the addresses that a namespace reuses.
func (n *Network) clean(p Pod, ranges []netip.Prefix) error {
	s := &n.scans
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.ranges, ranges) || slices.ContainsFunc(p.Addresses, func(a netip.Addr) bool { return s.used[a] }) {
		keep := n.stillUsed(s.used, p.ID)
		free := func(a netip.Addr) bool { // the first address of a range is the node's
			return !keep[a] && slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(a) && a != r.Addr() })
		}
		err := n.links.ForgetConnections(func(c link.Connection) bool { return free(c.Source.Addr()) || free(c.Server.Addr()) })
		if err != nil {
			return err
		}
		s.ranges = ranges
		s.used = keep
	}
	for _, a := range p.Addresses {
		s.used[a] = true
	}
	return nil
}

// stillUsed returns the addresses of attached pods, and the addresses in used that are reserved for a pod other than except.
func (n *Network) stillUsed(used map[netip.Addr]bool, except string) map[netip.Addr]bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := map[netip.Addr]bool{}
	for _, p := range []*pool{&n.addrs.four, &n.addrs.six} {
		for a, id := range p.byAddr {
			_, attached := n.pods[id]
			usedByOther := used[a] && id != except
			if attached || usedByOther {
				out[a] = true
			}
		}
	}
	return out
}
