package nft

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"slices"
)

// Block is an address range with exceptions.
type Block struct {
	Range  netip.Prefix
	Except []netip.Prefix
}

// RangeSet returns a set of the addresses in the blocks that belong to this family. Its name is name plus a hash
// of the addresses, so that Diff replaces a changed set instead of editing its ranges.
func (f Family) RangeSet(name string, blocks []Block) Set {
	var all []edge
	for _, b := range blocks {
		if !f.Has(b.Range.Addr()) {
			continue
		}
		edges := appendEdges(nil, b.Range, +1)
		for _, e := range f.Prefixes(b.Except) {
			edges = appendEdges(edges, e, -1)
		}
		all = append(all, outline(edges)...)
	}
	s := Set{Key: []Type{f.AddrType()}, Ranges: true}
	sum := sha256.New()
	for _, e := range outline(all) {
		s.Elements = append(s.Elements, Element{Key: Addr(e.at)})
		sum.Write(e.at.AsSlice())
	}
	s.Name = name + "-" + hex.EncodeToString(sum.Sum(nil)[:12])
	return s
}

// edge changes, from an address on, the number of ranges that contain an address.
type edge struct {
	at netip.Addr
	by int
}

// appendEdges appends the edges of a prefix. A prefix that contains the family's last address has no second edge.
func appendEdges(list []edge, p netip.Prefix, by int) []edge {
	list = append(list, edge{p.Masked().Addr(), by})
	b := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	if last, _ := netip.AddrFromSlice(b); last.Next().IsValid() {
		list = append(list, edge{last.Next(), -by})
	}
	return list
}

// outline returns the edges of the disjoint ranges in which the number is positive. It sorts list.
func outline(list []edge) (out []edge) {
	slices.SortFunc(list, func(a, b edge) int { return a.at.Compare(b.at) })
	count := 0
	inside := 0
	for i, e := range list {
		count += e.by
		if i+1 < len(list) && list[i+1].at == e.at {
			continue
		}
		if now := min(max(count, 0), 1); now != inside {
			out = append(out, edge{e.at, now - inside})
			inside = now
		}
	}
	return out
}
