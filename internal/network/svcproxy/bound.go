package svcproxy

import (
	"cmp"
	"slices"
	"strings"
)

const (
	// maxElements limits how many elements one object adds to the table. Its ports, external
	// addresses and endpoints multiply: without a limit, an object of a few kilobytes could delay
	// the rules of all other objects.
	maxElements = 1 << 15
	// maxTotal limits the table's size, and so the node's memory and the single message to the
	// kernel that creates the table.
	maxTotal = 1 << 19
)

// size returns the maximum number of elements for a service.
func (s *Service) size() int {
	n := 0
	for i := range s.Ports {
		frontends := len(s.ClusterIPs) + len(s.ExternalIPs) + 2*len(s.BalancerIPs)
		if s.Ports[i].NodePort != 0 {
			frontends += 2 // with 127.0.0.1
		}
		if s.ExternalLocal {
			frontends *= 2 // for connections from inside
		}
		n += frontends * (1 + len(s.Ports[i].Endpoints) + len(s.Ports[i].Terminating))
	}
	return min(n, maxElements)
}

// leaveOut returns the services to leave out so that the rest needs at most limit elements. It
// repeatedly picks the largest service of the namespace with the most elements, so that no
// namespace can crowd out another.
func leaveOut(all Services, limit int) map[string]bool {
	total := all.elements
	if total <= limit {
		return nil
	}
	type space struct {
		total    int
		services []*Service // the largest one last
	}
	spaces := map[string]*space{}
	for s := range all.All() {
		name, _, _ := strings.Cut(s.Name, "/")
		if spaces[name] == nil {
			spaces[name] = &space{}
		}
		spaces[name].total += s.size()
		spaces[name].services = append(spaces[name].services, s)
	}
	for _, s := range spaces {
		slices.SortFunc(s.services, func(a, b *Service) int { return cmp.Or(cmp.Compare(a.size(), b.size()), older(b, a)) })
	}
	left := map[string]bool{}
	for total > limit {
		name := ""
		for n, s := range spaces {
			if name == "" || s.total > spaces[name].total || s.total == spaces[name].total && n < name {
				name = n
			}
		}
		s := spaces[name]
		last := s.services[len(s.services)-1]
		s.services = s.services[:len(s.services)-1]
		s.total -= last.size()
		total -= last.size()
		left[last.Name] = true
	}
	return left
}
