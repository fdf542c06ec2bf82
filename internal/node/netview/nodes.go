package netview

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// nodeSet has the cluster's nodes, as one of them sees them.
type nodeSet struct {
	own    string // the name of this node
	byName map[string]*corev1.Node
}

// self returns this node's object, or nil if it is not known.
func (c *nodeSet) self() *corev1.Node { return c.byName[c.own] }

// advertises reports whether an address is an advertised address of this node.
func (c *nodeSet) advertises(a netip.Addr) bool {
	self := c.self()
	return self != nil && slices.Contains(internalIPs(self), a)
}

// podRanges returns the pod ranges of this node, or nil until ranges are assigned.
func (c *nodeSet) podRanges() []netip.Prefix {
	if self := c.self(); self != nil {
		return prefixes(self)
	}
	return nil
}

// newHints returns an empty collection of the endpoints that are meant for this node or its zone.
func (c *nodeSet) newHints() hints {
	near := hints{node: c.own}
	if self := c.self(); self != nil {
		near.zone = self.Labels[corev1.LabelTopologyZone]
	}
	return near
}

// anyIn reports whether a range contains the address of a node.
func (c *nodeSet) anyIn(r netip.Prefix) bool {
	for _, n := range c.byName {
		if slices.ContainsFunc(internalIPs(n), r.Contains) {
			return true
		}
	}
	return false
}

// networkPeers returns the other nodes, sorted by name. Two nodes with the same range would stop the pod network of all
// nodes, so a range stays with this node, or else with the first node that has it.
func (c *nodeSet) networkPeers() (peers []network.Peer, unrouted map[string]string) {
	owners := map[netip.Prefix]string{}
	unrouted = map[string]string{}
	for _, r := range c.podRanges() {
		owners[r] = c.own
	}
	for _, name := range slices.Sorted(maps.Keys(c.byName)) {
		n := c.byName[name]
		p := network.Peer{Name: name, Addresses: internalIPs(n), MACs: macs(n)}
		if name == c.own || len(p.Addresses) == 0 || len(prefixes(n)) == 0 {
			continue
		}
		for _, r := range prefixes(n) {
			if owner := owners[r]; owner != "" {
				unrouted[name] = fmt.Sprintf("node %s has no route to the pods of node %s: its range %v is also that of node %s; "+
					"delete one of the two Node objects, so that the node registers with a new range", c.own, name, r, owner)
				continue
			}
			owners[r] = name
			p.PodCIDRs = append(p.PodCIDRs, r)
		}
		peers = append(peers, p)
	}
	return peers, unrouted
}

// peerAddresses returns the addresses of the other nodes. The result is not nil.
func (c *nodeSet) peerAddresses() []netip.Addr {
	out := make([]netip.Addr, 0, len(c.byName))
	for name, n := range c.byName {
		if name != c.own {
			out = append(out, internalIPs(n)...)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// others returns the addresses, in the family of ip, of the other nodes that serve all ports of a service.
func (c *nodeSet) others(s *svcproxy.Service, ip netip.Addr) (out []netip.Addr) {
	for name, n := range c.byName {
		own := internalIPs(n)
		i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is4() == ip.Is4() })
		if name != c.own && i >= 0 && servedPorts(n, s) == len(s.Ports) {
			out = append(out, own[i])
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}

// rank returns this node's position in a per-address order of all nodes. Every node computes the same
// order, and the order differs between addresses, so that the addresses are spread over the nodes.
func (c *nodeSet) rank(ip netip.Addr) int {
	score := func(node string) uint64 {
		h := fnv.New64a()
		h.Write([]byte(node + " " + ip.String()))
		return h.Sum64()
	}
	own := score(c.own)
	before := 0
	for node := range c.byName {
		if cmp.Or(cmp.Compare(score(node), own), cmp.Compare(node, c.own)) < 0 {
			before++
		}
	}
	return before
}

// sameNetworking reports whether two versions of a node agree in everything that the network of other nodes depends on.
func sameNetworking(a, b *corev1.Node) bool {
	return slices.Equal(internalIPs(a), internalIPs(b)) &&
		slices.Equal(prefixes(a), prefixes(b)) &&
		slices.Equal(macs(a), macs(b)) &&
		excludedFromBalancers(a) == excludedFromBalancers(b) &&
		a.Annotations[claims.ReplicaKey] == b.Annotations[claims.ReplicaKey]
}

func internalIPs(n *corev1.Node) []netip.Addr {
	var list []string
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			list = append(list, a.Address)
		}
	}
	return addresses(list)
}
