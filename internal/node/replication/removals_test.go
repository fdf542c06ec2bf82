package replication

import (
	"slices"

	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// removal takes a rule out of the protocol. It wraps the real functions, which therefore need no switches.
type removal func(*protocol)

func both(a, b removal) removal { return func(p *protocol) { a(p); b(p) } }

// instead makes the worker take another action.
func instead(of, action Action) removal {
	return rewrite(func(_ Worker, _ Observation, a Action) Action {
		if a == of {
			return action
		}
		return a
	})
}

func rewrite(change func(Worker, Observation, Action) Action) removal {
	return func(p *protocol) {
		next := p.next
		p.next = func(w Worker, o Observation) Action { return change(w, o, next(w, o)) }
	}
}

// pretend makes the worker decide on false input, which bypasses the condition that reads the input.
func pretend(falsify func(*Worker, *Observation)) removal {
	return func(p *protocol) {
		next := p.next
		p.next = func(w Worker, o Observation) Action {
			falsify(&w, &o)
			return next(w, o)
		}
	}
}

// accept makes the control plane check the given changes against a false record.
func accept(falsify func(r *replicas.Record, secondaryReady *bool), kinds ...replicas.Kind) removal {
	return func(p *protocol) {
		apply := p.apply
		p.apply = func(r replicas.Record, c replicas.Change, ready bool) (replicas.Record, error) {
			pretended := r
			if slices.Contains(kinds, c.Kind) {
				falsify(&pretended, &ready)
			}
			after, err := apply(pretended, c, ready)
			if err != nil {
				return r, err
			}
			return after, nil
		}
	}
}

// undo takes back part of the effect of a change.
func undo(kind replicas.Kind, change func(before replicas.Record, after *replicas.Record)) removal {
	return func(p *protocol) {
		apply := p.apply
		p.apply = func(r replicas.Record, c replicas.Change, ready bool) (replicas.Record, error) {
			after, err := apply(r, c, ready)
			if err == nil && c.Kind == kind {
				change(r, &after)
			}
			return after, err
		}
	}
}

// undoBegin takes back part of the effect of Begin.
func undoBegin(change func(before Worker, after *Worker, a Action)) removal {
	return func(p *protocol) {
		p.begin = func(w Worker, a Action, secret string) Worker {
			after := w.Begin(a, secret)
			change(w, &after, a)
			return after
		}
	}
}

// runs makes an operation run another command.
func runs(op Op, other func(c *drbdtest.Cluster, i int, w Worker) error) removal {
	return func(p *protocol) {
		p.command = func(c *drbdtest.Cluster, i int, w Worker, o Op) error {
			if o == op {
				return other(c, i, w)
			}
			return command(c, i, w, o)
		}
	}
}

func nothing(*drbdtest.Cluster, int, Worker) error { return nil }

func retainJoin(before replicas.Record, after *replicas.Record) {
	after.InSync, after.Secret = before.InSync, before.Secret
}

func notReady(_ *replicas.Record, ready *bool) { *ready = false }

func isSecondary(w *Worker) bool { return w.Node == w.Record.Secondary }

func otherNode(w Worker) int {
	if isSecondary(&w) {
		return index(w.Record.Primary)
	}
	return index(w.Record.Secondary)
}

// verifyWith falsifies each Verify.
func verifyWith(falsify func(replicas.Record, *replicas.Change)) removal {
	return func(p *protocol) {
		p.apply = func(r replicas.Record, c replicas.Change, ready bool) (replicas.Record, error) {
			if c.Kind == replicas.Verify {
				falsify(r, &c)
			}
			return r.Apply(c, ready)
		}
	}
}
