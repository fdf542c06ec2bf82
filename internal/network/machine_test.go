package network

import (
	"errors"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/testkit"
)

// script runs shell commands in a namespace, as another program of the machine would.
func (l *lab) script(ns, commands string) string {
	l.t.Helper()
	var out []byte
	err := netns.Do(ns, func() (err error) {
		out, err = exec.CommandContext(l.t.Context(), "sh", "-ec", commands).CombinedOutput()
		return err
	})
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", commands, err, out)
	}
	return strings.TrimSpace(string(out))
}

// secondNetwork gives a host the link eth1 with 10.8.0.1, and returns the machine 10.8.0.2 behind it.
func (l *lab) secondNetwork(ns string) string {
	far := testkit.ScratchNetNS(l.t).Path
	l.in(ns, func(h *link.Handle) error {
		index, err := h.AddVeth(link.Veth{Name: "eth1", Peer: "eth0", PeerNetNS: far, Up: true})
		return errors.Join(err, h.Addresses.Add(link.Address{Link: index, Prefix: prefix("10.8.0.1/24")}))
	})
	l.script(far, "ip link set eth0 up; ip address add 10.8.0.2/24 dev eth0; ip route add default via 10.8.0.1")
	l.serve(far, ":80")
	return far
}

func TestForwardsOnlyWhatTheMachineWould(t *testing.T) {
	const (
		machine = "echo 1 >/proc/sys/net/ipv4/ip_forward"
		links   = "echo 1 | tee /proc/sys/net/ipv4/conf/eth?/forwarding"
	)
	for _, tt := range []struct {
		name, before, after string
		router              bool
	}{
		{name: "no router"},
		{name: "a router before", before: machine, router: true},
		{name: "a router later", after: machine, router: true},
		{name: "single links before", before: links, router: true},
		{name: "single links later", after: links, router: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			ns, neighbour := l.host("h1", "10.0.0.1/24"), l.host("out", "10.0.0.9/24")
			l.secondNetwork(ns)
			l.script(neighbour, "ip route add default via 10.0.0.1")
			check := func(when string) {
				if tt.router {
					l.wantSeen(neighbour, "10.8.0.2:80", "10.0.0.9")
				} else if no, err := blocked(neighbour, "10.8.0.2:80"); err != nil || !no {
					t.Errorf("%s, the node forwards between its networks: %v", when, err)
				}
			}
			l.script(ns, tt.before)
			l.apply(l.node(ns), config(1))
			l.script(ns, tt.after)
			restarted := l.node(ns)
			l.apply(restarted, config(1))
			pod := l.attach(restarted, "a")
			l.wantSeen(pod.NetNS, "10.8.0.2:80", "10.8.0.1")
			if got := l.script(pod.NetNS, "cat /proc/sys/net/ipv4/ip_forward"); got != "1" {
				t.Errorf("the pod's ip_forward is %s, want 1", got)
			}
			check("after a restart")
			if err := restarted.Remove(t.Context()); err != nil {
				t.Fatal(err)
			}
			check("after the removal")
		})
	}
}

// The node is the switch of two virtual machines. With br_netfilter, their frames pass the node's rules.
func TestBridgedMachinesReachEachOther(t *testing.T) {
	l := newLab(t)
	a, b := l.host("a", "10.0.0.8/24"), l.host("b", "10.0.0.9/24")
	l.script(l.fabric, "ip address add 10.0.0.1/24 dev switch")
	l.apply(l.node(l.fabric), config(1))
	l.serve(b, ":80")
	l.wantSeen(a, "10.0.0.9:80", "10.0.0.8")
}

func TestRoutingRulesOfVPNs(t *testing.T) {
	for _, encap := range []Encapsulation{EncapAuto, EncapAlways} {
		l := newLab(t)
		ns1, ns2 := l.host("h1", "10.0.0.1/24"), l.host("h2", "10.0.0.2/24")
		n1, n2 := l.node(ns1), l.node(ns2)
		c1, c2 := config(1, 2), config(2, 1)
		c1.Encapsulation, c2.Encapsulation = encap, encap
		l.script(l.secondNetwork(ns1), "ip address add 203.0.113.1/32 dev lo")
		l.script(ns1, "ip route add default via 10.0.0.254; ip route add default via 10.8.0.2 table 52")
		blank := l.script(ns1, "ip rule")
		l.apply(n1, c1)
		l.apply(n2, c2)
		a, b := l.attach(n1, "a"), l.attach(n2, "b")
		l.serve(a.NetNS, ":80")
		l.serve(ns2, ":80")
		// Each rule comes before the rules that the node has by then.
		for _, priority := range []string{"pref 5270", "", "pref 1"} {
			l.script(ns1, "ip rule add "+priority+" lookup 52")
			l.apply(n1, c1)
			l.wantSeen(ns1, a.Addresses[0].String()+":80", "10.0.0.1")
			l.wantSeen(b.NetNS, a.Addresses[0].String()+":80", b.Addresses[0].String())
			l.wantSeen(ns1, "10.0.0.2:80", "10.0.0.1")
			l.wantSeen(a.NetNS, "203.0.113.1:80", "10.8.0.1")
		}
		l.script(ns1, "ip rule flush table 52")
		l.apply(n1, c1)
		if got := l.script(ns1, "ip rule"); got != blank {
			t.Errorf("without the VPN, the rules are\n%s\nwant\n%s", got, blank)
		}
	}
}

func TestWatchNoticesRulesAndForwarding(t *testing.T) {
	for _, change := range []string{
		"ip rule add lookup 52",
		"ip -6 rule add lookup 52",
		"for value in 2 1; do echo $value >/proc/sys/net/ipv4/ip_forward; done",
	} {
		l := newLab(t)
		n := l.node(l.fabric)
		var noticed atomic.Bool
		var watching sync.WaitGroup
		t.Cleanup(watching.Wait)
		watching.Go(func() {
			if err := n.Watch(t.Context(), func() { noticed.Store(true) }); err != nil {
				t.Error(err)
			}
		})
		testkit.Eventually(t, time.Minute, func() error { // until Watch has begun
			l.script(l.fabric, change)
			if !noticed.Load() {
				return errors.New("not noticed: " + change)
			}
			return nil
		})
	}
}

func TestWayToAPeer(t *testing.T) {
	const eth0, wg0, eth1, direct, unbound = 2, 3, 4, -1, 0
	k := here()
	k.links = append(k.links, link.Link{Index: wg0, MTU: 1420}, link.Link{Index: eth1, MTU: 1500, MAC: gatewayMAC()})
	k.addresses = append(k.addresses, link.Address{Link: wg0, Prefix: prefix("10.8.0.1/24")})
	for network, index := range map[string]int{"10.8.0.0/24": wg0, "128.0.0.0/1": wg0, "10.5.0.0/24": eth0, "10.6.0.0/24": eth1} {
		k.routes = append(k.routes, link.Route{Destination: prefix(network), Link: index})
	}
	for _, tt := range []struct {
		name, own, peer string
		underlay        int
		inMainTable     bool
	}{
		{"one Ethernet", "10.0.0.1", "10.0.0.2", direct, true},
		{"both on WireGuard", "10.8.0.1", "10.8.0.2", wg0, true},
		{"only the peer on WireGuard", "10.0.0.1", "10.8.0.2", unbound, false},
		{"the peer in a VPN's own table", "10.8.0.1", "100.64.0.2", wg0, false},
		{"a second address in the peer's network", "10.0.0.1", "10.5.0.2", eth0, true},
		{"a second link to the peer's network", "10.0.0.1", "10.6.0.2", unbound, false},
		{"a tunnel for all traffic", "10.0.0.1", "192.168.7.2", eth0, false},
	} {
		cfg := config(1, 2)
		cfg.Addresses = []netip.Addr{addr(tt.own)}
		cfg.Peers[0].Addresses = []netip.Addr{addr(tt.peer)}
		w, err := plan(cfg.withDefaults(), k)
		if err != nil {
			t.Fatal(err)
		}
		underlay := direct
		if w.vxlan != nil {
			underlay = w.vxlan.spec.Device
		}
		inMainTable := slices.Contains(w.destinations, host(addr(tt.peer)))
		if underlay != tt.underlay || inMainTable != tt.inMainTable {
			t.Errorf("%s: underlay %d, in the main table: %v; want %d, %v", tt.name, underlay, inMainTable, tt.underlay, tt.inMainTable)
		}
	}
}
