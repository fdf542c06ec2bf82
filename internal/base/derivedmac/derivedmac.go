// Package derivedmac derives the hardware addresses of virtual links from IP addresses, so that every machine can compute them.
// IPv6 addresses are hashed to 40 bits: an attacker can search for an address that gives the same result as another.
package derivedmac

import (
	"crypto/sha256"
	"net"
	"net/netip"
)

// Node returns the hardware address of the VXLAN device of the node with an address.
func Node(a netip.Addr) net.HardwareAddr { return derive(0x0e, a) }

// Pod returns the hardware address of the link of the pod with an address.
func Pod(a netip.Addr) net.HardwareAddr { return derive(0x0a, a) }

func derive(first byte, a netip.Addr) net.HardwareAddr {
	if a.Is6() {
		sum := sha256.Sum256(a.AsSlice())
		return append(net.HardwareAddr{first}, sum[:5]...)
	}
	b := a.As4()
	return net.HardwareAddr{first, 0x57, b[0], b[1], b[2], b[3]}
}
