package replicalink

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// peer is a peer of the WireGuard device.
type peer struct {
	// endpoint is invalid if the peer's address is not known. The device then learns the address from the peer's handshake.
	endpoint netip.AddrPort
	// allowed has the sorted addresses on the link that belong to the peer.
	allowed []netip.Addr
}

// wanted is the desired state of the link.
type wanted struct {
	// own is this node's address on the link, and outer its address in the network.
	own, outer netip.Addr
	// volumes has no Peer where that node must not be admitted.
	volumes []Volume
	peers   map[key]peer
	// endpoints has the peers' addresses in the network.
	endpoints []netip.Addr
	// keys has the keys of the usable nodes, and problems says why the other nodes are not usable. Both are by name.
	keys     map[string]key
	problems map[string]string
}

// plan returns the desired state. A node's announcement affects only the volumes that the node has.
func plan(volumes []Volume, nodes Nodes) wanted {
	w := wanted{
		own:      Address(nodes.Self),
		outer:    slices.MinFunc(nodes.Addresses, netip.Addr.Compare), // IPv4 sorts first
		peers:    map[key]peer{},
		keys:     map[string]key{},
		problems: map[string]string{},
	}
	names := map[string]bool{}
	for _, v := range volumes {
		if v.Peer != "" {
			names[v.Peer] = true
		}
	}
	sorted := slices.Sorted(maps.Keys(names))
	clashes := clashing(append([]string{nodes.Self}, sorted...))
	for _, node := range sorted {
		if other := clashes[node]; other != "" {
			w.problems[node] = fmt.Sprintf("the names %s and %s give the same address on the link for replicas: "+
				"remove either node, and join it under another name", node, other)
			continue
		}
		w.addPeer(node, nodes.Others[node])
	}
	for _, v := range volumes {
		if clashes[v.Peer] != "" {
			v.Peer = ""
		}
		w.volumes = append(w.volumes, v)
	}
	return w
}

// clashing maps each name whose address is not unique to another name with that address.
func clashing(names []string) map[string]string {
	clashes := map[string]string{}
	owners := map[netip.Addr]string{}
	for _, node := range names {
		if owner, taken := owners[Address(node)]; taken {
			clashes[node] = owner
			clashes[owner] = node
		}
		owners[Address(node)] = node
	}
	return clashes
}

func (w *wanted) addPeer(node string, announced Node) {
	k, ok := parseKey(announced.Key)
	if !ok {
		w.problems[node] = fmt.Sprintf("node %s has announced no WireGuard key: check that its noded runs, and read its log", node)
		return
	}
	i := slices.IndexFunc(announced.Addresses, func(a netip.Addr) bool { return a.Is4() == w.outer.Is4() })
	if i < 0 {
		w.problems[node] = fmt.Sprintf("node %s has no address of the family of %v: "+
			"give either all nodes an IPv4 advertise-address, or no node", node, w.outer)
		return
	}
	w.keys[node] = k
	w.endpoints = append(w.endpoints, announced.Addresses[i])
	p, shared := w.peers[k]
	p.endpoint = netip.AddrPortFrom(announced.Addresses[i], Port)
	if shared {
		// A node has copied another node's key. Only the key's owner can complete a handshake, which then reveals its address.
		p.endpoint = netip.AddrPort{}
	}
	p.allowed = append(p.allowed, Address(node))
	slices.SortFunc(p.allowed, netip.Addr.Compare)
	w.peers[k] = p
}
