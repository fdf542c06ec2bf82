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

// cards describes the machine's network.
type cards struct {
	all []daemon.Address
	// toMember and toInternet are the source addresses of the routes to a member and of the default route, if these exist.
	toMember, toInternet netip.Addr
	// vagrant means that the machine is a Vagrant box, whose default route leads through a card for `vagrant ssh`.
	vagrant bool
}

// management reports whether an address is on the card through which Vagrant manages a machine. VirtualBox gives
// that card the same address on every machine, and libvirt puts it into a network of its own.
func (c cards) management(a daemon.Address) bool {
	ip := a.Prefix.Addr()
	return ip == netip.MustParseAddr("10.0.2.15") || c.vagrant && ip == c.toInternet ||
		netip.MustParsePrefix("192.168.121.0/24").Contains(ip) && ip == c.toInternet
}

// choose returns the machine's address, and the setting with which the daemons find it at every start. The setting
// names the interface if possible, because DHCP may change the address.
func (c cards) choose(given advertised) (netip.Addr, advertised, error) {
	switch {
	case given.Address != "":
		first, _, _ := strings.Cut(given.Address, ",")
		a, err := netip.ParseAddr(strings.TrimSpace(first))
		if err != nil {
			err = fmt.Errorf("advertise-address %q: must be an IP address, or an IPv4 and an IPv6 address with a comma", given.Address)
		}
		return a, given, err
	case given.Interface != "":
		a, err := daemon.AddressOf(c.all, given.Interface)
		return a, given, err
	}
	candidates := slices.DeleteFunc(slices.Clone(c.all), func(a daemon.Address) bool { return !a.Candidate() })
	chosen, err := c.best(candidates)
	a := chosen.Prefix.Addr()
	switch primary, _ := daemon.AddressOf(c.all, chosen.Interface); {
	case err != nil, len(candidates) == 1 && candidates[0] == chosen: // so the only card may get another name
		return a, advertised{}, err
	case primary != a:
		return a, advertised{Address: a.String()}, nil
	}
	return a, advertised{Interface: chosen.Interface}, nil
}

func (c cards) best(candidates []daemon.Address) (daemon.Address, error) {
	find := func(list []daemon.Address, ip netip.Addr) (daemon.Address, bool) {
		i := slices.IndexFunc(list, func(a daemon.Address) bool { return a.Prefix.Addr() == ip && ip.Is4() })
		if i < 0 {
			return daemon.Address{}, false
		}
		return list[i], true
	}
	preferred := slices.DeleteFunc(slices.Clone(candidates), c.management)
	// The card that reaches the member is right, even a VPN's, unless it is behind VirtualBox's NAT.
	if a, ok := find(c.all, c.toMember); ok && (c.toMember != netip.MustParseAddr("10.0.2.15") || len(preferred) == 0) {
		return a, nil
	}
	if len(preferred) == 0 {
		preferred = candidates
	}
	if a, ok := find(preferred, c.toInternet); ok {
		return a, nil
	}
	if len(preferred) == 1 {
		return preferred[0], nil
	}
	if a, ok := find(c.all, c.toInternet); ok && len(preferred) == 0 { // some providers assign a /32
		return a, nil
	}
	if len(preferred) == 0 {
		return daemon.Address{}, errors.New("this machine has no IPv4 address: connect it to a network, or pass --advertise-address")
	}
	var list []string
	for _, a := range preferred {
		list = append(list, fmt.Sprintf("%s (%s)", a.Interface, a.Prefix.Addr()))
	}
	return daemon.Address{}, fmt.Errorf("which network do the cluster's machines share? Pass --advertise-interface with one of %s",
		strings.Join(list, ", "))
}
