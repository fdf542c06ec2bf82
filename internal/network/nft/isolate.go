package nft

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
)

// A table has the rules of many objects and is committed in one transaction. Excess and Refused keep one object from
// failing that transaction for all.

// Part is an object's share of a table.
type Part struct {
	Name string // NAMESPACE/NAME
	Size int
}

// Excess returns the names of the parts to leave out so that the size of the rest is at most limit. It repeatedly
// picks the largest part of the largest namespace, so that no namespace can crowd out another. Of equal parts, it
// picks the last.
func Excess(parts []Part, limit int) map[string]bool {
	type space struct {
		size  int
		parts []Part // the largest last
	}
	total := 0
	spaces := map[string]*space{}
	for _, p := range slices.SortedStableFunc(slices.Values(parts), func(a, b Part) int { return cmp.Compare(a.Size, b.Size) }) {
		name, _, _ := strings.Cut(p.Name, "/")
		s := cmp.Or(spaces[name], &space{})
		spaces[name] = s
		s.size += p.Size
		s.parts = append(s.parts, p)
		total += p.Size
	}
	losesBefore := func(a, b string) bool {
		if spaces[a].size == spaces[b].size {
			return a < b // the result must not depend on the map's order
		}
		return spaces[a].size > spaces[b].size
	}
	left := map[string]bool{}
	for total > limit {
		name := ""
		for n := range spaces {
			if name == "" || losesBefore(n, name) {
				name = n
			}
		}
		s := spaces[name]
		last := s.parts[len(s.parts)-1]
		s.parts = s.parts[:len(s.parts)-1]
		s.size -= last.Size
		total -= last.Size
		left[last.Name] = true
	}
	return left
}

// Refused maps the objects whose rules the kernel refuses to the kernel's error. Create it with make.
type Refused[K comparable] map[K]string

// Commit calls commit, which must leave out the objects in r. If commit fails, Commit searches for the objects that
// are the cause, adds them to r, and calls commit again. Objects that the kernel now accepts are first removed from
// r. objects lists all objects, and try tests the rules of some objects, see Try.
func (r Refused[K]) Commit(commit func() error, objects func() []K, try func([]K) error) error {
	maps.DeleteFunc(r, func(k K, _ string) bool { return try([]K{k}) == nil })
	err := commit()
	if err == nil || try(nil) != nil { // without any object, no object is the cause
		return err
	}
	known := len(r)
	r.search(slices.DeleteFunc(objects(), func(k K) bool { return r[k] != "" }), try)
	if len(r) == known {
		return err
	}
	return commit()
}

// search bisects list.
func (r Refused[K]) search(list []K, try func([]K) error) {
	if len(list) == 0 {
		return
	}
	switch err := try(list); {
	case err == nil:
	case len(list) == 1:
		line, _, _ := strings.Cut(err.Error(), "\n")
		r[list[0]] = "the kernel refuses its rules: " + line
	default:
		r.search(list[:len(list)/2], try)
		r.search(list[len(list)/2:], try)
	}
}

// Try returns an error unless the kernel accepts changes that create a table. It commits them to a temporary table
// without hooks, which no packet passes.
func Try(ctx context.Context, kernel Committer, c Changes) error {
	c.Table = c.Table + "-trial"
	c.Replace = true
	c.AddChains = slices.Clone(c.AddChains)
	for i := range c.AddChains {
		c.AddChains[i].Hook = nil
	}
	if err := kernel.Commit(ctx, c); err != nil {
		return err
	}
	return kernel.Commit(context.WithoutCancel(ctx), Changes{Family: c.Family, Table: c.Table, Remove: true})
}
