package daemon

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
)

// OwnAddress returns the machine's only global IPv4 address, or the source address of its default route.
// Addresses of bridges without a network card, such as those of Docker and libvirt, are ignored:
// they exist before the machine has an address of its own.
func OwnAddress() (netip.Addr, error) {
	found, err := global("/sys/class/net")
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the machine's address (or set advertise-address): %w", err)
	}
	if len(found) == 1 {
		return found[0], nil
	}
	// Connecting a UDP socket sends no packet; it only looks up the route.
	if conn, err := net.Dial("udp4", "192.0.2.1:9"); err == nil {
		defer conn.Close()
		if ap, err := netip.ParseAddrPort(conn.LocalAddr().String()); err == nil {
			return ap.Addr(), nil
		}
	}
	return netip.Addr{}, fmt.Errorf(
		"this machine has %d addresses and no default route; set advertise-address to the address that other machines use", len(found))
}

// global returns this machine's global IPv4 addresses, except on internal bridges. sys is the
// kernel's directory of network interfaces.
func global(sys string) ([]netip.Addr, error) {
	links, err := net.Interfaces()
	if err != nil {
		return nil, err
	}
	var found []netip.Addr
	for _, l := range links {
		if internal(filepath.Join(sys, l.Name)) {
			continue
		}
		addrs, err := l.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addrs {
			p, err := netip.ParsePrefix(a.String())
			if err == nil && p.Addr().Is4() && p.Addr().IsGlobalUnicast() && p.Bits() < 32 {
				found = append(found, p.Addr())
			}
		}
	}
	return found, nil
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
