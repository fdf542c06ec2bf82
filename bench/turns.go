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
}

// action is one system's part of a round. Rounds are numbered from 0.
type action func(s *system, ctx context.Context, round int)

// step is work that is measured in rounds.
type step struct {
	name   string // for -steps
	rounds int
	// measure records the figures. prepare and undo, which may be nil, run before and after it, and are no part of the step's cost.
	prepare, measure, undo action
}

// warmUps returns the number of rounds before those that count. The last warm-up counts the system calls, which slows them down.
// A long step needs no round before that, because its one-time work is negligible.
func (c counts) warmUps(rounds int) int {
	if rounds <= c.few {
		return 1
	}
	return 2
}

// inTurns runs rounds of an action, if its name is selected.
func (p *pair) inTurns(ctx context.Context, name string, rounds int, a action) {
	if !p.selected.MatchString(name) || ctx.Err() != nil {
		return
	}
	fmt.Fprintf(os.Stderr, "%s step %s\n", time.Now().Format(time.TimeOnly), name)
	for round := 0; round < rounds && ctx.Err() == nil; round++ {
		for _, i := range paired.Order(round, len(p.systems)) {
			a(p.systems[i], ctx, round)
		}
	}
}

// run measures steps and their cost on hosts that are on.
func (p *pair) run(ctx context.Context, steps ...step) {
	for _, st := range steps {
		first := len(p.systems[0].figures)
		warmUps := p.warmUps(st.rounds)
		p.inTurns(ctx, st.name, warmUps+st.rounds, func(s *system, ctx context.Context, round int) {
			s.perform(ctx, st.prepare, round)
			var calls int64
			before := s.cpuTime()
			if round == warmUps-1 {
				calls = s.countSystemCalls(ctx, func() { s.perform(ctx, st.measure, round) })
			} else {
				s.perform(ctx, st.measure, round)
			}
			used := s.cpuTime() - before
			s.perform(ctx, st.undo, round)

			own := s.figures[first:]
			own[0].calls += calls
			own[0].processor = append(own[0].processor, used.Seconds())
			if round < warmUps {
				for _, f := range own {
					f.values = nil
					f.processor = nil
				}
			}
		})
	}
}

// perform runs an action, unless it is nil. It then waits until the host is idle, since work that a system has deferred would
// slow its peer down.
func (s *system) perform(ctx context.Context, a action, round int) {
	const window, idleShare, limit = 40 * time.Millisecond, 0.1, 10 * time.Second
	if a == nil {
		return
	}
	a(s, ctx, round)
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

// observe lets both systems rest, and then reads gauges in rounds of a length. Idle systems hardly disturb each other, so they need
// not take turns. The first gauge does not see the cost of reading the others.
func (p *pair) observe(ctx context.Context, length time.Duration, gauges ...gauge) {
	if !p.selected.MatchString("idle") {
		return
	}
	p.systems[0].check(pause(ctx, p.rest))
	parallel(len(p.systems), len(p.systems), func(_, i int) {
		s := p.systems[i]
		for range p.few {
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
		}
	})
}
