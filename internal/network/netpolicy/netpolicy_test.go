package netpolicy

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"github.com/wherry-project/wherry/internal/base/dscp"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/nft/nfttest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// patience is the timeout on a busy machine.
const patience = time.Minute

// node is a node with three pods, in network namespaces of the test.
type node struct {
	t    *testing.T
	ns   string
	net  *network.Network
	pods [3]network.Pod
}

func newNode(t *testing.T, podRange string) *node {
	t.Helper()
	n := &node{t: t, ns: testkit.ScratchNetNS(t).Path}
	h, err := link.Open(n.ns)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	index, err := h.AddVeth(link.Veth{Name: "eth0", Peer: "peer", Up: true})
	if err == nil {
		err = h.Addresses.Add(link.Address{Link: index, Prefix: netip.MustParsePrefix("10.0.0.1/24")})
	}
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "netns")
	pods, err := network.Open(t.Context(), network.Options{NetNS: n.ns, RunDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	n.net = pods
	t.Cleanup(func() {
		left, _ := os.ReadDir(dir)
		for _, p := range left {
			_ = netns.Delete(filepath.Join(dir, p.Name()))
		}
		pods.Close()
	})
	err = pods.Apply(t.Context(), network.Config{
		PodCIDRs: []netip.Prefix{netip.MustParsePrefix(podRange)}, Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")},
		ClusterCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")},
	})
	for i := range n.pods {
		if err == nil {
			n.pods[i], err = pods.Attach(t.Context(), network.PodConfig{ID: fmt.Sprint("pod", i)})
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func inBothFamilies(t *testing.T, test func(*testing.T, *node)) {
	t.Run("IPv4", func(t *testing.T) { test(t, newNode(t, "10.244.1.0/24")) })
	t.Run("IPv6", func(t *testing.T) { test(t, newNode(t, "fd00:244:0:1::/64")) })
}

// listen returns a UDP socket of a pod.
func (n *node) listen(pod int, port uint16) net.PacketConn {
	n.t.Helper()
	var c net.PacketConn
	err := netns.Do(n.pods[pod].NetNS, func() (err error) {
		c, err = net.ListenPacket("udp", fmt.Sprintf(":%d", port))
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	return c
}

func (n *node) send(ns string, to net.PacketConn, pod int, text string) {
	n.t.Helper()
	err := netns.Do(ns, func() error {
		port := to.LocalAddr().(*net.UDPAddr).Port
		c, err := net.Dial("udp", netip.AddrPortFrom(n.pods[pod].Addresses[0], uint16(port)).String())
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte(text))
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}
}

// reached sends a packet from one pod to another, then a packet from the node, which always arrives. It reports
// whether the pod's packet arrived, and waits for that packet if expected is set.
func (n *node) reached(from, to int, c net.PacketConn, expected bool) bool {
	n.t.Helper()
	n.send(n.pods[from].NetNS, c, to, "pod")
	return n.arrived(to, c, expected)
}

// arrived is the part of reached after the pod has sent its packet.
func (n *node) arrived(to int, c net.PacketConn, expected bool) bool {
	n.t.Helper()
	n.send(n.ns, c, to, "node")
	seen := map[string]bool{}
	buf := make([]byte, 100)
	for !seen["node"] || expected && !seen["pod"] {
		if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
			n.t.Fatal(err)
		}
		size, _, err := c.ReadFrom(buf)
		if err != nil {
			n.t.Fatalf("pod %d hears only %v: %v", to, seen, err)
		}
		seen[string(buf[:size])] = true
	}
	return seen["pod"]
}

// TestPackets sends packets between pods under all kinds of rules.
func TestPackets(t *testing.T) { inBothFamilies(t, testPackets) }

func testPackets(t *testing.T, n *node) {
	rules, err := Open(n.ns)
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	a, b, c := n.pods[0].Addresses[0], n.pods[1].Addresses[0], n.pods[2].Addresses[0]
	const low, high = 7000, 7010
	sockets := map[int]map[uint16]net.PacketConn{}
	for pod := range n.pods {
		sockets[pod] = map[uint16]net.PacketConn{low: n.listen(pod, low), high: n.listen(pod, high)}
	}
	all := Rule{AnyPeer: true, AnyPort: true}
	udp := func(first, last uint16) Port { return Port{Protocol: 17, First: first, Last: last} }
	toB := func(r ...Rule) Config {
		return Config{Pods: []Pod{{Address: b, To: []string{"x/p"}}}, Policies: []Policy{{Name: "x/p", To: r}}}
	}
	fromA := func(r ...Rule) Config {
		return Config{Pods: []Pod{{Address: a, From: []string{"x/p"}}}, Policies: []Policy{{Name: "x/p", From: r}}}
	}
	long := strings.Repeat("long", 60)
	for _, tt := range []struct {
		name string
		cfg  Config
		// blocked has the connections that must fail, as FROM>TO:PORT, with * for any.
		blocked string
	}{
		{"no policy", Config{}, ""},
		{"nothing in", toB(), "a>b:* c>b:*"},
		{"all in", toB(all), ""},
		{"from one pod", toB(Rule{Peers: []netip.Addr{c, c}, AnyPort: true}), "a>b:*"},
		{"from a block", toB(Rule{
			Blocks:  []Block{{Range: netip.PrefixFrom(a, a.BitLen()-8).Masked(), Except: []netip.Prefix{netip.PrefixFrom(c, c.BitLen())}}},
			AnyPort: true,
		}), "c>b:*"},
		{"one port", toB(Rule{AnyPeer: true, Ports: []Port{udp(low, low), udp(low, low)}}), "a>b:high c>b:high"},
		{"a range", toB(Rule{AnyPeer: true, Ports: []Port{udp(low+1, high)}}), "a>b:low c>b:low"},
		{"a protocol", toB(Rule{AnyPeer: true, Ports: []Port{udp(0, 0)}}), ""},
		{"another protocol", toB(Rule{AnyPeer: true, Ports: []Port{{Protocol: 6}}}), "a>b:* c>b:*"},
		{"a port by name", toB(Rule{AnyPeer: true, Ports: []Port{{Protocol: 17, Named: []netip.AddrPort{netip.AddrPortFrom(b, high)}}}}),
			"a>b:low c>b:low"},
		{"a name that no pod has", toB(Rule{AnyPeer: true, Ports: []Port{{Protocol: 17, Named: []netip.AddrPort{}}}}), "a>b:* c>b:*"},
		{"two rules", toB(Rule{Peers: []netip.Addr{a}, Ports: []Port{udp(low, low)}}, Rule{Peers: []netip.Addr{c}, AnyPort: true}),
			"a>b:high"},
		{"several peers and ports", toB(Rule{
			Peers:  []netip.Addr{c},
			Blocks: []Block{{Range: netip.MustParsePrefix("192.0.2.0/24")}, {Range: netip.PrefixFrom(c, c.BitLen()-1)}},
			Ports:  []Port{{Protocol: 6}, udp(low, low), udp(low+1, high-1)},
		}, Rule{Peers: []netip.Addr{a}, Ports: []Port{udp(high, high)}}), "a>b:low c>b:high"},
		{"nothing out", fromA(), "a>b:* a>c:*"},
		{"out to one pod", fromA(Rule{Peers: []netip.Addr{b}, AnyPort: true}), "a>c:*"},
		{"both directions", Config{
			Pods:     []Pod{{Address: a, From: []string{"x/out"}}, {Address: b, To: []string{"x/in"}}},
			Policies: []Policy{{Name: "x/out", From: []Rule{all}}, {Name: "x/in"}},
		}, "a>b:* c>b:*"},
		{"two policies", Config{
			Pods:     []Pod{{Address: b, To: []string{"x/none", long}}},
			Policies: []Policy{{Name: "x/none"}, {Name: long, To: []Rule{{Peers: []netip.Addr{a}, AnyPort: true}}}},
		}, "c>b:*"},
		{"no policy again", Config{}, ""},
	} {
		if err := rules.Apply(t.Context(), tt.cfg); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		for from := range n.pods {
			for to := range n.pods {
				for port, socket := range sockets[to] {
					name := fmt.Sprintf("%c>%c:", 'a'+from, 'a'+to)
					word := map[uint16]string{low: "low", high: "high"}[port]
					blocked := strings.Contains(tt.blocked, name+"*") || strings.Contains(tt.blocked, name+word)
					if got := n.reached(from, to, socket, !blocked); got == blocked {
						t.Errorf("%s: %s%s arrives: %v", tt.name, name, word, got)
					}
				}
			}
		}
	}
}

func TestAnonymousConnectionIsNoPeer(t *testing.T) { inBothFamilies(t, testAnonymous) }

func testAnonymous(t *testing.T, n *node) {
	rules, err := Open(n.ns)
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	a, b := n.pods[0].Addresses[0], n.pods[1].Addresses[0]
	byPod := Rule{Peers: []netip.Addr{a}, AnyPort: true}
	for i, tt := range []struct {
		name    string
		rule    Rule
		mark    int
		arrives bool
	}{
		{"from the pod", byPod, dscp.Anonymous, false},
		{"another code point", byPod, dscp.Anonymous | 0b100000, true},
		{"from everybody", Rule{AnyPeer: true, AnyPort: true}, dscp.Anonymous, true},
		{"from a block", Rule{Blocks: []Block{{Range: netip.PrefixFrom(a, a.BitLen())}}, AnyPort: true}, dscp.Anonymous, true},
	} {
		cfg := Config{Pods: []Pod{{Address: b, To: []string{"x/p"}}}, Policies: []Policy{{Name: "x/p", To: []Rule{tt.rule}}}}
		if err := rules.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		port := uint16(7000 + i)
		server, client := n.listen(1, port), n.listen(0, port)
		if a.Is4() {
			err = ipv4.NewPacketConn(client).SetTOS(tt.mark << 2)
		} else {
			err = ipv6.NewPacketConn(client).SetTrafficClass(tt.mark << 2)
		}
		if err == nil {
			_, err = client.WriteTo([]byte("pod"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(b, port)))
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := n.arrived(1, server, tt.arrives); got != tt.arrives {
			t.Errorf("%s: the packet arrives: %v, want %v", tt.name, got, tt.arrives)
		}
	}
}

// TestSources checks that only clients in its source ranges reach a load balancer.
func TestSources(t *testing.T) { inBothFamilies(t, testSources) }

func testSources(t *testing.T, n *node) {
	rules, err := Open(n.ns)
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	a, b := n.pods[0].Addresses[0], n.pods[1].Addresses[0]
	at, other := n.listen(2, 7000), n.listen(2, 7001)
	cfg := Config{Balancers: []Balancer{{
		Name: "x/s", Addresses: []netip.Addr{n.pods[2].Addresses[0]}, Ports: []Port{{Protocol: 17, First: 7000, Last: 7000}},
		Sources: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24"), netip.PrefixFrom(a, a.BitLen())},
	}}}
	if err := rules.Apply(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	if !n.reached(0, 2, at, true) || n.reached(1, 2, at, false) || !n.reached(1, 2, other, true) {
		t.Errorf("%v is allowed, %v is not, except at other ports", a, b)
	}
	// While another Service hands the port over, its ranges do not replace the new owner's.
	leaving := Balancer{Name: "a/s", Former: cfg.Balancers[0].Frontends(), Sources: []netip.Prefix{netip.PrefixFrom(b, b.BitLen())}}
	if err := rules.Apply(t.Context(), Config{Balancers: []Balancer{leaving, cfg.Balancers[0]}}); err != nil {
		t.Fatal(err)
	}
	if n.reached(1, 2, at, false) {
		t.Errorf("the ranges of the former owner admit %v", b)
	}
	// Answers arrive if the load balancer's address has opened the connection from that port.
	client, buf := n.listen(1, 7002), make([]byte, 100)
	_, err = at.WriteTo([]byte("question"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(b, 7002)))
	for _, c := range []net.PacketConn{client, at} {
		var sender net.Addr
		if err == nil {
			err = c.SetReadDeadline(time.Now().Add(patience))
		}
		if err == nil {
			_, sender, err = c.ReadFrom(buf)
		}
		if err == nil && c == client {
			_, err = client.WriteTo([]byte("answer"), sender)
		}
	}
	if err != nil {
		t.Error(err)
	}
	// The rules for pods and the rules for load balancers are added and removed independently.
	for _, next := range []Config{{Pods: []Pod{{Address: b, To: []string{}}}}, cfg} {
		if err := rules.Apply(t.Context(), next); err != nil {
			t.Error(err)
		}
	}
}

// TestRestored checks that Apply restores rules that another program has deleted, and replaces the rules of an
// earlier process, even if no policy is left.
func TestRestored(t *testing.T) {
	var kernel nfttest.Fake
	cfg := Config{Pods: []Pod{{Address: netip.MustParseAddr("10.0.0.1"), To: []string{"a/b"}}}, Policies: []Policy{{Name: "a/b"}}}
	r := newRules(&kernel)
	apply := func(r *Rules, cfg Config) string {
		t.Helper()
		if err := r.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		return kernel.Text(nft.IPv4, tableName)
	}
	want := apply(r, cfg)
	if !strings.Contains(want, "drop") {
		t.Fatalf("rules: %s", want)
	}
	kernel.Lose(nft.IPv4, tableName)
	if got := apply(r, cfg); got != want {
		t.Errorf("after another program deleted the rules: %s", got)
	}
	if got := apply(newRules(&kernel), Config{}); got != "" {
		t.Errorf("a new process without policies keeps: %s", got)
	}
}

func TestIntactSeesLostSourceRanges(t *testing.T) {
	kernel := &nfttest.Fake{}
	r := newRules(kernel)
	list := []Balancer{{Name: "demo/web", Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}}
	if err := r.Apply(t.Context(), Config{Balancers: list}); err != nil {
		t.Fatal(err)
	}
	if intact, err := r.Intact(t.Context(), list); err != nil || !intact {
		t.Errorf("with a table for IPv4 only: got %v and %v, want true", intact, err)
	}
	kernel.Lose(nft.IPv4, tableName)
	if intact, err := r.Intact(t.Context(), list); err != nil || intact {
		t.Errorf("after a flush: got %v and %v, want false", intact, err)
	}
}
