package link

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The labels of addresses that do not belong to the node itself.
const (
	// ClusterLabel marks permanent addresses on lo that every node has.
	ClusterLabel = "lo:wherry"
	// ServiceLabel marks the addresses of services. They have a lifetime.
	ServiceLabel = "lo:wherry-lb"
	// APILabel marks the API's address, which a member holds. It has a lifetime.
	APILabel = "lo:wherry-api"
)

// Loopback is the index of lo in every namespace.
const Loopback = 1

// IPv6 addresses have neither labels nor a scope that can be chosen. A deprecated address is not chosen as a
// source either, and this unusual combination of flags stands in for the label. APILabel adds IFA_F_HOMEADDRESS.
const labelFlags = unix.IFA_F_DEPRECATED | unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE

// Address is an address of a link.
type Address struct {
	Link   int // index
	Prefix netip.Prefix
	// HostScope prevents the kernel from choosing the address as the source of traffic through
	// other links.
	HostScope bool
	// Label identifies the owner of the address. It begins with the link's name and a colon and
	// has at most 15 bytes. IPv6 addresses can have only the labels above, with HostScope.
	Label string
	// Lifetime is the time after which the kernel removes the address; 0 means never. It is rounded up to seconds.
	Lifetime time.Duration
}

// AddressTable has the addresses of all links of a namespace.
type AddressTable struct{ nl *netlink.Handle }

// List returns all addresses, except IPv6's link-local ones.
func (t AddressTable) List() ([]Address, error) {
	list, err := complete(func() ([]netlink.Addr, error) { return t.nl.AddrList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	out := make([]Address, 0, len(list))
	for _, a := range list {
		if address := addrFrom(a); address.Prefix.Addr().Is4() || !address.Prefix.Addr().IsLinkLocalUnicast() {
			out = append(out, address)
		}
	}
	return out, nil
}

func addrFrom(m netlink.Addr) Address {
	a := Address{Link: m.LinkIndex, Prefix: prefixOf(m.IPNet), HostScope: m.Scope == unix.RT_SCOPE_HOST, Label: m.Label}
	switch {
	case a.Prefix.Bits() != 128 || m.Flags&labelFlags != labelFlags:
	case m.Flags&unix.IFA_F_HOMEADDRESS != 0:
		a.HostScope = true
		a.Label = APILabel
	case m.Flags&unix.IFA_F_PERMANENT == 0:
		a.HostScope = true
		a.Label = ServiceLabel
	case a.Link == Loopback:
		a.HostScope = true
		a.Label = ClusterLabel
	}
	return a
}

// Add adds an address to a link. Adding an existing address renews its lifetime. IPv6 addresses can
// be used at once, without duplicate address detection.
func (t AddressTable) Add(a Address) error {
	if err := t.nl.AddrReplace(at(a.Link), addrMessage(a)); err != nil && !exists(err) {
		return fmt.Errorf("add address %v: %w", a.Prefix, err)
	}
	return nil
}

// Delete removes an address from a link.
func (t AddressTable) Delete(a Address) error {
	if err := t.nl.AddrDel(at(a.Link), addrMessage(a)); err != nil && !gone(err) {
		return fmt.Errorf("delete address %v: %w", a.Prefix, err)
	}
	return nil
}

func addrMessage(a Address) *netlink.Addr {
	m := &netlink.Addr{IPNet: ipNet(a.Prefix), Label: a.Label}
	if a.HostScope {
		m.Scope = unix.RT_SCOPE_HOST
	}
	m.ValidLft = int((a.Lifetime + time.Second - 1) / time.Second)
	m.PreferedLft = m.ValidLft
	if a.Prefix.Addr().Is6() {
		m.Label = ""
		m.Flags = unix.IFA_F_NODAD
		if a.Prefix.IsSingleIP() {
			m.Flags |= unix.IFA_F_NOPREFIXROUTE
		}
		if a.Label == APILabel {
			m.Flags |= unix.IFA_F_HOMEADDRESS
		}
		if a.HostScope {
			forever := uint32(math.MaxUint32)
			m.PreferedLft = 0
			m.ValidLft = cmp.Or(m.ValidLft, int(forever))
		}
	}
	return m
}

// at returns a link that has only an index, which saves a lookup.
func at(index int) netlink.Link {
	return &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
}
