package connlimit

import (
	"cmp"
	"net"
	"net/netip"
)

// Tally counts what clients use of a resource, so that a server can find the heaviest client. It counts by network, because one machine can
// use all addresses of an IPv6 /64. It also counts by address, because the pods of a node, or the machines of a LAN, share a /64.
// Its zero value is ready. It is not safe for concurrent use.
type Tally struct {
	networks  map[netip.Prefix]int
	addresses map[netip.Addr]int
}

// Load is what a client's network and its address use.
type Load struct{ Network, Address int }

// Compare orders loads by their network, and then by their address.
func (l Load) Compare(other Load) int {
	return cmp.Or(cmp.Compare(l.Network, other.Network), cmp.Compare(l.Address, other.Address))
}

// Add adds n, which may be negative, to a client's load.
func (t *Tally) Add(client netip.Addr, n int) {
	if t.networks == nil {
		t.networks = map[netip.Prefix]int{}
		t.addresses = map[netip.Addr]int{}
	}
	add(t.networks, NetworkOf(client), n)
	add(t.addresses, client, n)
}

func add[K comparable](counts map[K]int, key K, n int) {
	counts[key] += n
	if counts[key] == 0 {
		delete(counts, key)
	}
}

// Of returns a client's load.
func (t *Tally) Of(client netip.Addr) Load {
	return Load{Network: t.networks[NetworkOf(client)], Address: t.addresses[client]}
}

// AddressOf returns the IP address in a TCP address, without an IPv4-mapped prefix.
func AddressOf(a net.Addr) netip.Addr {
	tcp, _ := a.(*net.TCPAddr)
	return tcp.AddrPort().Addr().Unmap()
}

// NetworkOf returns an IPv4 address as a /32, and the /64 of an IPv6 address.
func NetworkOf(client netip.Addr) netip.Prefix {
	return netip.PrefixFrom(client, min(client.BitLen(), 64)).Masked()
}
