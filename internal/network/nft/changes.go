package nft

import (
	"maps"
	"slices"
	"strings"
)

// Changes lead from one state of a table to another. The zero value changes nothing. They are
// applied in one transaction, in this order: the table (Replace or Remove), new sets, new chains,
// rules, deleted elements, added elements, deleted chains, deleted sets.
type Changes struct {
	Family Family
	Table  string
	// Replace recreates the table, whatever it contains. The first commit of a process uses it to
	// take over from an earlier process.
	Replace bool
	// Remove deletes the table; all other fields are ignored.
	Remove bool

	AddSets   []Set // their Elements are added too
	AddChains []Chain
	SetRules  []Chain // existing chains whose rules are replaced
	// DelElements and AddElements refer to existing sets or to those in AddSets.
	DelElements []Elements
	AddElements []Elements
	DelChains   []string
	DelSets     []string
}

// Elements are elements of one set. Set is the whole description and not only a name, because the
// kernel needs the types; its own Elements are ignored.
type Elements struct {
	Set  *Set
	List []Element
}

// Empty reports whether there is nothing to change.
func (c *Changes) Empty() bool {
	return !c.Replace && !c.Remove && len(c.AddSets)+len(c.AddChains)+len(c.SetRules)+
		len(c.DelElements)+len(c.AddElements)+len(c.DelChains)+len(c.DelSets) == 0
}

// Diff returns the changes that turn from into to. If from is nil, the table is replaced whatever
// it contains; if to is nil, it is removed.
func Diff(from, to *Table) Changes {
	switch {
	case to == from:
		return Changes{}
	case to == nil:
		return Changes{Family: from.Family, Table: from.Name, Remove: true}
	case from == nil:
		return Changes{Family: to.Family, Table: to.Name, Replace: true, AddSets: to.Sets, AddChains: to.Chains}
	}
	c := Changes{Family: to.Family, Table: to.Name}
	c.diffSets(from, to)
	c.diffChains(from, to)
	return c
}

func (c *Changes) diffSets(from, to *Table) {
	old := make(map[string]*Set, len(from.Sets))
	for i := range from.Sets {
		old[from.Sets[i].Name] = &from.Sets[i]
	}
	for i := range to.Sets {
		s := &to.Sets[i]
		was, ok := old[s.Name]
		if !ok {
			c.AddSets = append(c.AddSets, *s)
			continue
		}
		delete(old, s.Name)
		if !s.Dynamic {
			c.diffElements(was, s)
		}
	}
	for i := range from.Sets {
		// Chains are deleted before sets, but the kernel refuses to delete a chain while a map element jumps to it.
		if s := &from.Sets[i]; old[s.Name] != nil && s.Verdicts && len(s.Elements) > 0 {
			c.DelElements = append(c.DelElements, Elements{Set: s, List: s.Elements})
		}
	}
	c.DelSets = slices.Sorted(maps.Keys(old))
}

func (c *Changes) diffElements(was, s *Set) {
	old := make(map[Data]Element, len(was.Elements))
	for _, e := range was.Elements {
		old[e.Key] = e
	}
	var add, del []Element
	for _, e := range s.Elements {
		switch o, ok := old[e.Key]; {
		case !ok:
			add = append(add, e)
		case o != e:
			del = append(del, o)
			add = append(add, e)
		}
		delete(old, e.Key)
	}
	for _, k := range slices.Sorted(maps.Keys(old)) {
		del = append(del, old[k])
	}
	if len(del) > 0 {
		c.DelElements = append(c.DelElements, Elements{Set: s, List: del})
	}
	if len(add) > 0 {
		c.AddElements = append(c.AddElements, Elements{Set: s, List: add})
	}
}

func (c *Changes) diffChains(from, to *Table) {
	old := make(map[string]*Chain, len(from.Chains))
	for i := range from.Chains {
		old[from.Chains[i].Name] = &from.Chains[i]
	}
	for _, ch := range to.Chains {
		was, ok := old[ch.Name]
		switch {
		case !ok:
			c.AddChains = append(c.AddChains, ch)
		case rulesText(was.Rules) != rulesText(ch.Rules):
			c.SetRules = append(c.SetRules, ch)
		}
		delete(old, ch.Name)
	}
	c.DelChains = slices.Sorted(maps.Keys(old))
}

func rulesText(rules []Rule) string {
	var b strings.Builder
	for _, r := range rules {
		b.WriteString(r.String())
		b.WriteByte('\n')
	}
	return b.String()
}
