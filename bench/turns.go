package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/paired"
)

// pair is Wherry and its peer, which take turns.
type pair struct {
	counts
	systems  []*system
	selected *regexp.Regexp // matches the names of the steps to measure
	round    int            // numbered from 0
}

// begin assigns the following readings to a round.
func (p *pair) begin(round int) {
	p.round = round
	for _, s := range p.systems {
		s.round = round
	}
}

// inOrder returns the systems in their order for a turn of this round. A setup counts as turn 0.
func (p *pair) inOrder(turn int) (systems []*system) {
	for _, i := range paired.Order(p.round+turn, len(p.systems)) {
		systems = append(systems, p.systems[i])
	}
	return systems
}

// action is one system's part of a turn. The turns of a step are numbered from 0 in each round.
type action func(s *system, ctx context.Context, turn int)

// step is work that is measured in each round.
type step struct {
	name  string // for -steps
	turns int    // that count in each round
	// measure must record a reading. prepare and undo, which may be nil, run before and after it, and are no part of the step's cost.
	prepare, measure, undo action
}

// inTurns runs turns of an action, if its name is selected.
func (p *pair) inTurns(ctx context.Context, name string, turns int, a action) {
	if !p.selected.MatchString(name) || ctx.Err() != nil {
		return
	}
	fmt.Fprintf(os.Stderr, "%s round %d of %d, step %s\n", time.Now().Format(time.TimeOnly), p.round+1, p.rounds, name)
	for turn := 0; turn < turns && ctx.Err() == nil; turn++ {
		for _, s := range p.inOrder(turn) {
			a(s, ctx, turn)
		}
	}
}

// run measures steps and their cost on hosts that are on.
//
// A step with several turns is short, so it begins with a warm-up turn. In the first round, a further turn at the end counts the
// system calls, which slows them down. The values of both turns are discarded.
func (p *pair) run(ctx context.Context, steps ...step) {
	for _, st := range steps {
		warmUps := 0
		if st.turns > 1 {
			warmUps = 1
		}
		countingTurn := warmUps + st.turns
		turns := countingTurn
		if p.round == 0 {
			turns++
		}
		p.inTurns(ctx, st.name, turns, func(s *system, ctx context.Context, turn int) {
			first := len(s.readings)
			s.takeTurn(ctx, st, turn, turn == countingTurn)
			for _, r := range s.readings[first:] {
				r.discarded = turn < warmUps || turn == countingTurn
			}
		})
	}
}

// takeTurn runs a step once. The first reading of its measure action gets the cost.
func (s *system) takeTurn(ctx context.Context, st step, turn int, countCalls bool) {
	s.perform(ctx, st.prepare, turn)
	first := len(s.readings)
	before := s.cpuTime()
	var calls int64
	if countCalls {
		calls = s.countSystemCalls(ctx, func() { s.perform(ctx, st.measure, turn) })
	} else {
		s.perform(ctx, st.measure, turn)
	}
	s.readings[first].processor = s.cpuTime() - before
	s.readings[first].calls = calls
	s.perform(ctx, st.undo, turn)
}

// perform runs an action, unless it is nil. It then waits until the host is idle, since work that a system has deferred would
// slow its peer down.
func (s *system) perform(ctx context.Context, a action, turn int) {
	const window, idleShare, limit = 40 * time.Millisecond, 0.1, 10 * time.Second
	if a == nil {
		return
	}
	a(s, ctx, turn)
	for began := time.Now(); time.Since(began) < limit; {
		if s.processorShare(ctx, window) < idleShare {
			return
		}
	}
}

// gauge is a figure of an idle system.
type gauge struct {
	name string
	unit unit
	goal float64
	read func(*system, context.Context) float64
	// cumulative means that read returns a counter. The figure is then its growth in a second.
	cumulative bool
}

func processorGauge(name string, goal float64) gauge {
	read := func(s *system, _ context.Context) float64 { return s.cpuTime().Seconds() }
	return gauge{name: name, unit: percent, goal: goal, read: read, cumulative: true}
}

func memoryGauge(name string, goal float64) gauge {
	read := func(s *system, ctx context.Context) float64 { return float64(s.memory(ctx)) }
	return gauge{name: name, unit: inBytes, goal: goal, read: read}
}

// observe lets both systems rest, and then reads gauges over a length of time. Idle systems hardly disturb each other, so they need
// not take turns. The first gauge does not see the cost of reading the others.
func (p *pair) observe(ctx context.Context, rest, length time.Duration, gauges ...gauge) {
	if !p.selected.MatchString("idle") {
		return
	}
	p.systems[0].check(pause(ctx, rest))
	parallel(len(p.systems), len(p.systems), func(_, i int) {
		s := p.systems[i]
		before := make([]float64, len(gauges))
		for j := len(gauges) - 1; j >= 0; j-- {
			if gauges[j].cumulative {
				before[j] = gauges[j].read(s, ctx)
			}
		}
		s.check(pause(ctx, length))
		for j, g := range gauges {
			value := g.read(s, ctx)
			if g.cumulative {
				value = (value - before[j]) / length.Seconds()
			}
			s.record(g.name, g.unit, value, g.goal)
		}
	})
}
