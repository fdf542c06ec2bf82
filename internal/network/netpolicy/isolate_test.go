package netpolicy

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
)

func (n *node) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) rules() *Rules {
	r, err := Open(n.ns)
	n.must(err)
	n.t.Cleanup(func() { r.Close() })
	return r
}

// scattered returns single addresses after an address, none next to another.
func scattered(after netip.Addr, count int) (out []netip.Prefix) {
	for range count {
		after = after.Next().Next()
		out = append(out, netip.PrefixFrom(after, after.BitLen()))
	}
	return out
}

// TestManyRanges checks blocks with more exceptions, and balancers with more sources, than fit into rules.
func TestManyRanges(t *testing.T) { inBothFamilies(t, testManyRanges) }

func testManyRanges(t *testing.T, n *node) {
	a, b, c := n.pods[0].Addresses[0], n.pods[1].Addresses[0], n.pods[2].Addresses[0]
	rules, atB, atC := n.rules(), n.listen(1, 7000), n.listen(2, 7000)
	for _, count := range []int{1, 5000} {
		block := Block{Range: netip.PrefixFrom(a, 0).Masked(), Except: scattered(a, count)} // the first is c
		for i := range byte(42) {
			block.Except = append(block.Except, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 2 * i}), 23))
		}
		n.must(rules.Apply(t.Context(), Config{
			Pods:     []Pod{{Address: b, To: []string{"x/p"}}},
			Policies: []Policy{{Name: "x/p", To: []Rule{{Blocks: []Block{block}, AnyPort: true}}}},
			Balancers: []Balancer{{
				Name: "x/s", Addresses: []netip.Addr{c}, Ports: []Port{{Protocol: 17, First: 7000}},
				Sources: scattered(a.Prev().Prev(), count),
			}},
		}))
		if len(rules.Closed()) > 0 || !n.reached(0, 1, atB, true) || n.reached(2, 1, atB, false) {
			t.Errorf("%d exceptions are not enforced: %v", count, rules.Closed())
		}
		if !n.reached(0, 2, atC, true) || n.reached(1, 2, atC, false) {
			t.Errorf("%d sources are not enforced", count)
		}
	}
	if program, err := exec.LookPath("nft"); err == nil {
		n.must(netns.Do(n.ns, exec.CommandContext(t.Context(), program, "list", "ruleset").Run))
	}
}

// refusing makes the kernel refuse every transaction that adds a chain of the policy x/bad.
type refusing struct{ ruleset }

func (r refusing) Commit(ctx context.Context, c nft.Changes) error {
	if slices.ContainsFunc(c.AddChains, func(ch nft.Chain) bool { return strings.HasSuffix(ch.Name, "x/bad") }) {
		c.DelSets = append(c.DelSets, "missing")
	}
	return r.ruleset.Commit(ctx, c)
}

// TestPolicyIsIsolated checks that a policy that cannot be applied closes its own pods, and that other policies hold.
func TestPolicyIsIsolated(t *testing.T) {
	n := newNode(t, "10.244.1.0/24")
	a, b, c := n.pods[0].Addresses[0], n.pods[1].Addresses[0], n.pods[2].Addresses[0]
	rules, atB, atC := n.rules(), n.listen(1, 7000), n.listen(2, 7000)
	rules.kernel = refusing{rules.kernel}
	ctx, cancel := context.WithTimeout(t.Context(), 10*patience) // the largest table takes seconds of CPU time
	defer cancel()
	all := []Rule{{AnyPeer: true, AnyPort: true}}
	for _, tt := range []struct {
		policy Policy
		closed bool
	}{
		{Policy{Name: "x/bad", To: all}, true}, {Policy{Name: "x/large", To: slices.Repeat(all, 40_000)}, true},
		{Policy{Name: "x/large", To: slices.Repeat(all, maxSize/size(all)-100)}, false},
	} {
		n.must(rules.Apply(ctx, Config{
			Pods:     []Pod{{Address: b, To: []string{tt.policy.Name}}, {Address: c, To: []string{"y/good"}}},
			Policies: []Policy{tt.policy, {Name: "y/good", To: []Rule{{Peers: []netip.Addr{a}, AnyPort: true}}}},
		}))
		var want []Object
		if tt.closed {
			want = []Object{{Name: tt.policy.Name}}
		}
		if !slices.Equal(slices.Collect(maps.Keys(rules.Closed())), want) || n.reached(0, 1, atB, !tt.closed) == tt.closed {
			t.Errorf("%s with %d rules: closed are %v, want %v", tt.policy.Name, len(tt.policy.To), rules.Closed(), want)
		}
		if !n.reached(0, 2, atC, true) || n.reached(1, 2, atC, false) {
			t.Errorf("%s: the other policy does not hold", tt.policy.Name)
		}
	}
}

// flow opens a UDP flow between the ports 7000 of two pods, with an answer, and an ICMP flow.
func (n *node) flow(from, to int) (client, server net.PacketConn) {
	client, server = n.listen(from, 7000), n.listen(to, 7000)
	if !n.continues(client, server, to, true) || !n.continues(server, client, from, true) {
		n.t.Fatal("no flow")
	}
	target := n.pods[to].Addresses[0]
	n.must(netns.Do(n.pods[from].NetNS, func() error {
		proto, echo := "ip4:1", []byte{8, 0, 0xf7, 0xff, 0, 0, 0, 0}
		if target.Is6() {
			proto, echo = "ip6:58", []byte{128, 0, 0, 0, 0, 0, 0, 0}
		}
		c, err := net.Dial(proto, target.String())
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err = c.Write(echo); err == nil {
			if err = c.SetReadDeadline(time.Now().Add(patience)); err == nil {
				_, err = c.Read(make([]byte, 100))
			}
		}
		return err
	}))
	return client, server
}

// continues is like reached, but sends from an existing socket.
func (n *node) continues(client, server net.PacketConn, to int, expected bool) bool {
	_, err := client.WriteTo([]byte("pod"), net.UDPAddrFromAddrPort(netip.AddrPortFrom(n.pods[to].Addresses[0], 7000)))
	n.must(err)
	return n.arrived(to, server, expected)
}

// pings returns the number of tracked ICMP flows to a pod.
func (n *node) pings(pod int) (count int) {
	h, err := link.Open(n.ns)
	n.must(err)
	defer h.Close()
	n.must(h.ForgetConnections(func(c link.Connection) bool {
		if c.Server.Addr() == n.pods[pod].Addresses[0] && (c.Protocol == unix.IPPROTO_ICMP || c.Protocol == unix.IPPROTO_ICMPV6) {
			count++
		}
		return false
	}))
	return count
}

// TestFlowEndsWithItsPod checks that a tracked flow does not reach the next pod with the address.
func TestFlowEndsWithItsPod(t *testing.T) { inBothFamilies(t, testFlowEndsWithItsPod) }

func testFlowEndsWithItsPod(t *testing.T, n *node) {
	rules := n.rules()
	n.must(rules.Apply(t.Context(), Config{Pods: []Pod{{Address: n.pods[2].Addresses[0], To: []string{}}}})) // starts tracking
	client, _ := n.flow(0, 1)
	n.must(n.net.Detach(t.Context(), n.pods[1].ID))
	var err error
	n.pods[1], err = n.net.Attach(t.Context(), network.PodConfig{ID: "next", Addresses: n.pods[1].Addresses})
	n.must(err)
	n.must(rules.Apply(t.Context(), Config{Pods: []Pod{{Address: n.pods[1].Addresses[0], To: []string{}}}}))
	if n.continues(client, n.listen(1, 7000), 1, false) || n.pings(1) > 0 {
		t.Errorf("the UDP flow or %d ICMP flows reach the next pod", n.pings(1))
	}
}

// TestRevokedFlows checks which tracked flows survive a change of the rules. The pod at the other end may be on another node.
func TestRevokedFlows(t *testing.T) {
	n := newNode(t, "10.244.1.0/24")
	a, b := n.pods[0].Addresses[0], n.pods[1].Addresses[0]
	toB := func(r ...Rule) Config {
		return Config{Pods: []Pod{{Address: b, To: []string{"x/p"}}}, Policies: []Policy{{Name: "x/p", To: r}}}
	}
	fromA := func(r ...Rule) Config {
		return Config{Pods: []Pod{{Address: a, From: []string{"x/p"}}}, Policies: []Policy{{Name: "x/p", From: r}}}
	}
	peer := func(a netip.Addr) Rule { return Rule{Peers: []netip.Addr{a}, AnyPort: true} }
	all, attached := Rule{AnyPeer: true, AnyPort: true}, toB()
	attached.Attached = []netip.Addr{b}
	rules := n.rules()
	for name, tt := range map[string]struct {
		before, after Config
		survives      bool
	}{
		"the client has ended": {toB(peer(a)), toB(), false},
		"the server has ended": {fromA(peer(b)), fromA(), false},
		"another port is still allowed": {toB(peer(a)), toB(Rule{AnyPeer: true, Ports: []Port{{Protocol: 17, First: 80, Last: 80}}}),
			false},
		"older than the first rules": {toB(all), attached, false},
		"the policy has changed":     {toB(all), toB(), true},
	} {
		n.must(rules.Apply(t.Context(), tt.before))
		client, server := n.flow(0, 1)
		n.must(rules.Apply(t.Context(), tt.after))
		if got := n.continues(client, server, 1, tt.survives); got != tt.survives {
			t.Errorf("%s: the flow survives: %v, want %v", name, got, tt.survives)
		}
		client.Close()
		server.Close()
	}
}

func TestChecksOfConnectionsHaveABudgetForEachNamespace(t *testing.T) {
	var cfg Config
	connectionTo := func(policy string, ports int) link.Connection {
		pod := netip.AddrFrom4([4]byte{10, 0, 0, byte(len(cfg.Pods))})
		rule := Rule{AnyPeer: true, Ports: slices.Repeat([]Port{{Protocol: 6, First: 80, Last: 80}}, ports)}
		cfg.Pods = append(cfg.Pods, Pod{Address: pod, To: []string{policy}})
		cfg.Policies = append(cfg.Policies, Policy{Name: policy, To: []Rule{rule}})
		return link.Connection{Protocol: 6, Source: netip.MustParseAddrPort("10.0.1.1:1"), Server: netip.AddrPortFrom(pod, 80)}
	}
	large, small, other := connectionTo("x/large", 100_000), connectionTo("x/small", 10), connectionTo("y/large", 100_000)
	denies := cfg.denies()
	checked := 0
	for range 10_000 {
		if !denies(to, large) {
			checked++
		}
	}
	if checked == 0 || checked > 1000 {
		t.Errorf("%d connections were checked against 100,000 ports, want 1 to 1,000", checked)
	}
	if denies(to, small) || denies(to, other) {
		t.Error("a pod with a small policy, or in another namespace, loses an allowed connection")
	}
}

// Any namespace can name the node's address in a policy, and then drop it.
func TestFlowsWithTheNodeAreNotRevoked(t *testing.T) {
	n := newNode(t, "10.244.1.0/24")
	victim := n.pods[1].Addresses[0]
	withPeers := func(peers ...netip.Addr) Config {
		return Config{
			Pods:     []Pod{{Address: victim, To: []string{}}, {Address: n.pods[0].Addresses[0], To: []string{"eve/p"}}},
			Policies: []Policy{{Name: "eve/p", To: []Rule{{Peers: peers, AnyPort: true}}}},
		}
	}
	rules := n.rules()
	clients := func() (all []netip.Addr) {
		n.must(rules.forget(func(c link.Connection) bool {
			if c.Server.Addr() == victim {
				all = append(all, c.Source.Addr())
			}
			return false
		}))
		return all
	}
	n.must(rules.Apply(t.Context(), withPeers()))
	n.arrived(1, n.listen(1, 7000), false) // sends from the node
	node := clients()
	if len(node) == 0 {
		t.Fatal("the flow from the node is not tracked")
	}
	n.must(rules.Apply(t.Context(), withPeers(node[0])))
	n.must(rules.Apply(t.Context(), withPeers()))
	if len(clients()) == 0 {
		t.Error("the flow from the node has been deleted")
	}
}
