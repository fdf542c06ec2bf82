package svcproxy

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"
)

// TestServices compares random versions of a set, and the changes between them, with maps. There are more
// names than leaves, so many leaves have several services.
func TestServices(t *testing.T) {
	content := func(s Services) map[string]int64 {
		out := map[string]int64{}
		for service := range s.All() {
			out[service.Name] = service.Created
		}
		return out
	}
	r := rand.New(rand.NewPCG(1, 2))
	var set Services
	want := map[string]int64{}
	for round := range 20 {
		previous, before := set, maps.Clone(want)
		for range r.IntN(1000) {
			name := fmt.Sprint("ns/s", r.IntN(6000))
			if created := r.Int64N(4); created > 0 {
				set, want[name] = set.With(Service{Name: name, Created: created}), created
			} else {
				set = set.Without(name)
				delete(want, name)
			}
		}
		if !maps.Equal(content(set), want) || set.Len() != len(want) {
			t.Fatalf("round %d: the set has other services than the map", round)
		}
		if !maps.Equal(content(previous), before) {
			t.Fatalf("round %d modified the previous version", round)
		}
		for was, is := range previous.changes(set) {
			p := pair{was: was, is: is}
			name := p.id().name
			if before[name] == want[name] || was != previous.Get(name) || is != set.Get(name) {
				t.Fatalf("round %d: wrong or repeated change from %v to %v", round, was, is)
			}
			before[name] = want[name]
			if is == nil {
				delete(before, name)
			}
		}
		if !maps.Equal(before, want) {
			t.Fatalf("round %d: changes are missing", round)
		}
	}
	for name := range want {
		set = set.Without(name)
	}
	if set != (Services{}) {
		t.Errorf("the emptied set is %+v", set)
	}
}

// TestVersionsShareNodes checks that a change copies only the path to its leaf.
func TestVersionsShareNodes(t *testing.T) {
	before := many(10000).Services
	after := before.With(service("ns/s05000", "10.96.1.1"))
	differing := 0
	var walk func(a, b *trie)
	walk = func(a, b *trie) {
		if a != b {
			differing++
			for i := range uint64(1 << trieBits) {
				walk(a.child(i), b.child(i))
			}
		}
	}
	walk(before.root, after.root)
	if differing != trieDepth+1 {
		t.Errorf("%d nodes are not shared, want %d", differing, trieDepth+1)
	}
	if same := after.With(*after.Get("ns/s00001")); same != after {
		t.Error("adding an equal service makes a new version")
	}
}
