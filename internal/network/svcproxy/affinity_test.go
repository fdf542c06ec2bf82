package svcproxy

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestAffinity: a client keeps its endpoint until the endpoint is removed.
func TestAffinity(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	client := r.pod(0, "client")
	pods := map[string]network.Pod{"a": r.pod(0, "a"), "b": r.pod(1, "b"), "c": r.pod(1, "c")}
	sticky := func(names ...string) []Service {
		port := Port{Protocol: TCP, Port: 80, NodePort: 30080}
		for _, n := range names {
			port.Endpoints = append(port.Endpoints, at(pods[n]))
		}
		s := service("demo/sticky", "10.96.1.1", port)
		s.Affinity = 10 * time.Minute // longer than the test, on any machine
		return []Service{s}
	}
	who := func(ns, to string) string {
		t.Helper()
		got, err := ask(ns, "tcp4", to)
		if err != nil {
			t.Fatal(err)
		}
		return got[:1]
	}
	same := func(ns, to string) string {
		t.Helper()
		first := who(ns, to)
		for range 20 {
			if got := who(ns, to); got != first {
				t.Fatalf("%s answered after %s", got, first)
			}
		}
		return first
	}
	r.apply(0, sticky("a", "b", "c"))
	chosen := same(client.NetNS, "10.96.1.1:80")
	chosenOutside := same(r.outside, "10.0.0.1:30080")
	var others []string
	for n := range pods {
		if n != chosen {
			others = append(others, n)
		}
	}
	r.apply(0, sticky(chosen, others[0])) // fewer endpoints, but the client's is still there
	if got := same(client.NetNS, "10.96.1.1:80"); got != chosen {
		t.Errorf("moved from %s to %s", chosen, got)
	}
	r.apply(0, sticky(others...)) // the client's endpoint is removed
	if got := same(client.NetNS, "10.96.1.1:80"); got == chosen {
		t.Errorf("still at %s", chosen)
	}
	r.apply(0, sticky("a", "b", "c"))
	if chosenOutside != chosen && chosenOutside == others[0] {
		if got := same(r.outside, "10.0.0.1:30080"); got != chosenOutside {
			t.Errorf("outside client moved from %s to %s", chosenOutside, got)
		}
	}
	r.apply(0, sticky())
	r.refused(client.NetNS, "tcp4", "10.96.1.1:80")
}

// TestAffinityEndsWithItsClient checks that the next pod with an address does not inherit a session affinity.
func TestAffinityEndsWithItsClient(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	ended, other := r.pod(0, "ended"), r.pod(0, "other")
	s := service("demo/sticky", "10.96.1.1", Port{Protocol: TCP, Port: 80, Endpoints: []netip.AddrPort{at(r.pod(0, "a"))}})
	s.Affinity = time.Hour
	r.apply(0, []Service{s})
	for _, client := range []network.Pod{ended, other} {
		if _, err := ask(client.NetNS, "tcp4", "10.96.1.1:80"); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.proxies[0].ForgetClients(t.Context(), ended.Addresses); err != nil {
		t.Fatal(err)
	}
	set := fixedSet(nft.IPv4, setAffinity)
	left, err := r.proxies[0].rules.Elements(t.Context(), nft.IPv4, tableName, &set)
	if err != nil || len(left) != 1 || addrFrom(left[0].Key[:4]) != other.Addresses[0] {
		t.Errorf("the affinities are %q, %v", left, err)
	}
}

// countingPasses counts the calls of DropElements.
type countingPasses struct {
	ruleset
	passes int
}

func (c *countingPasses) DropElements(ctx context.Context, f nft.Family, table string, set *nft.Set, drop func(nft.Element) bool) error {
	c.passes++
	return c.ruleset.DropElements(ctx, f, table, set, drop)
}

func TestPodsThatEndTogetherShareAPass(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	s := service("demo/sticky", "10.96.1.1", Port{Protocol: TCP, Port: 80, Endpoints: []netip.AddrPort{at(r.pod(0, "a"))}})
	s.Affinity = time.Hour
	r.apply(0, []Service{s})
	clients := []network.Pod{r.pod(0, "b"), r.pod(0, "c"), r.pod(0, "d")}
	for _, client := range clients {
		if _, err := ask(client.NetNS, "tcp4", "10.96.1.1:80"); err != nil {
			t.Fatal(err)
		}
	}
	p := r.proxies[0]
	p.mu.Lock() // as during an Apply
	counter := &countingPasses{ruleset: p.rules}
	p.rules = counter
	var ending sync.WaitGroup
	for _, client := range clients {
		ending.Go(func() {
			if err := p.ForgetClients(t.Context(), client.Addresses[:1]); err != nil {
				t.Error(err)
			}
		})
	}
	err := testkit.Until(t, patience, func() error {
		p.departing.Lock()
		defer p.departing.Unlock()
		if p.departure == nil || len(p.departure.addresses) < len(clients) {
			return errors.New("not all calls wait for one pass")
		}
		return nil
	})
	p.mu.Unlock()
	ending.Wait()
	if err != nil {
		t.Fatal(err)
	}
	set := fixedSet(nft.IPv4, setAffinity)
	left, err := p.rules.Elements(t.Context(), nft.IPv4, tableName, &set)
	if err != nil || len(left) > 0 || counter.passes != 1 {
		t.Errorf("after %d passes, the affinities are %q, %v; want none after one pass", counter.passes, left, err)
	}
}
