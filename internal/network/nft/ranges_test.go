package nft

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// TestRangeSet compares sets of random blocks with the blocks themselves, at the end of the address space.
func TestRangeSet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	at := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{255, 255, 255, byte(i)}) }
	prefix := func() netip.Prefix { return netip.PrefixFrom(at(r.IntN(256)), 24+r.IntN(9)) }
	for range 500 {
		blocks := make([]Block, r.IntN(5))
		for i := range blocks {
			blocks[i].Range = prefix()
			for range r.IntN(4) {
				blocks[i].Except = append(blocks[i].Except, prefix())
			}
		}
		edges := IPv4.RangeSet("s", blocks).Elements
		inside := false
		for i := range 256 {
			if len(edges) > 0 && edges[0].Key == Addr(at(i)) {
				inside, edges = !inside, edges[1:]
			}
			has := func(p netip.Prefix) bool { return p.Contains(at(i)) }
			if inside != slices.ContainsFunc(blocks, func(b Block) bool { return has(b.Range) && !slices.ContainsFunc(b.Except, has) }) {
				t.Fatalf("%v: the set contains %v: %v", blocks, at(i), inside)
			}
		}
		if len(edges) > 0 {
			t.Fatalf("%v: further elements %q", blocks, edges)
		}
	}
}
