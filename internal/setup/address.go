package setup

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/daemon"
)

// advertised says how the daemons find their address. With neither field, they use [daemon.OwnAddress].
type advertised struct {
	Address   string `json:"advertise-address"`
	Interface string `json:"advertise-interface"`
}

// network describes the machine's network interfaces and routes.
type network struct {
	all []daemon.Address
	// toMember and toInternet are the source addresses of the route to a member and of the default route,
	// if these exist.
	toMember, toInternet netip.Addr
	// vagrant means that the machine is a Vagrant box, whose default route leads through the interface for
	// `vagrant ssh`.
	vagrant bool
}

// isSharedNAT reports whether ip is the address that VirtualBox gives to every machine behind its NAT.
func isSharedNAT(ip netip.Addr) bool { return ip == netip.MustParseAddr("10.0.2.15") }

// isManagement reports whether an address is on the interface through which Vagrant manages a machine.
func (n network) isManagement(a daemon.Address) bool {
	ip := a.Prefix.Addr()
	if isSharedNAT(ip) {
		return true
	}
	libvirt := netip.MustParsePrefix("192.168.121.0/24")
	underVagrant := n.vagrant || libvirt.Contains(ip)
	return underVagrant && ip == n.toInternet
}

// choose returns the machine's address, and the setting with which the daemons find it at every start. The
// setting names the interface if possible, because DHCP may change the address.
func (n network) choose(given advertised) (netip.Addr, advertised, error) {
	switch {
	case given.Address != "":
		first, _, _ := strings.Cut(given.Address, ",")
		a, err := netip.ParseAddr(strings.TrimSpace(first))
		if err != nil {
			return a, given, fmt.Errorf("advertise-address %q: must be an IP address, "+
				"or an IPv4 and an IPv6 address with a comma", given.Address)
		}
		return a, given, nil
	case given.Interface != "":
		a, err := daemon.AddressOf(n.all, given.Interface)
		return a, given, err
	}
	candidates := slices.DeleteFunc(slices.Clone(n.all), func(a daemon.Address) bool { return !a.Candidate() })
	chosen, err := n.best(candidates)
	if err != nil {
		return netip.Addr{}, advertised{}, err
	}
	a := chosen.Prefix.Addr()
	if len(candidates) == 1 && candidates[0] == chosen {
		return a, advertised{}, nil // so the only interface may get another name
	}
	if primary, _ := daemon.AddressOf(n.all, chosen.Interface); primary != a {
		return a, advertised{Address: a.String()}, nil
	}
	return a, advertised{Interface: chosen.Interface}, nil
}

// best returns the address at which the cluster's other machines most likely reach this machine.
func (n network) best(candidates []daemon.Address) (daemon.Address, error) {
	preferred := slices.DeleteFunc(slices.Clone(candidates), n.isManagement)
	// The interface that reaches the member is right, even a VPN's, unless it is behind VirtualBox's NAT.
	avoidNAT := isSharedNAT(n.toMember) && len(preferred) > 0
	if a, ok := findIPv4(n.all, n.toMember); ok && !avoidNAT {
		return a, nil
	}
	if len(preferred) == 0 {
		preferred = candidates
	}
	if a, ok := findIPv4(preferred, n.toInternet); ok {
		return a, nil
	}
	switch len(preferred) {
	case 0:
		if a, ok := findIPv4(n.all, n.toInternet); ok { // some providers assign a /32
			return a, nil
		}
		return daemon.Address{}, errors.New(
			"this machine has no IPv4 address: connect it to a network, or pass --advertise-address")
	case 1:
		return preferred[0], nil
	}
	var list []string
	for _, a := range preferred {
		list = append(list, fmt.Sprintf("%s (%s)", a.Interface, a.Prefix.Addr()))
	}
	return daemon.Address{}, fmt.Errorf("which network do the cluster's machines share? "+
		"Pass --advertise-interface with one of %s", strings.Join(list, ", "))
}

func findIPv4(list []daemon.Address, ip netip.Addr) (daemon.Address, bool) {
	i := slices.IndexFunc(list, func(a daemon.Address) bool { return a.Prefix.Addr() == ip })
	if i < 0 || !ip.Is4() {
		return daemon.Address{}, false
	}
	return list[i], true
}
