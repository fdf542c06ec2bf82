package netpolicy

import (
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// The size of a table is counted in elements of sets. Rules and sets take the kernel longer.
const (
	ruleSize = 16
	setSize  = 64
	// maxSize limits the size of a table, and so the duration of a commit, for which starting pods wait.
	maxSize = 1 << 19
)

// Object identifies a Policy or a Balancer.
type Object struct {
	Name     string
	Balancer bool
}

func (o Object) String() string { return fmt.Sprint(o.Name, "/", o.Balancer) }

// objects returns all policies and balancers.
func (c Config) objects() (out []Object) {
	for _, p := range c.Policies {
		out = append(out, Object{Name: p.Name})
	}
	for _, b := range c.Balancers {
		out = append(out, Object{b.Name, true})
	}
	return out
}

// closing returns a Config in which the objects for which closed returns true allow nothing. They still restrict
// their pods and load balancers.
func (c Config) closing(closed func(Object) bool) Config {
	gone := func(name string) bool { return closed(Object{Name: name}) }
	c.Policies = slices.DeleteFunc(slices.Clone(c.Policies), func(p Policy) bool { return gone(p.Name) })
	c.Pods = slices.Clone(c.Pods)
	c.Balancers = slices.Clone(c.Balancers)
	for i, p := range c.Pods { // an empty list stays different from nil
		c.Pods[i].To = slices.DeleteFunc(slices.Clone(p.To), gone)
		c.Pods[i].From = slices.DeleteFunc(slices.Clone(p.From), gone)
	}
	for i, b := range c.Balancers {
		if closed(Object{b.Name, true}) {
			c.Balancers[i].Sources = nil
		}
	}
	return c
}

// excess returns the objects for which a table has no room, with an explanation.
func (c Config) excess() map[Object]string {
	uses := map[string]int{}
	for _, p := range c.Pods {
		for _, name := range slices.Concat(p.To, p.From) {
			uses[name]++
		}
	}
	var parts []nft.Part
	for _, p := range c.Policies {
		parts = append(parts, nft.Part{Name: Object{Name: p.Name}.String(), Size: (2+uses[p.Name])*ruleSize + size(p.To) + size(p.From)})
	}
	for _, b := range c.Balancers {
		parts = append(parts, nft.Part{Name: Object{b.Name, true}.String(), Size: ruleSize + setSize + 2*len(b.Sources)})
	}
	left := nft.Excess(parts, maxSize)
	out := map[Object]string{}
	for _, o := range c.objects() {
		if left[o.String()] {
			out[o] = "the node has no room for its rules; use fewer rules, port ranges and address ranges in this namespace"
		}
	}
	return out
}

// size returns about the size of rules in a table.
func size(rules []Rule) (n int) {
	for _, r := range rules {
		n += 2*ruleSize + len(r.Peers) + setSize*(min(len(r.Peers), 1)+min(len(r.Blocks), 1)+min(len(r.Ports), 1))
		for _, b := range r.Blocks {
			n += 2 + 2*len(b.Except)
		}
		for _, p := range r.Ports {
			n += 1 + len(p.Named)
			singlePort := p.First != 0 && p.First == p.Last
			if p.Named == nil && !singlePort {
				n += ruleSize
			}
		}
	}
	return n
}
