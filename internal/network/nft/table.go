// Package nft changes nftables in typed transactions over netlink. A table is a value: Diff
// returns the Changes between two tables, Commit applies them atomically, and String returns a
// text that tests can compare. Conn commits to the kernel, nfttest.Fake to tables in memory with the
// same checks as the kernel.
package nft

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Family selects the packets that a table handles.
type Family uint8

// The families.
const (
	IPv4   Family = 2
	Inet   Family = 1
	Bridge Family = 7
	IPv6   Family = 10
)

func (f Family) String() string {
	switch f {
	case IPv4:
		return "ip"
	case Inet:
		return "inet"
	case Bridge:
		return "bridge"
	case IPv6:
		return "ip6"
	}
	return fmt.Sprintf("family(%d)", uint8(f))
}

// FamilyOf returns IPv4 or IPv6.
func FamilyOf(a netip.Addr) Family {
	if a.Is6() {
		return IPv6
	}
	return IPv4
}

// Has reports whether an address is of this family.
func (f Family) Has(a netip.Addr) bool { return a.IsValid() && FamilyOf(a) == f }

// Addrs returns the addresses of this family.
func (f Family) Addrs(list []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(list), func(a netip.Addr) bool { return !f.Has(a) })
}

// Prefixes returns the prefixes of this family.
func (f Family) Prefixes(list []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(list), func(p netip.Prefix) bool { return !f.Has(p.Addr()) })
}

// AddrType returns the type of the family's addresses.
func (f Family) AddrType() Type {
	if f == IPv6 {
		return TypeAddr6
	}
	return TypeAddr
}

// ICMP returns the protocol number of the family's ICMP.
func (f Family) ICMP() Data {
	if f == IPv6 {
		return Proto(unix.IPPROTO_ICMPV6)
	}
	return Proto(unix.IPPROTO_ICMP)
}

// AddrSet returns a set of the addresses in list that belong to this family.
func (f Family) AddrSet(name string, list []netip.Addr) Set {
	s := Set{Name: name, Key: []Type{f.AddrType()}}
	list = f.Addrs(list)
	slices.SortFunc(list, netip.Addr.Compare)
	for _, a := range slices.Compact(list) {
		s.Elements = append(s.Elements, Element{Key: Addr(a)})
	}
	return s
}

// Table is the complete content of a table. Sets and chains have unique names and keep their
// order.
type Table struct {
	Family Family
	Name   string
	Sets   []Set
	Chains []Chain
}

// Set is a set, or a map if it has Value or Verdicts.
type Set struct {
	Name     string
	Key      []Type
	Value    []Type
	Verdicts bool // a map to verdicts, used by VerdictMap
	// Ranges is set if the Elements are sorted, and alternately the first address of a range and the first address
	// after it. The Elements of such a set must not change, see RangeSet.
	Ranges bool
	// Timeout is the time after which elements expire. Dynamic allows rules to add elements
	// (Remember); Diff ignores the elements of a dynamic set. Size limits the number of elements, and a
	// commit that would exceed it fails with ENFILE. The default is 65535 for a dynamic set, and otherwise no limit.
	Timeout  time.Duration
	Dynamic  bool
	Size     uint32
	Elements []Element
}

// Element is a member of a set or an entry of a map.
type Element struct {
	Key     Data
	Value   Data    // of a map
	Verdict Verdict // of a map to verdicts
}

// Chain is a list of rules. With a Hook, the kernel evaluates the chain for every packet at that
// point.
type Chain struct {
	Name  string
	Hook  *Hook
	Rules []Rule
}

// Hook defines where, and in which order, the kernel evaluates a chain. Its policy is accept.
type Hook struct {
	Type     string // "filter" or "nat"
	At       HookPoint
	Priority int
}

// HookPoint is a point in the kernel's packet processing.
type HookPoint uint8

// The hook points.
const (
	Prerouting HookPoint = iota
	Input
	Forward
	Output
	Postrouting
)

func (p HookPoint) String() string {
	return [...]string{"prerouting", "input", "forward", "output", "postrouting"}[p]
}

// The usual priorities.
const (
	PriorityRaw    = -300
	PriorityMangle = -150
	PriorityDNAT   = -100
	PriorityFilter = 0
	PrioritySNAT   = 100
)

// Rule is a list of statements; evaluation stops at the first one that does not match.
type Rule []Statement

// Verdict decides how a packet is processed further.
type Verdict struct {
	Action Action
	Chain  string // of Jump and GoTo
}

// Action is the kind of a verdict.
type Action uint8

// The actions.
const (
	Accept Action = iota + 1
	Drop
	Return
	Jump
	GoTo
)

func (v Verdict) String() string {
	switch v.Action {
	case Accept:
		return "accept"
	case Drop:
		return "drop"
	case Return:
		return "return"
	case Jump:
		return "jump " + v.Chain
	case GoTo:
		return "goto " + v.Chain
	}
	return ""
}
