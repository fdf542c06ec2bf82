package replication

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// scenario limits a search.
type scenario struct {
	// created begins with a new volume that has one replica. Otherwise the volume is in sync on A and B.
	created bool
	// spare adds the node C.
	spare bool
	// strict holds every state to the promises for a single fault: no person is needed, and no full copy.
	strict bool
	// faults has the choices for the first fault, the second, and so on.
	faults []faults
}

func inSync(f ...faults) scenario  { return scenario{faults: f} }
func created(f ...faults) scenario { return scenario{created: true, faults: f} }

func (s scenario) withSpare() scenario {
	s.spare = true
	return s
}

// search visits every state of a scenario, breadth first: all states without a fault, then all with one fault, and so on.
// So a counterexample has the fewest faults, and is the shortest way that continues a shortest way to its last fault.
type search struct {
	protocol protocol
	scenario scenario
	seed     maphash.Seed
	// seen maps the hash of a state to its visit. With 64 bits, a collision is unlikely below a billion states.
	seen    map[uint64]int32
	visits  []visit
	edges   []edge
	first   systemState
	scratch transition
}

// visit is what remains of a state.
type visit struct {
	event      *event
	parent     int32
	node       int8
	faults     int8
	edges      [2]int32 // the range of search.edges that progress leads along
	unfinished string   // why the state must not stay as it is
}

type edge struct {
	to        int32
	committed bool
}

type queued struct {
	systemState systemState
	id          int32
}

// counterexample is a broken invariant, and the way to it.
type counterexample struct {
	violation string
	story     []string
}

func (c *counterexample) String() string {
	var text strings.Builder
	fmt.Fprintln(&text, c.violation)
	for i, line := range c.story {
		fmt.Fprintf(&text, "%4d  %s\n", i+1, line)
	}
	return text.String()
}

// explore returns the number of states that it has visited, and a counterexample or nil.
func explore(p protocol, sc scenario) (int, *counterexample) {
	s := &search{protocol: p, scenario: sc, seed: maphash.MakeSeed(), seen: map[uint64]int32{}}
	s.first = firstState(sc)
	s.first.kernel.FailsWithoutData = p.failsWithoutData
	c := s.run()
	return len(s.visits), c
}

// firstState uses the complete protocol, so a test that removes a rule still begins with a working volume.
func firstState(sc scenario) systemState {
	p := wherry()
	t := transition{protocol: &p}
	t.record = replicas.New("A")
	for i, name := range names {
		t.nodes[i].Node = name
	}
	if !sc.spare {
		t.nodes[2].life = dead
	}
	if err := t.kernel.Format(0, true); err != nil {
		panic(err)
	}
	t.declareComplete(0)
	for moved := !sc.created; moved; {
		moved = false
		for _, e := range progress {
			for i := range names {
				if next := t; next.run(e, i) {
					t, moved = next, true
				}
			}
		}
	}
	t.backup = t.record
	return t.systemState
}

func (s *search) run() *counterexample {
	s.visits = []visit{{parent: -1, unfinished: s.first.unfinished()}}
	s.seen[maphash.Comparable(s.seed, s.first)] = 0
	var earlier [][]queued // the states with one fault less, by their distance from the first state
	for level := 0; level <= len(s.scenario.faults); level++ {
		var layers [][]queued
		var layer []queued
		from := len(s.visits)
		if level == 0 {
			layer, from = []queued{{s.first, 0}}, 0
		}
		for depth := 0; len(layer) > 0 || depth < len(earlier); depth++ {
			var next []queued
			c := s.expand(layer, progress, level, &next)
			if c == nil && depth < len(earlier) {
				c = s.expand(earlier[depth], s.scenario.faults[level-1], level, &next)
				earlier[depth] = nil
			}
			if c != nil {
				return c
			}
			if level < len(s.scenario.faults) {
				layers = append(layers, layer)
			}
			layer = next
		}
		if c := s.checkRecovery(from); c != nil {
			return c
		}
		earlier = layers
	}
	return nil
}

// start returns the transition for a state that has had the given number of faults once the event has happened.
func (s *search) start(level int) transition {
	rewinds := slices.ContainsFunc(slices.Concat(s.scenario.faults[level:]...), func(e *event) bool {
		return slices.Contains(rewindingFaults, cmp.Or(e.limits, e))
	})
	strict := s.scenario.strict || level <= 1 && !s.scenario.created
	return transition{protocol: &s.protocol, strict: strict, rewinds: rewinds}
}

// expand applies each event to each state, and appends the new states to next.
func (s *search) expand(states []queued, events []*event, level int, next *[]queued) *counterexample {
	t := &s.scratch
	*t = s.start(level)
	isProgress := events[0] == progress[0]
	for w := range states {
		from := &states[w]
		firstEdge := int32(len(s.edges))
		for _, e := range events {
			for i := range names {
				if e.global && i > 0 || !e.global && from.systemState.nodes[i].life == dead {
					continue
				}
				t.systemState, t.committed = from.systemState, false
				if !t.run(e, i) {
					t.violation = ""
					continue
				}
				v := visit{event: e, parent: from.id, node: int8(i), faults: int8(level)}
				if t.violation != "" {
					return s.replay(v, t.violation)
				}
				to := s.add(t, v, next)
				if isProgress {
					s.edges = append(s.edges, edge{to, t.committed})
				}
			}
		}
		if isProgress {
			s.visits[from.id].edges = [2]int32{firstEdge, int32(len(s.edges))}
		}
	}
	return nil
}

// add returns the number of a state, and queues the state if it is new.
func (s *search) add(t *transition, v visit, next *[]queued) int32 {
	hash := maphash.Comparable(s.seed, t.systemState)
	if id, ok := s.seen[hash]; ok {
		return id
	}
	switch {
	case !t.needsPerson():
		v.unfinished = t.unfinished()
	case t.denied == waitsForPerson:
		v.unfinished = "the volume waits for a person"
	case t.strict:
		v.unfinished = "a single fault needs a person"
	}
	id := int32(len(s.visits))
	s.seen[hash] = id
	s.visits = append(s.visits, v)
	*next = append(*next, queued{t.systemState, id})
	return id
}

// checkRecovery checks that the states from the given number on come to rest without further faults. It finds the strongly
// connected components of progress. No component may contain a commit, since the nodes could repeat it forever; calls that fail
// may repeat. A component that progress cannot leave must be finished.
func (s *search) checkRecovery(from int) *counterexample {
	component := s.components(int32(from))
	leaves := map[int32]bool{}
	for id := from; id < len(s.visits); id++ {
		for _, e := range s.successors(int32(id)) {
			if component[e.to] != component[id] {
				leaves[component[id]] = true
			} else if e.committed {
				return s.replay(s.visits[id], "from here, the nodes can change the record forever")
			}
		}
	}
	for id := from; id < len(s.visits); id++ {
		if v := s.visits[id]; v.unfinished != "" && !leaves[component[id]] {
			return s.replay(v, v.unfinished)
		}
	}
	return nil
}

func (s *search) successors(id int32) []edge {
	span := s.visits[id].edges
	return s.edges[span[0]:span[1]]
}

// components is Tarjan's algorithm. The earlier states, which lead to none of these, get the component 0.
func (s *search) components(from int32) []int32 {
	component := make([]int32, len(s.visits))
	order := make([]int32, len(s.visits))
	var stack []int32
	count := int32(0)
	var descend func(id int32) int32
	descend = func(id int32) int32 {
		count++
		order[id] = count
		lowest, height := count, len(stack)
		stack = append(stack, id)
		for _, e := range s.successors(id) {
			switch {
			case e.to < from || component[e.to] != 0:
			case order[e.to] == 0:
				lowest = min(lowest, descend(e.to))
			default:
				lowest = min(lowest, order[e.to])
			}
		}
		if lowest == order[id] {
			for _, member := range stack[height:] {
				component[member] = lowest
			}
			stack = stack[:height]
		}
		return lowest
	}
	for id := from; int(id) < len(s.visits); id++ {
		if order[id] == 0 {
			descend(id)
		}
	}
	return component
}

// replay repeats the events that lead to a visit, and describes them.
func (s *search) replay(last visit, violation string) *counterexample {
	var way []visit
	for v := last; v.parent >= 0; v = s.visits[v.parent] {
		way = append(way, v)
	}
	c := &counterexample{violation: violation}
	w := s.first
	for _, v := range slices.Backward(way) {
		t := s.start(int(v.faults))
		t.systemState, t.story = w, &c.story
		t.run(v.event, int(v.node))
		w = t.systemState
	}
	return c
}
