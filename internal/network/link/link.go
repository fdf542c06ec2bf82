package link

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Link is a network interface as the kernel knows it.
type Link struct {
	Index  int
	Name   string
	Alias  string
	Kind   string // "veth", "vxlan", "bridge", "device" …
	MTU    int
	MAC    net.HardwareAddr
	Up     bool // administratively up
	Run    bool // up, and has a carrier
	Master int  // index of its bridge, 0 if none
	VXLAN  *VXLAN
}

// Ethernet reports whether the link carries Ethernet frames.
func (l Link) Ethernet() bool { return len(l.MAC) == len(MAC{}) }

// VXLAN has the settings of a VXLAN device.
type VXLAN struct {
	VNI    uint32
	Port   uint16
	Local  netip.Addr
	Device int // index of the link underneath
}

// Veth describes a veth pair: one end in this namespace, its peer possibly in another. If MAC or
// MTU is zero, the kernel chooses it. The peer's namespace is given by a path or, which is
// faster, by a Handle; without either it is this namespace.
type Veth struct {
	Name, Peer      string
	MAC, PeerMAC    net.HardwareAddr
	MTU             int
	PeerNetNS       string // path; empty is this namespace
	Up              bool   // sets this end up at once
	PeerNetNSHandle *Handle
}

// Links returns all links.
func (h *Handle) Links() ([]Link, error) {
	list, err := complete(h.nl.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list links: %w", err)
	}
	out := make([]Link, 0, len(list))
	for _, l := range list {
		out = append(out, from(l))
	}
	return out, nil
}

// Find returns the link with that name; ok is false if there is none.
func (h *Handle) Find(name string) (l Link, ok bool, err error) {
	n, err := h.nl.LinkByName(name)
	if err != nil {
		if gone(err) {
			return Link{}, false, nil
		}
		return Link{}, false, fmt.Errorf("find link %s: %w", name, err)
	}
	return from(n), true, nil
}

// ByIndex returns the link with an index.
func (h *Handle) ByIndex(index int) (Link, error) {
	n, err := h.nl.LinkByIndex(index)
	if err != nil {
		return Link{}, fmt.Errorf("find link %d: %w", index, err)
	}
	return from(n), nil
}

// Running reports whether a link can transmit, after the kernel has processed its last carrier
// change: until then, a link whose carrier has just come up drops packets. Kernels before 6.8
// process the change asynchronously.
func (h *Handle) Running(index int) (bool, error) {
	// The link's flags are not sufficient: they also say "running" while the operational state is
	// unknown, which it is until the kernel has checked the carrier.
	state, err := h.state(index)
	return state == netlink.OperUp, err
}

// Connected reports whether a link has a carrier, as far as its driver knows. An unknown state counts as connected,
// since some drivers report none.
func (h *Handle) Connected(index int) (bool, error) {
	state, err := h.state(index)
	return state == netlink.OperUp || state == netlink.OperUnknown, err
}

func (h *Handle) state(index int) (netlink.LinkOperState, error) {
	n, err := h.nl.LinkByIndex(index)
	if err != nil {
		return netlink.OperNotPresent, fmt.Errorf("get state of link %d: %w", index, err)
	}
	return n.Attrs().OperState, nil
}

// AddVeth creates a veth pair and returns the index of this end.
func (h *Handle) AddVeth(v Veth) (index int, err error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = v.Name
	attrs.MTU = v.MTU
	attrs.HardwareAddr = v.MAC
	if v.Up {
		attrs.Flags |= net.FlagUp
	}
	veth := netlink.NewVeth(attrs)
	veth.PeerName = v.Peer
	veth.PeerHardwareAddr = v.PeerMAC
	veth.PeerMTU = uint32(v.MTU)
	switch {
	case v.PeerNetNSHandle != nil:
		veth.PeerNamespace = netlink.NsFd(v.PeerNetNSHandle.ns.Fd())
	case v.PeerNetNS != "":
		ns, err := os.OpenFile(v.PeerNetNS, os.O_RDONLY, 0)
		if err != nil {
			return 0, fmt.Errorf("open network namespace of %s: %w", v.Peer, err)
		}
		defer ns.Close()
		veth.PeerNamespace = netlink.NsFd(ns.Fd())
	}
	if err := h.nl.LinkAdd(veth); err != nil {
		return 0, fmt.Errorf("add veth pair %s, %s: %w", v.Name, v.Peer, err)
	}
	return veth.Index, nil
}

// AddBridge creates a bridge if it does not exist.
func (h *Handle) AddBridge(name string) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	if err := h.nl.LinkAdd(&netlink.Bridge{LinkAttrs: attrs}); err != nil && !exists(err) {
		return fmt.Errorf("add bridge %s: %w", name, err)
	}
	return nil
}

// AddVXLAN creates a VXLAN device without learning: [ForwardTable.Set] sets the destinations.
func (h *Handle) AddVXLAN(name string, mac net.HardwareAddr, mtu int, v VXLAN) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	attrs.MTU = mtu
	attrs.HardwareAddr = mac
	dev := &netlink.Vxlan{
		LinkAttrs: attrs, VxlanId: int(v.VNI), Port: int(v.Port), SrcAddr: ipOf(v.Local),
		VtepDevIndex: v.Device, Learning: false,
	}
	if err := h.nl.LinkAdd(dev); err != nil {
		return fmt.Errorf("add VXLAN device %s (VNI %d, port %d): %w", name, v.VNI, v.Port, err)
	}
	return nil
}

// AddWireGuard creates a WireGuard device without a key, if it does not exist. The kernel loads the module.
func (h *Handle) AddWireGuard(name string) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	if err := h.nl.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs}); err != nil && !exists(err) {
		return fmt.Errorf("add WireGuard device %s: %w", name, err)
	}
	return nil
}

// Delete deletes a link; for a veth, this also deletes the peer.
func (h *Handle) Delete(name string) error {
	l, err := h.nl.LinkByName(name)
	if err == nil {
		err = h.nl.LinkDel(l)
	}
	if err != nil && !gone(err) {
		return fmt.Errorf("delete link %s: %w", name, err)
	}
	return nil
}

// SetUp sets a link up.
func (h *Handle) SetUp(name string) error {
	return h.set("set up", name, h.nl.LinkSetUp)
}

// SetUpIndex is SetUp without the lookup of the name.
func (h *Handle) SetUpIndex(index int) error {
	if err := h.nl.LinkSetUp(at(index)); err != nil {
		return fmt.Errorf("set up link %d: %w", index, err)
	}
	return nil
}

// DisableARP keeps a link from resolving neighbours, also for IPv6. It deletes the link's neighbours.
func (h *Handle) DisableARP(index int) error {
	if err := h.nl.LinkSetARPOff(at(index)); err != nil {
		return fmt.Errorf("disable ARP on link %d: %w", index, err)
	}
	return nil
}

// SetDown sets a link down. The kernel then removes the routes through it.
func (h *Handle) SetDown(name string) error {
	return h.set("set down", name, h.nl.LinkSetDown)
}

// SetMTU changes a link's MTU.
func (h *Handle) SetMTU(name string, mtu int) error {
	return h.set("set MTU of", name, func(l netlink.Link) error { return h.nl.LinkSetMTU(l, mtu) })
}

// SetMaster makes a link a port of a bridge.
func (h *Handle) SetMaster(name, bridge string) error {
	b, err := h.nl.LinkByName(bridge)
	if err != nil {
		return fmt.Errorf("find bridge %s: %w", bridge, err)
	}
	return h.set("set master of", name, func(l netlink.Link) error { return h.nl.LinkSetMaster(l, b) })
}

// SetAliasIndex sets the alias of the link with an index, a text of up to 255 bytes.
func (h *Handle) SetAliasIndex(index int, alias string) error {
	if err := h.nl.LinkSetAlias(at(index), alias); err != nil {
		return fmt.Errorf("set alias of link %d: %w", index, err)
	}
	return nil
}

// Rename renames a link, which must be down.
func (h *Handle) Rename(name, to string) error {
	return h.set("rename", name, func(l netlink.Link) error { return h.nl.LinkSetName(l, to) })
}

// set looks the link up by name and changes it.
func (h *Handle) set(what, name string, change func(netlink.Link) error) error {
	l, err := h.nl.LinkByName(name)
	if err == nil {
		err = change(l)
	}
	if err != nil {
		return fmt.Errorf("%s link %s: %w", what, name, err)
	}
	return nil
}

func from(n netlink.Link) Link {
	a := n.Attrs()
	l := Link{
		Index: a.Index, Name: a.Name, Alias: a.Alias, Kind: n.Type(), MTU: a.MTU,
		MAC: slices.Clone(a.HardwareAddr), Up: a.Flags&net.FlagUp != 0,
		Run: a.RawFlags&unix.IFF_RUNNING != 0, Master: a.MasterIndex,
	}
	if v, ok := n.(*netlink.Vxlan); ok {
		l.VXLAN = &VXLAN{VNI: uint32(v.VxlanId), Port: uint16(v.Port), Local: addrOf(v.SrcAddr), Device: v.VtepDevIndex}
	}
	return l
}
