package nfttest

import (
	"cmp"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// table is a table that changes in place.
type table nft.Table

// sorted returns a copy of the table with sets and chains sorted by name.
func (t *table) sorted() *table {
	c := clone(t)
	slices.SortFunc(c.Sets, func(a, b nft.Set) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(c.Chains, func(a, b nft.Chain) int { return cmp.Compare(a.Name, b.Name) })
	return c
}

func clone(t *table) *table {
	c := &table{Family: t.Family, Name: t.Name, Sets: slices.Clone(t.Sets), Chains: slices.Clone(t.Chains)}
	for i := range c.Sets {
		c.Sets[i].Elements = slices.Clone(c.Sets[i].Elements)
	}
	return c
}

func (t *table) set(name string) *nft.Set {
	for i := range t.Sets {
		if t.Sets[i].Name == name {
			return &t.Sets[i]
		}
	}
	return nil
}

func (t *table) chain(name string) *nft.Chain {
	for i := range t.Chains {
		if t.Chains[i].Name == name {
			return &t.Chains[i]
		}
	}
	return nil
}

func apply(t *table, c *nft.Changes) error {
	for _, s := range c.AddSets {
		if t.set(s.Name) != nil {
			return fmt.Errorf("set %s: %w", s.Name, unix.EEXIST)
		}
		s.Elements = nil
		t.Sets = append(t.Sets, s)
	}
	for _, ch := range c.AddChains {
		if t.chain(ch.Name) != nil {
			return fmt.Errorf("chain %s: %w", ch.Name, unix.EEXIST)
		}
		t.Chains = append(t.Chains, ch)
	}
	for _, ch := range c.SetRules {
		was := t.chain(ch.Name)
		if was == nil {
			return fmt.Errorf("chain %s: %w", ch.Name, unix.ENOENT)
		}
		was.Rules = ch.Rules
	}
	if err := applyElements(t, c); err != nil {
		return err
	}
	for _, name := range c.DelChains {
		if t.chain(name) == nil {
			return fmt.Errorf("chain %s: %w", name, unix.ENOENT)
		}
		t.Chains = slices.DeleteFunc(t.Chains, func(ch nft.Chain) bool { return ch.Name == name })
	}
	for _, name := range c.DelSets {
		if t.set(name) == nil {
			return fmt.Errorf("set %s: %w", name, unix.ENOENT)
		}
		t.Sets = slices.DeleteFunc(t.Sets, func(s nft.Set) bool { return s.Name == name })
	}
	return t.checkReferences()
}

func applyElements(t *table, c *nft.Changes) error {
	for _, e := range c.DelElements {
		if err := t.deleteElements(e); err != nil {
			return err
		}
	}
	for i := range c.AddSets {
		if err := t.addElements(nft.Elements{Set: &c.AddSets[i], List: c.AddSets[i].Elements}); err != nil {
			return err
		}
	}
	for _, e := range c.AddElements {
		if err := t.addElements(e); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) deleteElements(e nft.Elements) error {
	s := t.set(e.Set.Name)
	if s == nil {
		return fmt.Errorf("set %s: %w", e.Set.Name, unix.ENOENT)
	}
	gone := make(map[nft.Data]bool, len(e.List))
	for _, x := range e.List {
		gone[x.Key] = true
	}
	before := len(s.Elements)
	s.Elements = slices.DeleteFunc(s.Elements, func(x nft.Element) bool { return gone[x.Key] })
	if before-len(s.Elements) != len(e.List) {
		return fmt.Errorf("delete %d elements of %s, %d are there: %w", len(e.List), s.Name, before-len(s.Elements), unix.ENOENT)
	}
	return nil
}

func (t *table) addElements(e nft.Elements) error {
	s := t.set(e.Set.Name)
	if s == nil {
		return fmt.Errorf("set %s: %w", e.Set.Name, unix.ENOENT)
	}
	have := make(map[nft.Data]nft.Element, len(s.Elements))
	for _, x := range s.Elements {
		have[x.Key] = x
	}
	for _, x := range e.List {
		if err := s.Validate(x); err != nil {
			return err
		}
		if was, ok := have[x.Key]; ok && was != x {
			return fmt.Errorf("element %s of %s: %w", s.ElementText(x), s.Name, unix.EEXIST)
		} else if !ok {
			s.Elements = append(s.Elements, x)
		}
		have[x.Key] = x
	}
	if s.Size > 0 && len(s.Elements) > int(s.Size) {
		return fmt.Errorf("elements of %s: %w", s.Name, unix.ENFILE)
	}
	return nil
}

// checkReferences rejects rules and elements that refer to missing objects.
func (t *table) checkReferences() error {
	for _, ch := range t.Chains {
		for _, r := range ch.Rules {
			if err := t.checkRule(r); err != nil {
				return fmt.Errorf("chain %s: %w", ch.Name, err)
			}
		}
	}
	for _, s := range t.Sets {
		for _, e := range s.Elements {
			if err := t.checkChain(e.Verdict.Chain); err != nil {
				return fmt.Errorf("set %s: %w", s.Name, err)
			}
		}
	}
	return nil
}

func (t *table) checkRule(r nft.Rule) error {
	if err := r.Validate(t.Family); err != nil {
		return err
	}
	sets, chains := r.References()
	for _, name := range sets {
		if t.set(name) == nil {
			return fmt.Errorf("set %s: %w", name, unix.ENOENT)
		}
	}
	for _, name := range chains {
		if err := t.checkChain(name); err != nil {
			return err
		}
	}
	return nil
}

// checkChain rejects a missing target of a verdict. An empty name means that the verdict has no target.
func (t *table) checkChain(name string) error {
	if name != "" && t.chain(name) == nil {
		return fmt.Errorf("chain %s: %w", name, unix.ENOENT)
	}
	return nil
}
