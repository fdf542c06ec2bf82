package upgrade

import (
	"cmp"
	"fmt"
	"slices"
)

// State is what the API says about the cluster's daemons.
type State struct {
	Members []Member
	Nodes   []Node
}

// Member is a controld.
type Member struct {
	ID, Name, Address, Version        string // Address has no port
	Reachable, Leader, Voter, Standby bool
}

// Node is a noded. The node itself reports all of this, except its name.
type Node struct {
	Name, Address, Version string
	Ready                  bool
}

// troubles returns why no daemon may be restarted now. Nodes in skip do not count. Members always count, since
// the quorum depends on them.
func (s State) troubles(skip []string) []string {
	var troubles []string
	if !slices.ContainsFunc(s.Members, func(m Member) bool { return m.Leader }) {
		troubles = append(troubles, "no member leads")
	}
	for _, m := range s.Members {
		switch {
		case !m.Reachable:
			troubles = append(troubles, fmt.Sprintf("member %s does not answer", m.Name))
		case !m.Voter && !m.Standby:
			troubles = append(troubles, fmt.Sprintf("member %s has no vote yet", m.Name))
		}
	}
	for _, n := range s.Nodes {
		if !n.Ready && !slices.Contains(skip, n.Name) {
			troubles = append(troubles, fmt.Sprintf("node %s is not Ready", n.Name))
		}
	}
	return troubles
}

func (s State) voters() (n int) {
	for _, m := range s.Members {
		if m.Voter {
			n++
		}
	}
	return n
}

// host is one step of a round: a member, a node, or both.
type host struct {
	name, address string
	member        *Member // nil if the machine is only a node
	hasNode       bool
	installation  Installation
}

// hosts returns the order of a round. Members come first, so a node that names a member's host cannot restart
// the member out of turn. A standby is first, because nothing depends on it. The leader is the last member, which
// saves elections.
func (s State) hosts() []*host {
	rank := func(m Member) int {
		switch {
		case m.Leader:
			return 2
		case m.Voter:
			return 1
		default:
			return 0
		}
	}
	byRank := func(a, b Member) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Name, b.Name)) }
	var hosts []*host
	for _, m := range slices.SortedFunc(slices.Values(s.Members), byRank) {
		hosts = append(hosts, &host{name: m.Name, address: m.Address, member: &m})
	}
	for _, n := range slices.SortedFunc(slices.Values(s.Nodes), func(a, b Node) int { return cmp.Compare(a.Name, b.Name) }) {
		if at := slices.IndexFunc(hosts, func(h *host) bool { return h.name == n.Name && h.address == n.Address }); at >= 0 {
			hosts[at].hasNode = true
		} else {
			hosts = append(hosts, &host{name: n.Name, address: n.Address, hasNode: true})
		}
	}
	return hosts
}

// outdated names the daemons of a machine that do not run a version.
func (s State) outdated(h *host, version string) []string {
	var daemons []string
	if h.member != nil && !slices.ContainsFunc(s.Members, func(o Member) bool { return o.ID == h.member.ID && o.Version == version }) {
		daemons = append(daemons, "controld")
	}
	if h.hasNode && !slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Name == h.name && n.Version == version }) {
		daemons = append(daemons, "noded")
	}
	return daemons
}

func (h *host) role() string {
	var role string
	switch {
	case h.member == nil:
		return "node"
	case h.member.Leader:
		role = "leader"
	case h.member.Standby:
		role = "standby"
	default:
		role = "member"
	}
	if h.hasNode {
		role += ", node"
	}
	return role
}
