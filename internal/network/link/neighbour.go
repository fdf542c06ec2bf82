package link

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Neighbour maps an IP address on a link to a hardware address. Only permanent neighbours are set
// and listed here; the kernel sends no ARP requests for them.
type Neighbour struct {
	Link    int // index
	Address netip.Addr
	MAC     net.HardwareAddr
}

// Forward is a forwarding entry: the host to which a VXLAN device sends frames for a hardware
// address.
type Forward struct {
	Link int // index of the VXLAN device
	MAC  net.HardwareAddr
	Host netip.Addr
}

// NeighbourTable has the permanent neighbours of a namespace.
type NeighbourTable struct{ nl *netlink.Handle }

// List returns a link's permanent neighbours.
func (t NeighbourTable) List(index int) ([]Neighbour, error) {
	list, err := complete(func() ([]netlink.Neigh, error) { return t.nl.NeighList(index, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list neighbours: %w", err)
	}
	var out []Neighbour
	for _, n := range list {
		if n.State&netlink.NUD_PERMANENT != 0 {
			out = append(out, Neighbour{Link: n.LinkIndex, Address: addrOf(n.IP), MAC: n.HardwareAddr})
		}
	}
	return out, nil
}

// Set adds or changes a permanent neighbour.
func (t NeighbourTable) Set(n Neighbour) error {
	if err := t.nl.NeighSet(neighMessage(n)); err != nil {
		return fmt.Errorf("set neighbour %v: %w", n.Address, err)
	}
	return nil
}

// Delete deletes a neighbour.
func (t NeighbourTable) Delete(n Neighbour) error {
	if err := t.nl.NeighDel(neighMessage(n)); err != nil && !gone(err) {
		return fmt.Errorf("delete neighbour %v: %w", n.Address, err)
	}
	return nil
}

func neighMessage(n Neighbour) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: n.Link, Family: familyOf(n.Address), State: netlink.NUD_PERMANENT,
		IP: ipOf(n.Address), HardwareAddr: n.MAC,
	}
}

// ForwardTable has the forwarding entries of the VXLAN devices of a namespace.
type ForwardTable struct{ nl *netlink.Handle }

// List returns the forwarding entries of a VXLAN device that name a host.
func (t ForwardTable) List(index int) ([]Forward, error) {
	list, err := complete(func() ([]netlink.Neigh, error) { return t.nl.NeighList(index, unix.AF_BRIDGE) })
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}
	var out []Forward
	for _, n := range list {
		if host := addrOf(n.IP); host.IsValid() {
			out = append(out, Forward{Link: n.LinkIndex, MAC: n.HardwareAddr, Host: host})
		}
	}
	return out, nil
}

// Set adds or changes a forwarding entry.
func (t ForwardTable) Set(f Forward) error {
	if err := t.nl.NeighSet(forwardMessage(f)); err != nil {
		return fmt.Errorf("set forwarding entry %v to %v: %w", f.MAC, f.Host, err)
	}
	return nil
}

// Delete deletes a forwarding entry.
func (t ForwardTable) Delete(f Forward) error {
	if err := t.nl.NeighDel(forwardMessage(f)); err != nil && !gone(err) {
		return fmt.Errorf("delete forwarding entry %v to %v: %w", f.MAC, f.Host, err)
	}
	return nil
}

func forwardMessage(f Forward) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: f.Link, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT,
		IP: ipOf(f.Host), HardwareAddr: f.MAC,
	}
}
