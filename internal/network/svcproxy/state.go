package svcproxy

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/network/nft"
)

// state is the content of the table as far as services determine it: the reference counts of
// shared chains, maps and hairpin elements, and the owner of each frontend.
type state struct {
	*input
	owners map[frontend]id
	chains map[choice]int
	maps   map[group]int
	local  map[netip.Addr]int
	// problems is keyed by service or pod. Every Apply checks these objects again, because the
	// cause of a problem may have gone.
	problems map[id][]string
}

func newState(s *input) *state {
	return &state{
		input: s, owners: make(map[frontend]id), chains: make(map[choice]int), maps: make(map[group]int),
		local: make(map[netip.Addr]int), problems: make(map[id][]string),
	}
}

// step is one Apply: it moves a state from one input to the next and collects the changes.
type step struct {
	*state
	next     *input
	add, del map[string][]nft.Element
	// before holds the previous values of changed counts, to detect what is new or unused.
	chainsBefore map[choice]int
	mapsBefore   map[group]int
	localBefore  map[netip.Addr]int
	stale        stale
}

// advance moves s to next and returns the changes. If the
// caller fails to commit them, s must not be used again.
func (s *state) advance(next *input) (nft.Changes, stale) {
	st := &step{
		state: s, next: next, add: make(map[string][]nft.Element), del: make(map[string][]nft.Element),
		chainsBefore: make(map[choice]int), mapsBefore: make(map[group]int), localBefore: make(map[netip.Addr]int),
		stale: newStale(),
	}
	pairs := st.changed()
	st.release(pairs)
	slices.SortFunc(pairs, func(a, b pair) int {
		if a.is == nil || b.is == nil {
			return compareBool(a.is != nil, b.is != nil)
		}
		return older(a.is, b.is)
	})
	for r := range rankUnused + 1 {
		for i := range pairs {
			st.claim(&pairs[i], r)
		}
	}
	for i := range pairs {
		p := &pairs[i]
		st.replace(p.old, p.want)
		if len(p.problems) > 0 {
			s.problems[p.id()] = p.problems
		}
	}
	s.input = next
	return st.changes(), st.stale
}

// pair is a service or pod before and after; either may be missing.
type pair struct {
	was, is  *Service
	old      []target // the previous targets
	want     []target
	problems []string
}

func (p *pair) id() id {
	if p.is != nil {
		return p.is.id()
	}
	return p.was.id()
}

// changed returns the objects that may gain or lose frontends: changed objects, objects that did
// not get all requested frontends, and owners of a frontend that another object or a program of
// the host now requests.
func (s *step) changed() []pair {
	pairs := make([]pair, 0, max(s.next.Services.Len()-s.Services.Len(), 1))
	for _, sets := range [][2]Services{{s.Services, s.next.Services}, {s.pods, s.next.pods}} {
		for was, is := range sets[0].changes(sets[1]) {
			pairs = append(pairs, s.pairOf(was, is))
		}
	}
	if s.Services.Len()+s.pods.Len() == 0 { // everything is new: allocate once
		s.add[setServices] = make([]nft.Element, 0, len(pairs))
		s.owners = make(map[frontend]id, len(pairs))
		return pairs
	}
	there := make(map[id]bool, len(pairs))
	for i := range pairs {
		there[pairs[i].id()] = true
	}
	recheck := func(object id) {
		if !there[object] {
			there[object] = true
			pairs = append(pairs, s.pairOf(s.find(object), s.next.find(object)))
		}
	}
	if !sameAddresses(s.input, s.next) {
		for _, o := range s.next.objects() {
			recheck(o.id())
		}
	}
	for object := range s.problems {
		recheck(object)
	}
	for _, p := range pairs {
		for _, t := range p.want {
			if owner, ok := s.owners[t.frontend]; ok {
				recheck(owner)
			}
		}
	}
	for _, c := range s.next.HealthChecks {
		for _, a := range s.next.host.addresses {
			if owner, ok := s.owners[frontend{a.Addr(), TCP, c.Port}]; ok {
				recheck(owner)
			}
		}
	}
	for name := range s.next.left {
		recheck(id{name: name})
	}
	for _, sets := range [][2]map[id]bool{{s.unguarded, s.next.unguarded}, {s.next.unguarded, s.unguarded}} {
		for object := range sets[0] {
			if !sets[1][object] {
				recheck(object)
			}
		}
	}
	if !maps.Equal(s.host.listening, s.next.host.listening) {
		for f, owner := range s.owners {
			if s.next.taken(f) {
				recheck(owner)
			}
		}
	}
	return pairs
}

// pairOf returns a pair with the targets that the object requests now.
func (s *step) pairOf(was, is *Service) pair {
	p := pair{was: was, is: is}
	if is != nil {
		p.want = s.next.targets(is, p.problem)
	}
	return p
}

// maxProblems limits how many problems are reported for one object.
const maxProblems = 10

func (p *pair) problem(what string) {
	if len(p.problems) < maxProblems {
		p.problems = append(p.problems, what)
	}
}

// release releases all frontends of the objects.
func (s *step) release(pairs []pair) {
	for i := range pairs {
		p := &pairs[i]
		if p.was == nil {
			continue
		}
		me := p.was.id()
		for _, t := range s.targets(p.was, func(string) {}) {
			if s.owners[t.frontend] == me {
				p.old = append(p.old, t)
				delete(s.owners, t.frontend)
			}
		}
		delete(s.problems, me)
	}
}

// claim assigns an object the frontends of one rank that are available, and removes the others from p.want. It must be
// called for lower ranks first, and within a rank for older objects first.
func (s *step) claim(p *pair, r rank) {
	me := p.id()
	p.want = slices.DeleteFunc(p.want, func(t target) bool {
		if t.rank != r {
			return false
		}
		assignee, assigned := s.assignee(t)
		if assigned && assignee != me {
			p.problem(fmt.Sprintf("%v is not served: the port belongs to %v", t.frontend, assignee))
			return true
		}
		isHealthCheckPort := r >= rankNamed && !assigned && s.next.checksHealth(t.frontend)
		if s.next.taken(t.frontend) || isHealthCheckPort { // no object may divert the connections to the node's own programs
			p.problem(fmt.Sprintf("%v is not served: a program of the node itself has this port", t.frontend))
			return true
		}
		if owner, taken := s.owners[t.frontend]; taken {
			if owner != me {
				p.problem(fmt.Sprintf("%v is not served: it belongs to %v", t.frontend, owner))
			}
			return true
		}
		s.owners[t.frontend] = me
		return false
	})
}

// assignee returns, for a target at a secondary address, the service that has the port at the advertised address. Age must not decide
// there: a tenant can give an old service any node port, also the port of a load balancer.
func (s *step) assignee(t target) (id, bool) {
	if !t.secondary || len(s.next.NodeAddresses) == 0 {
		return id{}, false
	}
	owner, ok := s.owners[frontend{s.next.NodeAddresses[0], t.proto, t.port}]
	return owner, ok && !owner.pod
}

type entryKey struct {
	set string
	key nft.Data
}

// grow appends to a list of elements and quadruples its capacity when it is full, because the
// first load has many elements.
func grow(list []nft.Element, e nft.Element) []nft.Element {
	if len(list) == cap(list) && len(list) > 0 {
		list = slices.Grow(list, 3*len(list))
	}
	return append(list, e)
}

// replace replaces the elements of a service's old targets with the elements of its new targets.
func (s *step) replace(old, now []target) {
	var former map[entryKey]nft.Element
	if len(old) > 0 {
		former = make(map[entryKey]nft.Element)
	}
	for _, t := range old {
		t.entries(func(set string, e nft.Element) { former[entryKey{set, e.Key}] = e })
		s.use(t, -1)
	}
	for _, t := range now {
		t.entries(func(set string, e nft.Element) {
			k := entryKey{set, e.Key}
			was, there := former[k]
			if there && was == e {
				delete(former, k)
				return
			}
			s.add[set] = grow(s.add[set], e)
		})
		s.use(t, +1)
	}
	for k, e := range former {
		s.del[k.set] = append(s.del[k.set], e)
	}
	s.stale.compare(old, now)
}

// use updates the reference counts of the chain, map and hairpin elements that a target shares with other targets.
func (s *step) use(t target, by int) {
	if len(t.fromInside) > 0 {
		s.use(t.insideTarget(), by)
	}
	if len(t.endpoints) == 0 {
		return
	}
	c := t.choice()
	count(s.chains, s.chainsBefore, c, by)
	count(s.maps, s.mapsBefore, c.group, by)
	for _, ep := range t.endpoints {
		if s.next.localPod(ep.Addr()) {
			count(s.local, s.localBefore, ep.Addr(), by)
		}
	}
}

// count changes a count and records its original value.
func count[K comparable](m, before map[K]int, k K, by int) {
	if _, noted := before[k]; !noted {
		before[k] = m[k]
	}
	m[k] += by
	if m[k] == 0 {
		delete(m, k)
	}
}

// changes returns the changes of the step: the chains, maps and hairpin elements that are new or
// unused, and the other elements.
func (s *step) changes() nft.Changes {
	c := nft.Changes{Family: s.family, Table: tableName}
	for ch, before := range s.chainsBefore {
		switch after := s.chains[ch]; {
		case before == 0 && after > 0:
			c.AddChains = append(c.AddChains, ch.chain())
		case before > 0 && after == 0:
			c.DelChains = append(c.DelChains, ch.chainName())
		}
	}
	sets := make(map[string]*nft.Set)
	for g, before := range s.mapsBefore {
		set := g.mapSet(s.family)
		sets[set.Name] = &set
		switch after := s.maps[g]; {
		case before == 0 && after > 0:
			c.AddSets = append(c.AddSets, set)
		case before > 0 && after == 0:
			c.DelSets = append(c.DelSets, set.Name)
		}
	}
	for a, before := range s.localBefore {
		e := nft.Element{Key: nft.Addr(a) + nft.Addr(a)}
		switch after := s.local[a]; {
		case before == 0 && after > 0:
			s.add[setHairpin] = append(s.add[setHairpin], e)
		case before > 0 && after == 0:
			s.del[setHairpin] = append(s.del[setHairpin], e)
		}
	}
	slices.Sort(c.DelChains)
	slices.Sort(c.DelSets)
	slices.SortFunc(c.AddChains, func(a, b nft.Chain) int { return strings.Compare(a.Name, b.Name) })
	slices.SortFunc(c.AddSets, func(a, b nft.Set) int { return strings.Compare(a.Name, b.Name) })
	c.DelElements = s.elements(s.del, sets)
	c.AddElements = s.elements(s.add, sets)
	return c
}

func (s *step) elements(by map[string][]nft.Element, sets map[string]*nft.Set) []nft.Elements {
	var out []nft.Elements
	for _, name := range slices.Sorted(maps.Keys(by)) {
		set, ok := sets[name]
		if !ok {
			fixed := fixedSet(s.family, name)
			set = &fixed
		}
		out = append(out, nft.Elements{Set: set, List: by[name]})
	}
	return out
}
