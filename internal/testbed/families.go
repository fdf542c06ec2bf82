package testbed

import (
	"fmt"
	"net/netip"
)

// Families selects the address families of a testbed's hosts and cluster.
type Families string

// The choices. The zero value means IPv4.
const (
	IPv4      Families = "ipv4"
	IPv6      Families = "ipv6"
	DualStack Families = "dual"
)

// Address6 returns the IPv6 address that belongs to an address on the switch: fd00:99::2:1 for 10.99.2.1.
func Address6(a netip.Addr) netip.Addr {
	if a.Is6() {
		return a
	}
	b := a.As4()
	return netip.MustParseAddr(fmt.Sprintf("fd00:%d::%d:%d", b[1], b[2], b[3]))
}

// addresses returns all addresses of the host that has a.
func (f Families) addresses(a netip.Addr) []netip.Addr {
	if f == DualStack {
		return []netip.Addr{a, Address6(a)}
	}
	return []netip.Addr{a}
}

// onSwitch returns an address with the network of all hosts: 10.98.0.0/15 or fd00:98::/31.
func onSwitch(a netip.Addr) netip.Prefix {
	if a.Is6() {
		return netip.PrefixFrom(a, 31)
	}
	return netip.PrefixFrom(a, 15)
}

// ranges returns the lines of controld.yaml that select the families.
func (f Families) ranges() string {
	switch f {
	case IPv6:
		return "pod-cidr: fd00:244::/56\nservice-cidr: fd00:96::/112\n"
	case DualStack:
		return "pod-cidr: 10.244.0.0/16,fd00:244::/56\nservice-cidr: 10.96.0.0/16,fd00:96::/112\n"
	}
	return ""
}
