package network

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/derivedmac"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

// Each test here sends packets that must be dropped, followed by a valid one. Links preserve the
// order, so the first packet to arrive shows whether the invalid packets were dropped.

// receive opens a UDP port in a namespace.
func (l *lab) receive(ns, address string) net.PacketConn {
	l.t.Helper()
	var c net.PacketConn
	err := netns.Do(ns, func() (err error) {
		c, err = net.ListenPacket("udp4", address)
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { c.Close() })
	return c
}

// send sends a UDP packet; if from is empty, the kernel chooses the source address.
func (l *lab) send(ns, from, to string, data []byte) {
	l.t.Helper()
	err := netns.Do(ns, func() error {
		var source *net.UDPAddr
		if from != "" {
			source = net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr(from), 0))
		}
		c, err := net.DialUDP("udp4", source, net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to)))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write(data)
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
}

// sendRaw sends an arbitrary packet through a pod's link. Every container can do that by default,
// because it has CAP_NET_RAW.
func (l *lab) sendRaw(pod Pod, etherType uint16, packet []byte) {
	l.t.Helper()
	l.sendFrame(pod.NetNS, gatewayMAC(), etherType, packet)
}

// sendFrame sends an arbitrary packet through the link eth0 of a namespace.
func (l *lab) sendFrame(ns string, mac net.HardwareAddr, etherType uint16, packet []byte) {
	l.t.Helper()
	err := netns.Do(ns, func() error {
		eth, err := net.InterfaceByName(podLink)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		to := &unix.SockaddrLinklayer{Protocol: etherType<<8 | etherType>>8, Ifindex: eth.Index, Halen: 6}
		copy(to.Addr[:], mac)
		return unix.Sendto(fd, packet, 0, to)
	})
	if err != nil {
		l.t.Fatal(err)
	}
}

// wantHonest checks that the first packet to arrive is the valid one.
func wantHonest(t *testing.T, c net.PacketConn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	buf := make([]byte, 99)
	if n, from, err := c.ReadFrom(buf); err != nil || string(buf[:n]) != "honest" {
		t.Errorf("first packet %q from %v, %v; want the honest one", buf[:n], from, err)
	}
}

// udp4 returns an IPv4 packet with a UDP datagram.
func udp4(from, to string, data string) []byte {
	source, target := netip.MustParseAddrPort(from), netip.MustParseAddrPort(to)
	p := []byte{0x45, 0, 0, byte(28 + len(data)), 0, 0, 0, 0, 64, protoUDP, 0, 0}
	p = append(append(p, source.Addr().AsSlice()...), target.Addr().AsSlice()...)
	binary.BigEndian.PutUint16(p[10:], checksum(p))
	p = binary.BigEndian.AppendUint16(p, source.Port())
	p = binary.BigEndian.AppendUint16(p, target.Port())
	return append(append(p, 0, byte(8+len(data)), 0, 0), data...)
}

func checksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(b[i:]))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// procNet reads one of the namespace's files of /proc/net.
func (l *lab) procNet(ns, file string) (text string) {
	l.t.Helper()
	err := netns.Do(ns, func() error {
		b, err := os.ReadFile("/proc/thread-self/net/" + file)
		text = string(b)
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	return text
}

// TestSpoof: a pod sends from addresses that are not its own, to another pod and to the node, and
// tries to change the node's neighbour table.
func TestSpoof(t *testing.T) {
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	l.apply(n, config(1))
	a, b := l.attach(n, "a"), l.attach(n, "b")
	l.in(a.NetNS, func(h *link.Handle) error {
		eth, _, err := h.Find(podLink)
		if err != nil {
			return err
		}
		return h.Addresses.Add(link.Address{Link: eth.Index, Prefix: prefix("10.244.1.200/32")})
	})
	server := l.receive(b.NetNS, ":80")
	l.send(a.NetNS, "10.244.1.200", b.Addresses[0].String()+":80", []byte("spoofed"))
	l.send(a.NetNS, a.Addresses[0].String(), b.Addresses[0].String()+":80", []byte("honest"))
	wantHonest(t, server)

	// Programs on the node may listen at loopback addresses without any access control.
	reached := l.attach(n, "c")
	server = l.receive(ns, ":90")
	l.sendRaw(reached, unix.ETH_P_IP, udp4(reached.Addresses[0].String()+":90", "127.0.0.1:90", "loopback"))
	l.send(reached.NetNS, "", "10.0.0.1:90", []byte("honest"))
	wantHonest(t, server)

	// A DHCP client has no address yet and sends from 0.0.0.0.
	server = l.receive(ns, ":67")
	l.sendRaw(a, unix.ETH_P_IP, udp4("0.0.0.0:68", "255.255.255.255:67", "no address"))
	request := []byte{0, 1, 8, 0, 6, 4, 0, 1} // ARP: who has the node's address?
	request = append(append(request, derivedmac.Pod(a.Addresses[0])...), 10, 0, 0, 77)
	request = append(append(request, make([]byte, 6)...), 10, 0, 0, 1)
	l.sendRaw(a, unix.ETH_P_ARP, request)
	l.send(a.NetNS, a.Addresses[0].String(), "10.0.0.1:67", []byte("honest"))
	wantHonest(t, server)
	if got := l.procNet(ns, "arp"); strings.Contains(got, "10.0.0.77") {
		t.Errorf("the node learned a neighbour from a pod:\n%s", got)
	}
}

// TestPodResolvesNoNeighbours sends to an address on the pod's link. The kernel then creates a neighbour that it can reclaim at once,
// and that /proc/net/arp leaves out.
func TestPodResolvesNoNeighbours(t *testing.T) {
	l := newLab(t)
	n := l.node(l.host("h1", "10.0.0.1/24"))
	l.apply(n, config(1))
	pod := l.attach(n, "a")
	l.in(pod.NetNS, func(h *link.Handle) error {
		eth, _, err := h.Find(podLink)
		if err != nil {
			return err
		}
		return h.Addresses.Add(link.Address{Link: eth.Index, Prefix: prefix("198.18.0.1/24")})
	})
	l.send(pod.NetNS, "", "198.18.0.77:9", []byte("anybody?"))
	if got := l.procNet(pod.NetNS, "arp"); strings.Contains(got, "198.18.0.77") {
		t.Errorf("the pod has an unresolved neighbour:\n%s", got)
	}
}

// TestIPv6OfPods: a pod announces itself as a router. IPv6 works within the pod.
func TestIPv6OfPods(t *testing.T) {
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	l.apply(n, config(1))
	a := l.attach(n, "a")
	for where, name := range map[string]string{ns: a.Link, a.NetNS: podLink} {
		if got := l.procNet(where, "if_inet6"); strings.Contains(got, name+"\n") {
			t.Errorf("%s has an IPv6 address:\n%s", name, got)
		}
	}
	err := netns.Do(a.NetNS, func() error {
		server, err := net.Listen("tcp6", "[::1]:0")
		if err != nil {
			return err
		}
		defer server.Close()
		c, err := net.DialTimeout("tcp6", server.Addr().String(), time.Minute)
		if err == nil {
			c.Close()
		}
		return err
	})
	if err != nil {
		t.Errorf("::1 in the pod: %v", err)
	}

	server := l.receive(ns, ":80")
	advertise := func() {
		t.Helper()
		l.sendRaw(a, unix.ETH_P_IPV6, icmp6("fe80::1", "ff02::1", 134)) // a default router for half an hour
		l.send(a.NetNS, "", "10.0.0.1:80", []byte("honest"))
		wantHonest(t, server)
		if got := l.procNet(ns, "ipv6_route"); strings.Contains(got, a.Link) {
			t.Errorf("the node has routes through the pod:\n%s", got)
		}
	}
	advertise()
	// Enabling IPv6 for all links must not affect the pods' links.
	l.in(ns, func(h *link.Handle) error {
		return h.SetSysctls(link.Sysctl{Name: "net/ipv6/conf/" + a.Link + "/disable_ipv6", Value: "0"})
	})
	l.apply(n, config(1))
	advertise()
}

// TestForgedVXLAN sends VXLAN packets that the receiving node could take for another node's: from
// a pod, whose packets are masqueraded with its node's address, and through services that lead to
// the VXLAN port.
func TestForgedVXLAN(t *testing.T) {
	l := newLab(t)
	ns1, ns2, out := l.host("h1", "10.0.0.1/24"), l.host("h2", "10.0.0.2/24"), l.host("out", "10.0.0.9/24")
	n1, n2 := l.node(ns1), l.node(ns2)
	c1, c2 := config(1, 2), config(2, 1)
	c1.Encapsulation, c2.Encapsulation = EncapAlways, EncapAlways
	l.apply(n1, c1)
	l.apply(n2, c2)
	a, victim := l.attach(n1, "a"), l.attach(n2, "victim")
	l.services(ns1, "10.0.0.2:8472", "10.96.1.1:80", "10.0.0.1:30000")
	l.services(ns2, "10.0.0.2:8472", "10.0.0.2:30000")
	server := l.receive(victim.NetNS, ":80")
	for _, way := range []struct{ from, to string }{
		{a.NetNS, "10.0.0.2:8472"}, {a.NetNS, "10.96.1.1:80"}, {a.NetNS, "10.0.0.2:30000"}, {out, "10.0.0.1:30000"},
	} {
		forged := []byte{8, 0, 0, 0, 0, defaultVNI >> 8, defaultVNI & 0xff, 0}
		forged = append(append(forged, derivedmac.Node(addr("10.0.0.2"))...), derivedmac.Node(addr("10.0.0.1"))...)
		forged = append(append(forged, 8, 0), udp4("10.244.1.99:1", victim.Addresses[0].String()+":80", "forged by "+way.to)...)
		l.send(way.from, "", way.to, forged)
		l.send(a.NetNS, "", victim.Addresses[0].String()+":80", []byte("honest"))
		wantHonest(t, server)
	}
}

// Masquerading chooses the VXLAN port for one connection in 64,000. The test's rule makes that choice for a datagram of three bytes.
func TestPodReceivesNoVXLAN(t *testing.T) {
	l := newLab(t)
	ns1, ns2 := l.host("h1", "10.0.0.1/24"), l.host("h2", "10.0.0.2/24")
	n1, n2 := l.node(ns1), l.node(ns2)
	c1, c2 := config(1, 2), config(2, 1)
	c1.Encapsulation, c2.Encapsulation = EncapAlways, EncapAlways
	l.apply(n1, c1)
	l.apply(n2, c2)
	spy := l.attach(n1, "spy")
	l.script(ns1, `nft 'table ip chance { chain post { type nat hook postrouting priority 99; udp length 11 snat to 10.0.0.1:8472; }; }'`)
	peer := l.receive(ns2, ":40000")
	socket := l.receive(spy.NetNS, ":5000")
	write := func(from net.PacketConn, to, text string) {
		if _, err := from.WriteTo([]byte(text), net.UDPAddrFromAddrPort(netip.MustParseAddrPort(to))); err != nil {
			t.Fatal(err)
		}
	}
	write(socket, "10.0.0.2:40000", "spy")
	l.send(spy.NetNS, "", "10.0.0.2:40000", []byte("honest"))
	wantHonest(t, peer)
	write(peer, "10.0.0.1:8472", "another pod's packet")
	l.send(ns2, "", spy.Addresses[0].String()+":5000", []byte("honest"))
	wantHonest(t, socket)
}

// services creates UDP services with one endpoint, which accept clients from everywhere.
func (l *lab) services(ns, endpoint string, frontends ...string) {
	l.t.Helper()
	rules, err := nft.Open(ns)
	if err != nil {
		l.t.Fatal(err)
	}
	defer rules.Close()
	endpoints := nft.Set{Name: "endpoints", Key: []nft.Type{nft.TypeAddr, nft.TypeProto, nft.TypePort},
		Value: []nft.Type{nft.TypeAddr, nft.TypePort}}
	for _, f := range frontends {
		at := netip.MustParseAddrPort(f)
		endpoints.Elements = append(endpoints.Elements, nft.Element{
			Key: nft.Addr(at.Addr()) + nft.Proto(protoUDP) + nft.Port(at.Port()), Value: nft.Endpoint(netip.MustParseAddrPort(endpoint)),
		})
	}
	err = rules.Commit(l.t.Context(), nft.Diff(nil, &nft.Table{
		Family: nft.IPv4, Name: "services", Sets: []nft.Set{endpoints},
		Chains: []nft.Chain{{
			Name: "pre", Hook: &nft.Hook{Type: "nat", At: nft.Prerouting, Priority: nft.PriorityDNAT},
			Rules: []nft.Rule{{nft.TranslateTo(endpoints.Name, nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)}},
		}, {
			Name: "post", Hook: &nft.Hook{Type: "nat", At: nft.Postrouting, Priority: nft.PrioritySNAT},
			Rules: []nft.Rule{{nft.Translated(), nft.Masquerade()}},
		}},
	}))
	if err != nil {
		l.t.Fatal(err)
	}
}
