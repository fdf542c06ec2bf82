package daemon

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
)

// Address is a global address of this machine, with the length of its network's prefix.
type Address struct {
	Interface string
	Prefix    netip.Prefix
	// Internal marks a bridge without a network card, such as those of Docker and libvirt. It has
	// an address before the machine has an address of its own.
	Internal bool
}

// Candidate reports whether the address may be advertised without any setting.
func (a Address) Candidate() bool {
	return !a.Internal && a.Prefix.Addr().Is4() && a.Prefix.Bits() < 32
}

// Addresses returns the global addresses of all interfaces except loopback. An interface's primary address comes first.
func Addresses() ([]Address, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var found []Address
	for _, l := range links {
		if l.Flags&net.FlagLoopback != 0 {
			continue
		}
		addrs, err := l.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
				found = append(found, Address{l.Name, p, internal(filepath.Join("/sys/class/net", l.Name))})
			}
		}
	}
	return found, nil
}

// OwnAddress returns the IPv4 address of the named interface, and never that of another interface, which
// may have come up earlier. If name is empty, it returns the machine's only [Address.Candidate], or the
// source address of its default route.
func OwnAddress(name string) (netip.Addr, error) {
	all, err := Addresses()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the machine's address (or set advertise-address): %w", err)
	}
	if name != "" {
		return AddressOf(all, name)
	}
	found := slices.DeleteFunc(all, func(a Address) bool { return !a.Candidate() })
	if len(found) == 1 {
		return found[0].Prefix.Addr(), nil
	}
	if a := DefaultSource(); a.IsValid() {
		return a, nil
	}
	return netip.Addr{}, fmt.Errorf(
		"this machine has %d addresses and no default route; set advertise-address to the address that other machines use", len(found))
}

// AddressOf returns the primary IPv4 address of an interface.
func AddressOf(all []Address, name string) (netip.Addr, error) {
	for _, a := range all {
		if a.Interface == name && a.Prefix.Addr().Is4() {
			return a.Prefix.Addr(), nil
		}
	}
	return netip.Addr{}, fmt.Errorf(
		"advertise-interface: %s has no IPv4 address; if the interface has another name now, change the setting", name)
}

// DefaultSource returns the source address of the IPv4 default route, or the zero Addr.
func DefaultSource() netip.Addr {
	conn, err := net.Dial("udp4", "192.0.2.1:9") //nolint:noctx // sends no packet; it only looks up the route
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// internal reports whether an interface is a bridge without a network card.
func internal(link string) bool {
	_, err := os.Stat(filepath.Join(link, "bridge"))
	return err == nil && !card(link)
}

// card reports whether an interface is a network card or is based on one.
func card(link string) bool {
	if _, err := os.Stat(filepath.Join(link, "device")); err == nil {
		return true
	}
	below, err := filepath.Glob(filepath.Join(link, "lower_*"))
	return err == nil && slices.ContainsFunc(below, card)
}
