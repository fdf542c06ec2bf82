package replicalink

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// The flags of TCP.
const (
	syn = 0x02
	rst = 0x04
	ack = 0x10
)

// probe is a TCP segment that a process sends in the namespace from. Without the link's rules, it arrives in the namespace to.
type probe struct {
	name        string
	from, to    string
	source      netip.AddrPort
	destination netip.AddrPort
	flags       byte
}

// send sends a probe. Its sequence and acknowledgement numbers are id, by which it and the reset that answers it are recognised.
func (l *lab) send(p probe, id uint32) {
	segment := binary.BigEndian.AppendUint16(nil, p.source.Port())
	segment = binary.BigEndian.AppendUint16(segment, p.destination.Port())
	segment = binary.BigEndian.AppendUint32(segment, id)
	segment = binary.BigEndian.AppendUint32(segment, id)
	segment = append(segment, 5<<4, p.flags, 0xff, 0xff, 0, 0, 0, 0)
	summed := append(append(p.source.Addr().AsSlice(), p.destination.Addr().AsSlice()...), 0, unix.IPPROTO_TCP, 0, byte(len(segment)))
	summed = append(summed, segment...)
	var sum uint32
	for i := 0; i < len(summed); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(summed[i:]))
	}
	binary.BigEndian.PutUint16(segment[16:], ^uint16(sum%0xffff))
	l.check(netns.Do(p.from, func() error {
		conn, err := net.ListenIP("ip4:tcp", &net.IPAddr{IP: p.source.Addr().AsSlice()})
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := conn.WriteToIP(segment, &net.IPAddr{IP: p.destination.Addr().AsSlice()}); !errors.Is(err, unix.EPERM) {
			return err
		}
		return nil // a rule has dropped the segment
	}))
}

// arrivals records the TCP segments that pass all rules of a namespace.
type arrivals struct {
	lab              *lab
	socket           int
	probes, answered map[uint32]bool
}

func (l *lab) observe(ns string) *arrivals {
	a := &arrivals{lab: l, probes: map[uint32]bool{}, answered: map[uint32]bool{}}
	l.check(netns.Do(ns, func() (err error) {
		a.socket, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
		return err
	}))
	l.t.Cleanup(func() { l.check(unix.Close(a.socket)) })
	return a
}

func (a *arrivals) read() *arrivals {
	packet := make([]byte, 1500)
	for {
		_, err := unix.Read(a.socket, packet)
		if errors.Is(err, unix.EAGAIN) {
			return a
		}
		a.lab.check(err)
		segment := packet[20:]
		sequence, acknowledged := binary.BigEndian.Uint32(segment[4:]), binary.BigEndian.Uint32(segment[8:])
		switch segment[13] {
		case rst:
			a.answered[sequence] = true
		case rst | ack:
			a.answered[acknowledged-1] = true
		default:
			a.probes[sequence] = true
		}
	}
}

// await waits until a probe has arrived.
func (a *arrivals) await(p probe, id uint32) {
	a.lab.t.Helper()
	testkit.Eventually(a.lab.t, patience, func() error {
		if !a.read().probes[id] {
			return fmt.Errorf("%s: the segment has not arrived", p.name)
		}
		return nil
	})
}

// wantAnswers sends probes that must reach the node's kernel, whose resets must return.
func (l *lab) wantAnswers(probes []probe) {
	l.t.Helper()
	far := l.observe(l.far)
	for i, p := range probes {
		id := uint32(1000 + i)
		l.send(p, id)
		testkit.Eventually(l.t, patience, func() error {
			if !far.read().answered[id] {
				return fmt.Errorf("%s: the kernel's answer has not arrived", p.name)
			}
			return nil
		})
	}
}

func (l *lab) permitted() []probe {
	on := func(node string, port uint16) netip.AddrPort { return netip.AddrPortFrom(Address(node), port) }
	return []probe{
		{"n2 connects to its volume", l.far, l.node, on("n2", 40000), on("n1", 24302), syn},
		{"n3 connects to its volume", l.far, l.node, on("n3", 40000), on("n1", 24303), syn},
		{"n2 answers a connection", l.far, l.node, on("n2", 24402), on("n1", 40000), syn | ack},
	}
}

// translate adds rules like the rules of Services and host ports, for all addresses.
func (l *lab) translate(targets map[uint16]netip.AddrPort) {
	ports := nft.Set{Name: "ports", Key: []nft.Type{nft.TypePort}, Value: []nft.Type{nft.TypeAddr, nft.TypePort}}
	for port, target := range targets {
		ports.Elements = append(ports.Elements, nft.Element{Key: nft.Port(port), Value: nft.Endpoint(target)})
	}
	table := &nft.Table{Family: nft.IPv4, Name: "services", Sets: []nft.Set{ports}}
	for _, at := range []nft.HookPoint{nft.Prerouting, nft.Output} {
		table.Chains = append(table.Chains, nft.Chain{
			Name: at.String(), Hook: &nft.Hook{Type: "nat", At: at, Priority: nft.PriorityDNAT},
			Rules: []nft.Rule{{nft.TranslateTo(ports.Name, nft.Fields(nft.DestinationPort)...)}},
		})
	}
	l.check(l.rules.Commit(l.t.Context(), nft.Diff(nil, table)))
}

func TestOnlyTheVolumesPeerPasses(t *testing.T) {
	l := newLab(t)
	pod := l.pod()
	l.check(l.start().Apply(t.Context(), twoVolumes(), cluster()))
	l.awaitCarriers()
	at := netip.AddrPortFrom
	n1, n2, n3 := Address("n1"), Address("n2"), Address("n3")
	node, lan, inPod := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.9"), pod.Addresses[0]
	l.translate(map[uint16]netip.AddrPort{81: at(n1, 24302), 82: at(n2, 24402)})
	forbidden := []probe{
		{"another volume's peer", l.far, l.node, at(n3, 1), at(n1, 24302), syn},
		{"another volume's peer, as an answer", l.far, l.node, at(n3, 24403), at(n1, 24302), ack},
		{"a peer, to another port", l.far, l.node, at(n2, 2), at(n1, 22), syn},
		{"a peer, from its volume's port", l.far, l.node, at(n2, 24402), at(n1, 22), syn},
		{"a peer, as an answer from another port", l.far, l.node, at(n2, 3), at(n1, 40000), ack},
		{"a peer, to the node's real address", l.far, l.node, at(n2, 4), at(node, 24302), syn},
		{"a peer, to the LAN", l.far, l.lan, at(n2, 5), at(lan, 24302), syn},
		{"the LAN, to the port", l.lan, l.node, at(lan, 6), at(n1, 24302), syn},
		{"the LAN, through a Service", l.lan, l.node, at(lan, 7), at(node, 81), syn},
		{"the LAN, to a peer", l.lan, l.far, at(lan, 8), at(n2, 24402), syn},
		{"a pod, to the port", pod.NetNS, l.node, at(inPod, 9), at(n1, 24302), syn},
		{"a pod, through a Service", pod.NetNS, l.node, at(inPod, 10), at(node, 81), syn},
		{"a pod, to a peer", pod.NetNS, l.far, at(inPod, 11), at(n2, 24402), syn},
		{"a pod, to a peer through a Service", pod.NetNS, l.far, at(inPod, 12), at(node, 82), syn},
		{"a process, to the port", l.node, l.node, at(node, 13), at(n1, 24302), syn},
		{"a process, to a peer", l.node, l.far, at(n1, 14), at(n2, 24402), syn},
		{"a process, to a peer through a Service", l.node, l.far, at(n1, 15), at(lan, 82), syn},
		{"a process that answers on the port", l.node, l.far, at(n1, 24302), at(n2, 16), ack},
		{"the link's address, outside the link", l.node, l.lan, at(n1, 17), at(lan, 24402), syn},
	}
	observers := map[string]*arrivals{l.node: l.observe(l.node), l.lan: l.observe(l.lan), l.far: l.observe(l.far)}
	const guarded, last, open = 100, 200, 300
	for i, p := range forbidden {
		l.send(p, uint32(guarded+i))
	}
	// A probe may still wait for ARP, or in a queue of the kernel. So the rules stay until a later segment of each sender has arrived.
	l.wantAnswers(l.permitted())
	for i, p := range []probe{
		{"the LAN, to another port", l.lan, l.node, at(lan, 18), at(node, 22), syn},
		{"a pod, to another port", pod.NetNS, l.node, at(inPod, 19), at(node, 22), syn},
	} {
		l.send(p, uint32(last+i))
		observers[p.to].await(p, uint32(last+i))
	}
	// Each probe must arrive without the rules, or it would prove nothing. It also follows the first probe on the same path.
	l.flush()
	for i, p := range forbidden {
		l.send(p, uint32(open+i))
		observers[p.to].await(p, uint32(open+i))
		if observers[p.to].probes[uint32(guarded+i)] {
			t.Errorf("%s: the segment has passed the rules", p.name)
		}
	}
}

// The firewall drops all that is not marked, also the packets of established connections. Host ports claim the link's ports.
func TestLinkPassesFirewallAndHostPorts(t *testing.T) {
	l := newLab(t)
	drop := nft.Do(nft.Verdict{Action: nft.Drop})
	input := nft.Chain{Name: "INPUT", Hook: &nft.Hook{Type: "filter", At: nft.Input}, Rules: []nft.Rule{{drop}}}
	l.check(l.rules.Commit(t.Context(), nft.Diff(nil, &nft.Table{Family: nft.IPv4, Name: "filter", Chains: []nft.Chain{input}})))
	thief := netip.AddrPortFrom(l.pod().Addresses[0], 80)
	l.translate(map[uint16]netip.AddrPort{Port: thief, 24302: thief, 40000: thief})
	l.check(l.start().Apply(t.Context(), twoVolumes(), cluster()))
	l.awaitCarriers()
	l.wantAnswers(l.permitted())

	listen := func(ns, address string) (conn *net.UDPConn) {
		l.check(netns.Do(ns, func() (err error) {
			conn, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.MustParseAddrPort(address)))
			return err
		}))
		t.Cleanup(func() { l.check(conn.Close()) })
		l.check(conn.SetDeadline(time.Now().Add(patience)))
		return conn
	}
	node, n2, unknown := listen(l.node, "10.0.0.1:7444"), listen(l.lan, "10.0.0.2:7444"), listen(l.lan, "10.0.0.9:7444")
	send := func(from, to *net.UDPConn) {
		_, err := from.WriteTo([]byte("handshake"), to.LocalAddr())
		l.check(err)
	}
	wantFrom := func(from, to *net.UDPConn) {
		_, sender, err := to.ReadFrom(make([]byte, 100))
		if err != nil || sender.String() != from.LocalAddr().String() {
			t.Errorf("%v has received from %v, want from %v: %v", to.LocalAddr(), sender, from.LocalAddr(), err)
		}
	}
	send(unknown, node)
	send(n2, node)
	wantFrom(n2, node)
	send(node, n2)
	wantFrom(node, n2)
}
