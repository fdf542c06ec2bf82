package nft

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

// ruleset has the common methods of Conn and Fake.
type ruleset interface {
	Commit(ctx context.Context, changes Changes) error
	Intact(ctx context.Context, family Family, table string) (bool, error)
	DropElements(ctx context.Context, family Family, table string, set *Set, drop func(Element) bool) error
}

// TestRulesets runs the same steps with the kernel and with Fake.
func TestRulesets(t *testing.T) {
	t.Run("fake", func(t *testing.T) { testRuleset(t, &Fake{}) })
	t.Run("kernel", func(t *testing.T) {
		c, err := Open(testkit.ScratchNetNS(t).Path)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		testRuleset(t, c)
	})
}

func example() *Table {
	frontend := []Type{TypeAddr, TypeProto, TypePort}
	return &Table{
		Family: IPv4, Name: "wherry-test",
		Sets: []Set{
			{Name: "frontends", Key: frontend, Verdicts: true, Elements: []Element{
				{Key: key("10.0.0.1", 80), Verdict: Verdict{Action: GoTo, Chain: "pick"}},
				{Key: key("10.0.0.2", 80), Verdict: Verdict{Action: Drop}},
			}},
			{Name: "ends", Key: append(slices.Clone(frontend), TypeMark), Value: []Type{TypeAddr, TypePort}, Elements: []Element{
				{Key: key("10.0.0.1", 80) + Mark(0), Value: Endpoint(netip.MustParseAddrPort("10.1.0.1:8080"))},
			}},
			{Name: "links", Key: []Type{TypeIfName}, Elements: []Element{{Key: IfName("eth0")}}},
			{Name: "ports", Key: []Type{TypePort}, Elements: []Element{{Key: Port(53)}}},
			{Name: "kept", Key: append([]Type{TypeAddr}, frontend...), Value: []Type{TypeAddr, TypePort}, Dynamic: true, Size: 100},
		},
		Chains: []Chain{
			{Name: "pre", Hook: &Hook{Type: "nat", At: Prerouting, Priority: PriorityDNAT}, Rules: []Rule{
				{VerdictMap("frontends", Fields(DestinationAddr, L4Proto, DestinationPort)...)},
				{In("links", Fields(InputLink)...), NotIn("ports", Fields(SourcePort)...), Do(Verdict{Action: Return})},
			}},
			{Name: "pick", Rules: []Rule{
				{Remember("kept", Fields(SourceAddr, DestinationAddr, L4Proto, DestinationPort), time.Minute,
					"ends", append(Fields(DestinationAddr, L4Proto, DestinationPort), Random(1)))},
				{TranslateTo("kept", Fields(SourceAddr, DestinationAddr, L4Proto, DestinationPort)...)},
			}},
			{Name: "post", Hook: &Hook{Type: "nat", At: Postrouting, Priority: PrioritySNAT}, Rules: []Rule{
				{HasMark(0x10), Masquerade()}, {Translated(), LinkLike(OutputLink, "eth"), Masquerade()},
			}},
			{Name: "in", Hook: &Hook{Type: "filter", At: Prerouting, Priority: PriorityFilter}, Rules: []Rule{
				{Is(L4Proto, Proto(17)), IsNot(DestinationPort, Port(9)), Within(SourceAddr, netip.MustParsePrefix("10.0.0.0/8")),
					AddMark(0x10)},
				{LinkLike(InputLink, "whp"), SourceElsewhere(), Do(Verdict{Action: Drop})},
				{Outside(SourceAddr, netip.MustParsePrefix("10.0.0.0/32")), ToLocal(), Is(OutputLink, IfName("lo")), RejectTCP()},
				{Is(PacketMark, Mark(7)), RejectICMP()},
			}},
		},
	}
}

func key(a string, port uint16) Data { return Addr(netip.MustParseAddr(a)) + Proto(6) + Port(port) }

func testRuleset(t *testing.T, r ruleset) {
	ctx := t.Context()
	commit := func(c Changes) error { return r.Commit(ctx, c) }
	must := func(c Changes) {
		t.Helper()
		if err := commit(c); err != nil {
			t.Fatal(err)
		}
	}
	intact := func(want bool) {
		t.Helper()
		if got, err := r.Intact(ctx, IPv4, "wherry-test"); got != want || err != nil {
			t.Fatalf("Intact = %v, %v", got, err)
		}
	}
	original := example()
	keys := func(set int) (out []Data) {
		t.Helper()
		err := r.DropElements(ctx, IPv4, "wherry-test", &original.Sets[set], func(e Element) bool {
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
	must(Diff(nil, original))
	must(Diff(nil, original)) // replaces the existing table
	intact(true)
	if got, want := keys(0), []Data{key("10.0.0.1", 80), key("10.0.0.2", 80)}; !slices.Equal(got, want) {
		t.Errorf("elements %q, want %q", got, want)
	}

	// Transactions are atomic: a valid change together with an invalid one changes nothing.
	good := Elements{&original.Sets[0], []Element{{Key: key("10.0.0.3", 80), Verdict: Verdict{Action: Accept}}}}
	bad := map[string]Changes{
		"missing element": {DelElements: []Elements{{&original.Sets[0], []Element{{Key: key("10.9.9.9", 1)}}}}},
		"missing chain":   {SetRules: []Chain{{Name: "nobody", Rules: original.Chains[0].Rules}}},
		"chain in use":    {DelChains: []string{"pick"}},
		"set in use":      {DelSets: []string{"frontends"}},
		"unknown target": {AddElements: []Elements{{&original.Sets[0],
			[]Element{{Key: key("10.0.0.4", 80), Verdict: Verdict{Action: GoTo, Chain: "nobody"}}}}}},
		"other value": {AddElements: []Elements{{&original.Sets[1],
			[]Element{{Key: original.Sets[1].Elements[0].Key, Value: Endpoint(netip.MustParseAddrPort("10.1.0.9:1"))}}}}},
		"too many":  {AddSets: []Set{{Name: "one", Key: []Type{TypeMark}, Size: 1, Elements: []Element{{Key: Mark(1)}, {Key: Mark(2)}}}}},
		"short key": {AddElements: []Elements{{&original.Sets[0], []Element{{Key: "x"}}}}},
	}
	for name, c := range bad {
		c.Family, c.Table = IPv4, "wherry-test"
		c.AddElements = append([]Elements{good}, c.AddElements...)
		if err := commit(c); err == nil {
			t.Errorf("%s: no error", name)
		}
		if got := keys(0); len(got) != 2 {
			t.Errorf("%s: a part was committed: %q", name, got)
		}
	}

	// From one table to another, and back.
	changed := example()
	changed.Sets[0].Elements = []Element{{Key: key("10.0.0.2", 80), Verdict: Verdict{Action: Jump, Chain: "new"}}}
	changed.Sets = slices.Delete(changed.Sets, 3, 4)
	changed.Chains = slices.Delete(changed.Chains, 1, 2)
	changed.Chains[0].Rules = changed.Chains[0].Rules[:1]
	changed.Chains = append(changed.Chains, Chain{Name: "new", Rules: []Rule{{Do(Verdict{Action: Accept})}}})
	changed.Sets = append(changed.Sets, Set{Name: "more", Key: []Type{TypeMark}, Elements: []Element{{Key: Mark(1)}}})
	must(Diff(original, changed))
	if got := keys(0); !slices.Equal(got, []Data{key("10.0.0.2", 80)}) {
		t.Errorf("elements after the change: %q", got)
	}
	must(Diff(changed, original))
	if got := keys(0); len(got) != 2 {
		t.Errorf("elements after the way back: %q", got)
	}
	if c := Diff(original, example()); !c.Empty() {
		t.Errorf("equal tables differ by %+v", c)
	}

	err := r.DropElements(ctx, IPv4, "wherry-test", &original.Sets[0], func(e Element) bool { return e.Key == key("10.0.0.1", 80) })
	if got := keys(0); err != nil || !slices.Equal(got, []Data{key("10.0.0.2", 80)}) {
		t.Errorf("DropElements left %q (%v)", got, err)
	}

	// More elements than fit in one message to the kernel.
	many := Elements{Set: &original.Sets[0]}
	for i := range 5000 {
		many.List = append(many.List, Element{Key: key("10.2.0.1", uint16(i+1)), Verdict: Verdict{Action: GoTo, Chain: "pick"}})
	}
	must(Changes{Family: IPv4, Table: "wherry-test", AddElements: []Elements{many}})
	if got := keys(0); len(got) != 5001 {
		t.Errorf("%d elements, want 5001", len(got))
	}
	must(Diff(original, nil))
	must(Diff(original, nil))
	intact(false)

	ended, cancel := context.WithCancel(ctx)
	cancel()
	if err := r.Commit(ended, Diff(nil, original)); err == nil {
		t.Error("commits after its context ended")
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
