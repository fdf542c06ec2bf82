package node

import (
	"cmp"
	"net/netip"

	"github.com/wherry-project/wherry/internal/network/netcheck"
)

// NetCheck returns the node's part in a check of the network.
func (n *Node) NetCheck() netcheck.Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := netcheck.Node{
		Name: n.cfg.Name, Addresses: n.shared.Addresses, Network: n.shared.Network, Domain: n.cluster.Domain, Upstreams: n.upstreams(),
	}
	for _, a := range n.networkBase().LocalAddresses {
		c.DNS = append(c.DNS, netip.AddrPortFrom(a, cmp.Or(n.cfg.DNSPort, 53)))
	}
	return c
}
