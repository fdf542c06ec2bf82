package daemon

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// Address is a global address of this machine, with the length of its network's prefix.
type Address struct {
	Interface string
	Prefix    netip.Prefix
	// Internal marks a bridge without a network card, such as those of Docker and libvirt. It has
	// an address before the machine has an address of its own.
	Internal bool
	// Tunnel marks a TAP device or an interface that is not Ethernet, as VPNs have.
	Tunnel bool
}

// Candidate reports whether the address may be advertised without any setting.
func (a Address) Candidate() bool {
	return !a.Internal && !a.Tunnel && a.Prefix.Addr().Is4() && a.Prefix.Bits() < 32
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
				dir := filepath.Join("/sys/class/net", l.Name)
				found = append(found, Address{Interface: l.Name, Prefix: p, Internal: internal(dir), Tunnel: tunnel(l, dir)})
			}
		}
	}
	return found, nil
}

// AddressFile is the file in a daemon's data directory that names the interface and address of its last start.
const AddressFile = "address"

// RememberAddress records an advertised IPv4 address for [OwnAddress], if an interface has it.
func RememberAddress(dataDir string, own ...netip.Addr) error {
	all, err := Addresses()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(a Address) bool { return a.Prefix.Addr().Is4() && slices.Contains(own, a.Prefix.Addr()) })
	if i < 0 {
		return nil
	}
	if all[i].Tunnel && slices.ContainsFunc(all, Address.Candidate) {
		return nil // a setting has chosen the VPN, and removing the setting must undo that
	}
	if former := formerAddress(dataDir); former.Interface == all[i].Interface && former.Prefix == all[i].Prefix {
		return nil
	}
	return atomicfile.Write(filepath.Join(dataDir, AddressFile), fmt.Appendln(nil, all[i].Interface, all[i].Prefix), 0o600)
}

// formerAddress returns the recorded address. A missing or damaged file must not stop the daemon, and gives the zero Address.
func formerAddress(dataDir string) Address {
	text, err := os.ReadFile(filepath.Join(dataDir, AddressFile))
	if err != nil {
		return Address{}
	}
	name, address, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	prefix, err := netip.ParsePrefix(address)
	if err != nil {
		return Address{}
	}
	return Address{Interface: name, Prefix: prefix}
}

// OwnAddress returns the IPv4 address of the named interface, and never that of another interface, which may have come up earlier.
// If name is empty, the daemon with this data directory keeps its former address, or else its former interface. At the first start,
// it gets the machine's only [Address.Candidate], or the source address of the default route.
func OwnAddress(name, dataDir string) (netip.Addr, error) {
	all, err := Addresses()
	if err != nil {
		return netip.Addr{}, fmt.Errorf("find the machine's address (or set advertise-address): %w", err)
	}
	if name != "" {
		return AddressOf(all, name)
	}
	former := formerAddress(dataDir)
	if _, err := net.InterfaceByName(former.Interface); err != nil {
		former.Interface = "" // renamed or removed
	}
	return chooseAddress(all, former, DefaultSource())
}

func chooseAddress(all []Address, former Address, defaultSource netip.Addr) (netip.Addr, error) {
	if slices.ContainsFunc(all, func(a Address) bool { return a.Prefix.Addr() == former.Prefix.Addr() }) {
		return former.Prefix.Addr(), nil
	}
	if a, err := AddressOf(all, former.Interface); err == nil {
		return a, nil
	}
	candidates := slices.DeleteFunc(slices.Clone(all), func(a Address) bool { return !a.Candidate() })
	// While the former interface waits for DHCP, a second network or a VPN may be up already.
	if len(candidates) == 1 && former.Interface == "" {
		return candidates[0].Prefix.Addr(), nil
	}
	viaTunnel := slices.ContainsFunc(all, func(a Address) bool { return a.Tunnel && a.Prefix.Addr() == defaultSource })
	noOtherChoice := len(candidates) == 0 && !former.Prefix.IsValid()
	if defaultSource.IsValid() && (!viaTunnel || noOtherChoice) {
		return defaultSource, nil
	}
	const remedy = "set advertise-address to the address that other machines use"
	if former.Interface != "" {
		return netip.Addr{}, fmt.Errorf("the interface %s has no IPv4 address; connect it, or %s", former.Interface, remedy)
	}
	return netip.Addr{}, fmt.Errorf("this machine has %d addresses and no default route, apart from VPNs; %s", len(candidates), remedy)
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

// tunnel reports whether an interface, with its directory in /sys, is of a kind that VPNs use.
func tunnel(l net.Interface, dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "tun_flags"))
	return err == nil || len(l.HardwareAddr) == 0 || l.Flags&net.FlagPointToPoint != 0
}
