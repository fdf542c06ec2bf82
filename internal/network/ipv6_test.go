package network

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
)

// dualStack returns a node with both families, and its Config.
func (l *lab) dualStack() (ns string, cfg Config) {
	ns, cfg = l.host("h1", "10.0.0.1/24"), config(1, 2)
	l.in(ns, func(h *link.Handle) error {
		eth, _, err := h.Find("eth0")
		return errors.Join(err, h.SetSysctls(conf6("all", "forwarding", "0"), conf6("eth0", "accept_ra", "1")),
			h.Addresses.Add(link.Address{Link: eth.Index, Prefix: prefix("fd00::1/64")}))
	})
	cfg.Addresses, cfg.LocalAddresses = append(cfg.Addresses, addr("fd00::1")), []netip.Addr{addr("fd00:96::a")}
	cfg.PodCIDRs, cfg.ServiceCIDRs = append(cfg.PodCIDRs, prefix("fd00:1::/64")), append(cfg.ServiceCIDRs, prefix("fd00:96::/112"))
	cfg.Peers[0].PodCIDRs = append(cfg.Peers[0].PodCIDRs, prefix("fd00:2::/64"))
	return ns, cfg
}

// TestDualStackRestart: a restarted process adopts everything that its predecessor created, and can remove
// it. Pods also pass an IPv6 firewall.
func TestDualStackRestart(t *testing.T) {
	l := newLab(t)
	ns, cfg := l.dualStack()
	first := l.node(ns)
	l.apply(first, cfg)
	a := l.attach(first, "a")
	if !first.sysctls.isSet(conf6("eth0", "accept_ra", "2")) {
		t.Error("the node no longer accepts the advertisements of its router")
	}
	n := l.node(ns)
	k, err := n.look()
	if err != nil {
		t.Fatal(err)
	}
	w, err := plan(cfg.withDefaults(), k)
	if err != nil {
		t.Fatal(err)
	}
	vxlan, _ := k.byName(vxlanName)
	w.bind(vxlan.Index)
	for _, r := range w.routes {
		if !slices.Contains(k.routes, r) {
			t.Errorf("every Apply would replace the route %+v; the kernel has %+v", r, k.routes)
		}
	}
	block(t, ns, firewalls[3], firewalls[2])
	l.apply(n, cfg)
	b := l.attach(n, "b")
	l.serve(a.NetNS, ":80")
	l.wantSeen(b.NetNS, "[fd00:1::1]:80", "fd00:1::2")
	if err := n.Remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	if left := l.routes(ns) + l.procNet(ns, "if_inet6"); strings.Contains(left, "fd00:") || strings.Contains(left, "fd000096") {
		t.Errorf("left behind:\n%s", left)
	}
}

func icmp6(from, to string, kind byte) []byte {
	addresses := slices.Concat(addr(from).AsSlice(), addr(to).AsSlice())
	body := []byte{kind, 0, 0, 0, 64, 0, 7, 8, 15: 0}
	binary.BigEndian.PutUint16(body[2:], checksum(slices.Concat(addresses, []byte{0, 0, 0, byte(len(body)), 0, 0, 0, 58}, body)))
	return slices.Concat([]byte{0x60, 0, 0, 0, 0, byte(len(body)), 58, 255}, addresses, body)
}

// TestRouterAdvertisements: an IPv6 pod accepts no router advertisements, and can send neither advertisements nor
// spoofed packets.
func TestRouterAdvertisements(t *testing.T) {
	l := newLab(t)
	ns, cfg := l.dualStack()
	n := l.node(ns)
	l.apply(n, cfg)
	a := l.attach(n, "a")
	l.in(a.NetNS, func(h *link.Handle) error {
		value, err := h.Sysctl("net/ipv6/conf/eth0/accept_ra")
		if value != "0" {
			t.Error("the pod accepts router advertisements")
		}
		return err
	})
	var node net.PacketConn
	if err := netns.Do(ns, func() (err error) {
		node, err = net.ListenIP("ip6:58", nil)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	const advertisement, spoofed, honest = 134, 200, 201
	for _, packet := range [][]byte{
		icmp6("fe80::2", "ff02::1", advertisement), icmp6("fe80::2", "fd00::1", advertisement),
		icmp6("fd00:1::1", "fd00::1", advertisement),
		icmp6("fd00:1::9", "fd00::1", spoofed), icmp6("fd00::9", "fd00::1", spoofed), icmp6("::", "fd00::1", spoofed),
		icmp6("fd00:1::1", "fd00::1", honest),
	} {
		l.sendRaw(a, unix.ETH_P_IPV6, packet)
	}
	if err := node.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	for b := make([]byte, 200); b[0] != honest; {
		if _, from, err := node.ReadFrom(b); err != nil || b[0] == advertisement || b[0] == spoofed {
			t.Fatalf("the node has received type %d from %v: %v", b[0], from, err)
		}
	}
}

// Clients stands in for a published port, which also lets other machines reach a pod.
func TestForgedIPv6Sources(t *testing.T) {
	l := newLab(t)
	ns, cfg := l.dualStack()
	cfg.Clients = []netip.Prefix{prefix("fd00::/64"), prefix("::/16")}
	n := l.node(ns)
	l.apply(n, cfg)
	a := l.attach(n, "a")
	var eth *net.Interface
	if err := netns.Do(ns, func() (err error) {
		eth, err = net.InterfaceByName("eth0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	var pod net.PacketConn
	if err := netns.Do(a.NetNS, func() (err error) {
		pod, err = net.ListenIP("ip6:58", nil)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer pod.Close()
	outsider := l.host("h9", "10.0.0.9/24")
	l.serve(ns, ":80")
	l.wantSeen(outsider, "10.0.0.1:80", "10.0.0.9") // the switch forwards frames from now on
	const forged, honest = 200, 201
	for _, packet := range [][]byte{
		icmp6("fd00::1", "fd00:1::1", forged), icmp6("::ffff:10.244.1.7", "fd00:1::1", forged), icmp6("fd00::9", "fd00:1::1", honest),
	} {
		l.sendFrame(outsider, eth.HardwareAddr, unix.ETH_P_IPV6, packet)
	}
	if err := pod.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	for b := make([]byte, 200); b[0] != honest; {
		if _, from, err := pod.ReadFrom(b); err != nil || b[0] == forged {
			t.Fatalf("the pod has received type %d from %v: %v", b[0], from, err)
		}
	}
}
