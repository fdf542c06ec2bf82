package network

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/derivedmac"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// These names and numbers identify Wherry's objects in the kernel.
const (
	podLinkPrefix = "whp"
	vxlanName     = "wherry-vxlan"
	tableName     = "wherry-network"
	protocol      = 119 // of routes
	lo            = link.Loopback
)

// settings is the part of the current Config that Attach needs.
type settings struct {
	ready   bool
	mtu     int
	ranges  []netip.Prefix
	sources []netip.Addr // of traffic from the node to its pods, one for each range
}

func (s settings) ipv6() bool { return slices.ContainsFunc(s.sources, netip.Addr.Is6) }

// kernelState is the relevant state of the kernel.
type kernelState struct {
	links     []link.Link
	addresses []link.Address
	routes    []link.Route // of all programs
}

// device is the desired VXLAN device.
type device struct {
	mac  net.HardwareAddr
	mtu  int
	spec link.VXLAN
}

// wanted is the desired state of the kernel. Routes, neighbours and forwarding entries whose Link
// is viaVXLAN belong to the VXLAN device, whose index is known only after it was created.
type wanted struct {
	settings     settings
	tunnel       netip.Addr // the source of VXLAN packets
	vxlan        *device
	addresses    []link.Address
	routes       []link.Route
	neighs       []link.Neighbour
	forwards     []link.Forward
	direct       []netip.Addr // nodes on a shared segment
	remote       []netip.Addr // nodes behind VXLAN
	senders      senders
	destinations []netip.Prefix // see clusterDestinations
	forwarding   map[nft.Family]forwarding
	unreachable  []string // nodes without an address of the tunnel's family
	firewall     bool     // there is a firewall that the pods' packets have to pass
}

const viaVXLAN = -1

// plan returns the desired state of the kernel. It is a pure function.
func plan(cfg Config, k kernelState) (wanted, error) {
	w := wanted{tunnel: slices.MinFunc(cfg.Addresses, netip.Addr.Compare)} // IPv4 sorts first
	w.senders = sendersOf(cfg, k)
	w.destinations = clusterDestinations(cfg, k)
	w.forwarding = map[nft.Family]forwarding{}
	uplink, err := k.holder(w.tunnel)
	if err != nil {
		return wanted{}, err
	}
	inner := uplink.MTU - vxlanOverhead
	if w.tunnel.Is6() {
		inner = uplink.MTU - vxlanOverhead6
	}
	w.settings = settings{ready: true, mtu: cmp.Or(cfg.MTU, inner), ranges: cfg.PodCIDRs}
	if cfg.Encapsulation == EncapNever {
		w.settings.mtu = cmp.Or(cfg.MTU, uplink.MTU)
	}
	for _, a := range cfg.LocalAddresses {
		w.addresses = append(w.addresses, link.Address{Link: lo, Prefix: host(a), HostScope: true, Label: link.ClusterLabel})
	}
	for _, own := range cfg.PodCIDRs {
		if err := w.addFamily(cfg.of(nft.FamilyOf(own.Addr())), k, own); err != nil {
			return wanted{}, err
		}
	}
	if slices.ContainsFunc(w.addresses, func(a link.Address) bool { return a.Link == viaVXLAN }) {
		w.vxlan = &device{
			mac: derivedmac.Node(w.tunnel), mtu: inner,
			spec: link.VXLAN{VNI: cfg.VNI, Port: cfg.VXLANPort, Local: w.tunnel, Device: k.underlay(uplink, w.remote)},
		}
	}
	return w, nil
}

// minMTU6 is the smallest MTU with which a link can carry IPv6 (RFC 8200).
const minMTU6 = 1280

// addFamily adds the routes and addresses for one of the node's pod ranges. cfg has only ranges of its family.
func (w *wanted) addFamily(cfg Config, k kernelState, own netip.Prefix) error {
	if own.Addr().Is6() && w.settings.mtu < minMTU6 {
		return fmt.Errorf("the pods' MTU is %d, but IPv6 needs %d: raise the MTU of the node's network", w.settings.mtu, minMTU6)
	}
	// A node without an address of the family uses the first address of its pod range, on the VXLAN device.
	source := own.Addr()
	via := viaVXLAN
	if a := sameFamily(cfg.Addresses, source); a.IsValid() {
		uplink, err := k.holder(a)
		if err != nil {
			return err
		}
		source = a
		via = uplink.Index
	}
	w.settings.sources = append(w.settings.sources, source)
	if source.Is4() { // with IPv6, a route through lo rejects all packets
		via = lo
	}
	for _, p := range cfg.ServiceCIDRs {
		w.routes = append(w.routes, link.Route{Destination: p, Link: via, Source: source, MTU: w.settings.mtu, Protocol: protocol})
	}
	// Packets to a pod that has just ended are dropped. Without this route, the default route would send
	// them to another machine, or the client would get an error instead of trying again.
	w.routes = append(w.routes, link.Route{Destination: own, Protocol: protocol})
	before := len(w.remote)
	for _, p := range cfg.Peers {
		if err := w.addPeer(cfg, k, own, p); err != nil {
			return err
		}
	}
	if len(w.remote) > before || source == own.Addr() {
		w.addresses = append(w.addresses, link.Address{Link: viaVXLAN, Prefix: host(own.Addr())})
	}
	return nil
}

func (w *wanted) addPeer(cfg Config, k kernelState, own netip.Prefix, p Peer) error {
	source := sameFamily(cfg.Addresses, own.Addr())
	gateway := sameFamily(p.Addresses, own.Addr())
	if on, shared := k.segment(source, gateway); shared && cfg.Encapsulation != EncapAlways {
		w.direct = append(w.direct, gateway)
		for _, r := range p.PodCIDRs {
			w.routes = append(w.routes, link.Route{Destination: r, Link: on.Index, Gateway: gateway, Source: source, Protocol: protocol})
		}
		return nil
	}
	if cfg.Encapsulation == EncapNever {
		return fmt.Errorf("node %s at %v is not on a segment of this node, and encapsulation is off: "+
			"put them on one segment or allow VXLAN", p.Name, gateway)
	}
	if len(p.PodCIDRs) == 0 {
		return nil // no pod traffic to route yet
	}
	end := sameFamily(p.Addresses, w.tunnel)
	if !end.IsValid() {
		w.unreachable = append(w.unreachable, p.Name)
		return nil
	}
	w.remote = append(w.remote, end)
	mac := derivedmac.Node(end)
	w.forwards = append(w.forwards, link.Forward{Link: viaVXLAN, MAC: mac, Host: end})
	for _, r := range p.PodCIDRs {
		// No link has the gateway's address. For IPv6, the kernel allows such a gateway only if it is link-local.
		gateway = r.Addr()
		if gateway.Is6() {
			gateway = netip.AddrFrom16([16]byte(append([]byte{0xfe, 0x80, 9: 0}, mac...)))
		}
		w.neighs = append(w.neighs, link.Neighbour{Link: viaVXLAN, Address: gateway, MAC: mac})
		w.routes = append(w.routes, link.Route{
			Destination: r, Link: viaVXLAN, Gateway: gateway, Source: own.Addr(), OnLink: gateway.Is4(), Protocol: protocol,
		})
	}
	return nil
}

// holder returns the link that has an address.
func (k kernelState) holder(a netip.Addr) (link.Link, error) {
	for _, x := range k.addresses {
		if x.Prefix.Addr() != a {
			continue
		}
		for _, l := range k.links {
			if l.Index == x.Link {
				return l, nil
			}
		}
	}
	return link.Link{}, fmt.Errorf("address %v of this node is not assigned to any of its network interfaces; "+
		"assign it to one, or set another advertise-address", a)
}

// routeTo returns the most specific route of other programs to an address. Routes for all traffic do not count: they say nothing
// about where the address is, and a VPN replaces them.
func (k kernelState) routeTo(a netip.Addr) (best link.Route, found bool) {
	for _, r := range k.routes {
		if r.Protocol != protocol && r.Destination.Contains(a) && r.Destination.Bits() > best.Destination.Bits() {
			best = r
		}
	}
	return best, best.Destination.Bits() > link.CatchAllBits
}

// segment reports whether this node's address and a peer's are in one Ethernet network, and returns its link. Other links, such as
// WireGuard's, ignore a route's gateway. The network must contain both addresses, so that the peer comes to the same result.
func (k kernelState) segment(own, peer netip.Addr) (on link.Link, shared bool) {
	r, found := k.routeTo(peer)
	i := slices.IndexFunc(k.links, func(l link.Link) bool { return l.Index == r.Link })
	if !found || i < 0 {
		return link.Link{}, false
	}
	return k.links[i], k.links[i].Ethernet() && !r.Gateway.IsValid() && r.Destination.Contains(own)
}

// underlay returns the index of the link to which VXLAN is bound, which keeps its packets out of a tunnel for all traffic. It
// returns 0 if another link leads to one of the nodes.
func (k kernelState) underlay(uplink link.Link, nodes []netip.Addr) int {
	for _, a := range nodes {
		if r, found := k.routeTo(a); found && r.Link != uplink.Index {
			return 0
		}
	}
	return uplink.Index
}

func (k kernelState) byName(name string) (link.Link, bool) {
	for _, l := range k.links {
		if l.Name == name {
			return l, true
		}
	}
	return link.Link{}, false
}

// podLinks returns the indices of the pods' links.
func (k kernelState) podLinks() map[int]bool {
	m := make(map[int]bool)
	for _, l := range k.links {
		if strings.HasPrefix(l.Name, podLinkPrefix) {
			m[l.Index] = true
		}
	}
	return m
}

func host(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// gatewayMAC returns the hardware address of the node's end of every pod link. Each link is a
// segment of its own, so they can all have the same address.
func gatewayMAC() net.HardwareAddr { return net.HardwareAddr{0xee, 0xee, 0xee, 0xee, 0xee, 0xee} }
