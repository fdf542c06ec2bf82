package nft_test

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/nft/nfttest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// ruleset has the common methods of Conn and Fake.
type ruleset interface {
	Commit(ctx context.Context, changes nft.Changes) error
	Intact(ctx context.Context, family nft.Family, table string) (bool, error)
	DropElements(ctx context.Context, family nft.Family, table string, set *nft.Set, drop func(nft.Element) bool) error
}

// TestRulesets runs the same steps with the kernel and with Fake.
func TestRulesets(t *testing.T) {
	t.Run("fake", func(t *testing.T) { testRuleset(t, &nfttest.Fake{}) })
	t.Run("kernel", func(t *testing.T) {
		c, err := nft.Open(testkit.ScratchNetNS(t).Path)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		testRuleset(t, c)
	})
}

func example() *nft.Table {
	frontend := []nft.Type{nft.TypeAddr, nft.TypeProto, nft.TypePort}
	return &nft.Table{
		Family: nft.IPv4, Name: "wherry-test",
		Sets: []nft.Set{
			{Name: "frontends", Key: frontend, Verdicts: true, Elements: []nft.Element{
				{Key: key("10.0.0.1", 80), Verdict: nft.Verdict{Action: nft.GoTo, Chain: "pick"}},
				{Key: key("10.0.0.2", 80), Verdict: nft.Verdict{Action: nft.Drop}},
			}},
			{Name: "ends", Key: append(slices.Clone(frontend), nft.TypeMark), Value: []nft.Type{nft.TypeAddr, nft.TypePort},
				Elements: []nft.Element{
					{Key: key("10.0.0.1", 80) + nft.Mark(0), Value: nft.Endpoint(netip.MustParseAddrPort("10.1.0.1:8080"))},
				}},
			{Name: "links", Key: []nft.Type{nft.TypeIfName}, Elements: []nft.Element{{Key: nft.IfName("eth0")}}},
			{Name: "ports", Key: []nft.Type{nft.TypePort}, Elements: []nft.Element{{Key: nft.Port(53)}}},
			{Name: "kept", Key: append([]nft.Type{nft.TypeAddr}, frontend...), Value: []nft.Type{nft.TypeAddr, nft.TypePort},
				Dynamic: true, Size: 100},
		},
		Chains: []nft.Chain{
			{Name: "pre", Hook: &nft.Hook{Type: "nat", At: nft.Prerouting, Priority: nft.PriorityDNAT}, Rules: []nft.Rule{
				{nft.VerdictMap("frontends", nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)},
				{nft.In("links", nft.Fields(nft.InputLink)...), nft.NotIn("ports", nft.Fields(nft.SourcePort)...),
					nft.Do(nft.Verdict{Action: nft.Return})},
			}},
			{Name: "pick", Rules: []nft.Rule{
				{nft.Remember("kept", nft.Fields(nft.SourceAddr, nft.DestinationAddr, nft.L4Proto, nft.DestinationPort), time.Minute,
					"ends", append(nft.Fields(nft.DestinationAddr, nft.L4Proto, nft.DestinationPort), nft.Random(1)))},
				{nft.TranslateTo("kept", nft.Fields(nft.SourceAddr, nft.DestinationAddr, nft.L4Proto, nft.DestinationPort)...)},
			}},
			{Name: "post", Hook: &nft.Hook{Type: "nat", At: nft.Postrouting, Priority: nft.PrioritySNAT}, Rules: []nft.Rule{
				{nft.HasMark(0x10), nft.Masquerade()}, {nft.Translated(), nft.LinkLike(nft.OutputLink, "eth"), nft.Masquerade()},
			}},
			{Name: "in", Hook: &nft.Hook{Type: "filter", At: nft.Prerouting, Priority: nft.PriorityFilter}, Rules: []nft.Rule{
				{nft.Is(nft.L4Proto, nft.Proto(17)), nft.IsNot(nft.DestinationPort, nft.Port(9)),
					nft.Within(nft.SourceAddr, netip.MustParsePrefix("10.0.0.0/8")), nft.AddMark(0x10)},
				{nft.LinkLike(nft.InputLink, "whp"), nft.SourceElsewhere(), nft.Do(nft.Verdict{Action: nft.Drop})},
				{nft.Outside(nft.SourceAddr, netip.MustParsePrefix("10.0.0.0/32")), nft.ToLocal(),
					nft.Is(nft.OutputLink, nft.IfName("lo")), nft.RejectTCP()},
				{nft.Is(nft.PacketMark, nft.Mark(7)), nft.RejectICMP()},
			}},
		},
	}
}

func key(a string, port uint16) nft.Data {
	return nft.Addr(netip.MustParseAddr(a)) + nft.Proto(6) + nft.Port(port)
}

func testRuleset(t *testing.T, r ruleset) {
	ctx := t.Context()
	commit := func(c nft.Changes) error { return r.Commit(ctx, c) }
	must := func(c nft.Changes) {
		t.Helper()
		if err := commit(c); err != nil {
			t.Fatal(err)
		}
	}
	intact := func(want bool) {
		t.Helper()
		if got, err := r.Intact(ctx, nft.IPv4, "wherry-test"); got != want || err != nil {
			t.Fatalf("Intact = %v, %v", got, err)
		}
	}
	original := example()
	keys := func(set int) (out []nft.Data) {
		t.Helper()
		err := r.DropElements(ctx, nft.IPv4, "wherry-test", &original.Sets[set], func(e nft.Element) bool {
			out = append(out, e.Key)
			return false
		})
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(out)
		return out
	}
	intact(false)
	must(nft.Diff(nil, original))
	must(nft.Diff(nil, original)) // replaces the existing table
	intact(true)
	if got, want := keys(0), []nft.Data{key("10.0.0.1", 80), key("10.0.0.2", 80)}; !slices.Equal(got, want) {
		t.Errorf("elements %q, want %q", got, want)
	}

	// Transactions are atomic: a valid change together with an invalid one changes nothing.
	good := nft.Elements{&original.Sets[0], []nft.Element{{Key: key("10.0.0.3", 80), Verdict: nft.Verdict{Action: nft.Accept}}}}
	bad := map[string]nft.Changes{
		"missing element": {DelElements: []nft.Elements{{&original.Sets[0], []nft.Element{{Key: key("10.9.9.9", 1)}}}}},
		"missing chain":   {SetRules: []nft.Chain{{Name: "nobody", Rules: original.Chains[0].Rules}}},
		"chain in use":    {DelChains: []string{"pick"}},
		"set in use":      {DelSets: []string{"frontends"}},
		"unknown target": {AddElements: []nft.Elements{{&original.Sets[0],
			[]nft.Element{{Key: key("10.0.0.4", 80), Verdict: nft.Verdict{Action: nft.GoTo, Chain: "nobody"}}}}}},
		"other value": {AddElements: []nft.Elements{{&original.Sets[1],
			[]nft.Element{{Key: original.Sets[1].Elements[0].Key, Value: nft.Endpoint(netip.MustParseAddrPort("10.1.0.9:1"))}}}}},
		"too many": {AddSets: []nft.Set{{Name: "one", Key: []nft.Type{nft.TypeMark}, Size: 1,
			Elements: []nft.Element{{Key: nft.Mark(1)}, {Key: nft.Mark(2)}}}}},
		"short key": {AddElements: []nft.Elements{{&original.Sets[0], []nft.Element{{Key: "x"}}}}},
	}
	for name, c := range bad {
		c.Family, c.Table = nft.IPv4, "wherry-test"
		c.AddElements = append([]nft.Elements{good}, c.AddElements...)
		if err := commit(c); err == nil {
			t.Errorf("%s: no error", name)
		}
		if got := keys(0); len(got) != 2 {
			t.Errorf("%s: a part was committed: %q", name, got)
		}
	}

	// From one table to another, and back.
	changed := example()
	changed.Sets[0].Elements = []nft.Element{{Key: key("10.0.0.2", 80), Verdict: nft.Verdict{Action: nft.Jump, Chain: "new"}}}
	changed.Sets = slices.Delete(changed.Sets, 3, 4)
	changed.Chains = slices.Delete(changed.Chains, 1, 2)
	changed.Chains[0].Rules = changed.Chains[0].Rules[:1]
	changed.Chains = append(changed.Chains, nft.Chain{Name: "new", Rules: []nft.Rule{{nft.Do(nft.Verdict{Action: nft.Accept})}}})
	changed.Sets = append(changed.Sets, nft.Set{Name: "more", Key: []nft.Type{nft.TypeMark}, Elements: []nft.Element{{Key: nft.Mark(1)}}})
	must(nft.Diff(original, changed))
	if got := keys(0); !slices.Equal(got, []nft.Data{key("10.0.0.2", 80)}) {
		t.Errorf("elements after the change: %q", got)
	}
	must(nft.Diff(changed, original))
	if got := keys(0); len(got) != 2 {
		t.Errorf("elements after the way back: %q", got)
	}
	if c := nft.Diff(original, example()); !c.Empty() {
		t.Errorf("equal tables differ by %+v", c)
	}

	err := r.DropElements(ctx, nft.IPv4, "wherry-test", &original.Sets[0], func(e nft.Element) bool { return e.Key == key("10.0.0.1", 80) })
	if got := keys(0); err != nil || !slices.Equal(got, []nft.Data{key("10.0.0.2", 80)}) {
		t.Errorf("DropElements left %q (%v)", got, err)
	}

	// More elements than fit in one message to the kernel.
	many := nft.Elements{Set: &original.Sets[0]}
	for i := range 5000 {
		many.List = append(many.List, nft.Element{Key: key("10.2.0.1", uint16(i+1)), Verdict: nft.Verdict{Action: nft.GoTo, Chain: "pick"}})
	}
	must(nft.Changes{Family: nft.IPv4, Table: "wherry-test", AddElements: []nft.Elements{many}})
	if got := keys(0); len(got) != 5001 {
		t.Errorf("%d elements, want 5001", len(got))
	}
	must(nft.Diff(original, nil))
	must(nft.Diff(original, nil))
	intact(false)

	ended, cancel := context.WithCancel(ctx)
	cancel()
	if err := r.Commit(ended, nft.Diff(nil, original)); err == nil {
		t.Error("commits after its context ended")
	}
}

func TestElementsThatHaveTimedOutStopNoDeletion(t *testing.T) {
	path := testkit.ScratchNetNS(t).Path
	open := func() *nft.Conn {
		c, err := nft.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	c := open()
	timer := open() // deletes elements, as their timeouts would
	set := nft.Set{Name: "marks", Key: []nft.Type{nft.TypeMark}}
	for i := range uint32(600) {
		set.Elements = append(set.Elements, nft.Element{Key: nft.Mark(i)})
	}
	table := &nft.Table{Family: nft.IPv4, Name: "wherry-test", Sets: []nft.Set{set}}
	if err := c.Commit(t.Context(), nft.Diff(nil, table)); err != nil {
		t.Fatal(err)
	}
	drop := func(c *nft.Conn, selects func(nft.Element) bool) {
		if err := c.DropElements(t.Context(), table.Family, table.Name, &set, selects); err != nil {
			t.Fatal(err)
		}
	}
	drop(c, func(e nft.Element) bool {
		if e.Key == nft.Mark(7) || e.Key == nft.Mark(8) {
			drop(timer, func(other nft.Element) bool { return other.Key == e.Key })
		}
		return e.Key != nft.Mark(0)
	})
	var left []nft.Data
	drop(c, func(e nft.Element) bool {
		left = append(left, e.Key)
		return false
	})
	if !slices.Equal(left, []nft.Data{nft.Mark(0)}) {
		t.Errorf("%d elements are left, want only the first", len(left))
	}
}

func TestText(t *testing.T) {
	want := `table ip wherry-test {
	map frontends {
		type ipv4_addr . inet_proto . inet_service : verdict
		elements = {
			10.0.0.1 . tcp . 80 : goto pick
			10.0.0.2 . tcp . 80 : drop
		}
	}
	map ends {
		type ipv4_addr . inet_proto . inet_service . mark : ipv4_addr . inet_service
		elements = {
			10.0.0.1 . tcp . 80 . 0 : 10.1.0.1 . 8080
		}
	}
	set links {
		type ifname
		elements = {
			"eth0"
		}
	}
	set ports {
		type inet_service
		elements = {
			53
		}
	}
	map kept {
		type ipv4_addr . ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service
		size 100
		flags dynamic, timeout
	}
	chain pre {
		type nat hook prerouting priority -100; policy accept;
		ip daddr . meta l4proto . th dport vmap @frontends
		iifname @links th sport != @ports return
	}
	chain pick {
		update @kept { ip saddr . ip daddr . meta l4proto . th dport timeout 1m0s : ip daddr . meta l4proto . th dport . numgen random mod 1 map @ends }
		dnat ip to ip saddr . ip daddr . meta l4proto . th dport map @kept
	}
	chain post {
		type nat hook postrouting priority 100; policy accept;
		meta mark & 0x10 != 0 masquerade fully-random
		ct status dnat oifname "eth*" masquerade fully-random
	}
	chain in {
		type filter hook prerouting priority 0; policy accept;
		meta l4proto udp th dport != 9 ip saddr 10.0.0.0/8 meta mark set meta mark | 0x10
		iifname "whp*" fib saddr . iif oif 0 drop
		ip saddr != 10.0.0.0/32 fib daddr type local oifname "lo" meta l4proto tcp reject with tcp reset
		meta mark 7 reject with icmp port-unreachable
	}
}
`
	if got := example().String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
