package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/faults"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/firewalld"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// block creates the table of a firewall that drops everything except packets of existing connections.
func block(t *testing.T, ns string, input, forward nft.ForeignChain) {
	t.Helper()
	c, err := nft.Open(ns)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	drop, accept := nft.Do(nft.Verdict{Action: nft.Drop}), nft.Do(nft.Verdict{Action: nft.Accept})
	filter := func(chain nft.ForeignChain, at nft.HookPoint) nft.Chain {
		return nft.Chain{Name: chain.Chain, Hook: &nft.Hook{Type: "filter", At: at}, Rules: []nft.Rule{{nft.Established(), accept}, {drop}}}
	}
	chains := []nft.Chain{filter(input, nft.Input), filter(forward, nft.Forward)}
	table := &nft.Table{Family: input.Family, Name: input.Table, Chains: chains}
	if err := c.Commit(t.Context(), nft.Diff(nil, table)); err != nil {
		t.Fatal(err)
	}
}

// blocked reports whether connections to an address get no answer.
func blocked(ns, address string) (no bool, err error) {
	err = netns.Do(ns, func() error {
		c, err := net.DialTimeout("tcp4", address, time.Second)
		if err == nil {
			return c.Close()
		}
		var late net.Error
		no = errors.As(err, &late) && late.Timeout()
		if no {
			return nil
		}
		return err
	})
	return no, err
}

// TestFirewall enables a default-deny firewall, like ufw. The pod network must keep working, and
// nothing else may become reachable.
func TestFirewall(t *testing.T) {
	for name, encap := range map[string]Encapsulation{"routes": EncapNever, "VXLAN": EncapAlways} {
		forward, input := firewalls[0], firewalls[1]
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			ns1, ns2, out := l.host("h1", "10.0.0.1/24"), l.host("h2", "10.0.0.2/24"), l.host("out", "10.0.0.9/24")
			n1, n2 := l.node(ns1), l.node(ns2)
			c1, c2 := config(1, 2), config(2, 1)
			c1.Encapsulation, c2.Encapsulation = encap, encap
			l.apply(n1, c1)
			l.apply(n2, c2)
			a, b, c := l.attach(n1, "a"), l.attach(n1, "b"), l.attach(n2, "c")
			for _, ns := range []string{a.NetNS, b.NetNS, c.NetNS, ns1, out} {
				l.serve(ns, ":80")
			}
			ctx, cancel := context.WithCancel(t.Context())
			changed, ended := make(chan struct{}, 1), make(chan error, 1)
			go func() {
				ended <- n1.Watch(ctx, func() {
					select {
					case changed <- struct{}{}:
					default:
					}
				})
			}()
			defer func() {
				cancel()
				if err := <-ended; err != nil {
					t.Error(err)
				}
			}()
			for noticed := false; !noticed; { // until Watch has begun
				block(t, ns1, input, forward)
				select {
				case <-changed:
					noticed = true
				case <-time.After(50 * time.Millisecond):
				}
			}
			if no, err := blocked(a.NetNS, b.Addresses[0].String()+":80"); err != nil || !no {
				t.Fatalf("the firewall does not block the connection: %v", err)
			}
			l.apply(n1, c1)
			at := func(p Pod) string { return p.Addresses[0].String() + ":80" }
			l.wantSeen(a.NetNS, at(b), a.Addresses[0].String())
			l.wantSeen(a.NetNS, at(c), a.Addresses[0].String())
			l.wantSeen(c.NetNS, at(a), c.Addresses[0].String())
			l.wantSeen(a.NetNS, "10.0.0.9:80", "10.0.0.1")
			l.serve(ns1, ":53")
			l.wantSeen(a.NetNS, "10.96.0.10:53", a.Addresses[0].String()) // the cluster's DNS
			from := "10.0.0.2"
			if encap == EncapAlways {
				from = "10.244.2.0"
			}
			l.wantSeen(ns2, at(a), from) // the other node
			for _, closed := range []struct{ ns, address string }{
				{a.NetNS, "10.0.0.1:80"}, {a.NetNS, "10.96.0.10:80"}, {out, "10.0.0.1:80"}, {c.NetNS, "10.244.1.0:80"},
			} {
				if closed.address == "10.244.1.0:80" && encap != EncapAlways {
					continue // n1 has no such address
				}
				if no, err := blocked(closed.ns, closed.address); err != nil || !no {
					t.Errorf("%s is open: %v", closed.address, err)
				}
			}
		})
	}
}

// TestPublishedPort publishes a container's port on a node, as Docker does. The pods of all nodes must reach that port.
func TestPublishedPort(t *testing.T) {
	l := newLab(t)
	ns1, ns2, container := l.host("h1", "10.0.0.1/24"), l.host("h2", "10.0.0.2/24"), testkit.ScratchNetNS(t).Path
	l.in(ns2, func(h *link.Handle) error {
		index, err := h.AddVeth(link.Veth{Name: "docker0", Peer: "eth0", PeerNetNS: container, Up: true})
		return errors.Join(err, h.Addresses.Add(link.Address{Link: index, Prefix: prefix("172.17.0.1/16")}))
	})
	l.in(container, func(h *link.Handle) error {
		eth, _, err := h.Find("eth0")
		return errors.Join(err, h.SetUp("eth0"), h.Addresses.Add(link.Address{Link: eth.Index, Prefix: prefix("172.17.0.2/16")}),
			h.Routes.Add(link.Route{Destination: prefix("0.0.0.0/0"), Link: eth.Index, Gateway: addr("172.17.0.1")}))
	})
	l.serve(container, ":80")
	rules, err := nft.Open(ns2)
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	ports := nft.Set{
		Name: "ports", Key: []nft.Type{nft.TypePort}, Value: []nft.Type{nft.TypeAddr, nft.TypePort},
		Elements: []nft.Element{{Key: nft.Port(8080), Value: nft.Endpoint(netip.MustParseAddrPort("172.17.0.2:80"))}},
	}
	publish := nft.Chain{
		Name: "pre", Hook: &nft.Hook{Type: "nat", At: nft.Prerouting, Priority: nft.PriorityDNAT},
		Rules: []nft.Rule{{nft.TranslateTo(ports.Name, nft.Fields(nft.DestinationPort)...)}},
	}
	table := &nft.Table{Family: nft.IPv4, Name: "docker", Sets: []nft.Set{ports}, Chains: []nft.Chain{publish}}
	if err := rules.Commit(t.Context(), nft.Diff(nil, table)); err != nil {
		t.Fatal(err)
	}
	n1, n2 := l.node(ns1), l.node(ns2)
	l.apply(n1, config(1, 2))
	l.apply(n2, config(2, 1))
	for _, p := range []Pod{l.attach(n2, "near"), l.attach(n1, "far")} {
		l.wantSeen(p.NetNS, "10.0.0.2:8080", "172.17.0.1")
	}
}

// TestUnknownFirewalls checks which tables of other programs are a fault, and that no such table stops Apply.
func TestUnknownFirewalls(t *testing.T) {
	program, err := exec.LookPath("nft")
	testkit.Needs(t, err == nil, "nft is not installed: run scripts/deps.sh test")
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	var list *faults.List
	n.opts.Log, list = faults.Collect(slog.New(slog.DiscardHandler))
	for _, tt := range []struct{ name, table, hook, rules, want string }{
		{"open", "inet own", "forward", "", ""},
		{"policy", "inet own", "forward", "policy drop; ct state established accept;", "inet own c"},
		{"the rule for the file", "inet own", "forward", "policy drop;", "with the line `mark and 0x2000 != 0 accept`"},
		{"last rule", "ip own", "input", "tcp dport 22 accept; counter reject;", "ip own c"},
		{"jump", "inet own", "forward", "jump deny;", "inet own c"},
		{"block list", "inet own", "input", "ip saddr 192.0.2.1 drop; tcp dport 23 jump deny;", ""},
		{"remedied", "inet own", "forward", "policy drop; mark and 0x2000 != 0 accept;", ""},
		{"another mark", "inet own", "forward", "policy drop; mark and 0x4000 != 0 accept;", "inet own c"},
		{"remedy too late", "inet own", "forward", "goto deny; mark and 0x2000 != 0 accept;", "inet own c"},
		{"original address", "inet own", "forward", "ct original ip daddr 192.0.2.1 drop;", ""},
		{"original address, then all", "inet own", "forward", "ct original ip daddr 192.0.2.1 accept; log drop;", "by default"},
		{"higher marks", "inet own", "forward", "mark > 0x100000 drop;", ""},
		{"sets a mark", "inet own", "forward", "ct mark set 0;", ""},
		{"unused family", "ip6 own", "forward", "policy drop;", ""},
		{"firewalld is dead", "inet firewalld", "forward", "reject;", "restart firewalld"},
	} {
		script := fmt.Sprintf("flush ruleset; table %s { chain deny { drop; }; chain c { type filter hook %s priority 0; %s }; }",
			tt.table, tt.hook, tt.rules)
		if err := netns.Do(ns, exec.CommandContext(t.Context(), program, script).Run); err != nil {
			t.Fatalf("nft %s: %v", script, err)
		}
		l.apply(n, config(1, 2))
		if got := list.All(); (len(got) == 0) != (tt.want == "") || !strings.Contains(fmt.Sprint(got), tt.want) {
			t.Errorf("%s: the faults are %v, want %q", tt.name, got, tt.want)
		}
	}
}

func TestFirewalldRules(t *testing.T) {
	cfg := config(1, 2).withDefaults()
	cfg.ClusterCIDRs = []netip.Prefix{prefix("10.244.0.0/16")}
	cfg.ReplicaLink = netip.MustParseAddrPort("169.254.9.9:7444")
	got := firewalldRules(cfg, wanted{direct: []netip.Addr{addr("10.0.0.2")}, remote: []netip.Addr{addr("10.1.0.3")}})
	pods, dns, near, far := prefix("10.244.1.0/24"), prefix("10.96.0.10/32"), prefix("10.0.0.2/32"), prefix("10.1.0.3/32")
	want := firewalld.Config{
		Forward: []firewalld.Rule{{From: cfg.ClusterCIDRs[0]}, {From: near, To: pods}},
		Input: []firewalld.Rule{
			{From: pods, To: dns, Protocol: "tcp", Port: 53},
			{From: pods, To: dns, Protocol: "udp", Port: 53},
			{From: far, Protocol: "udp", Port: 8472},
			{To: prefix("169.254.9.9/32")},
			{From: near, Protocol: "udp", Port: 7444},
			{From: far, Protocol: "udp", Port: 7444},
		},
	}
	if !slices.Equal(got.Forward, want.Forward) || !slices.Equal(got.Input, want.Input) {
		t.Errorf("the rules are\n%v, want\n%v", got, want)
	}
}
