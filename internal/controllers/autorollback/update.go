package autorollback

import (
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// stepIdle begins an update if the template has changed.
func (p *planner) stepIdle() {
	r := &p.next.record
	switch {
	case p.seen.Paused || p.seen.wanted == "":
		return
	case p.seen.isWanted(p.next.record, r.Current): // a restart is no update: it must not displace the snapshots of the last update
		r.Current = p.seen.wanted
		r.Delay = nil
	case r.Rejected():
		r.Delay = nil
	case p.seen.downgrades(p.next.record):
		p.delayDowngrade()
		return // the snapshots do not expire
	default:
		u := &rollback.Update{ID: p.seen.id, From: r.Current, To: p.seen.wanted, Began: p.seen.state.Revision()}
		u.Earlier = p.seen.predecessors(*r)
		if p.stopNext(u) {
			r.Update = u
		}
	}
	p.expireLast()
}

func (p *planner) stepUpdate() {
	u := p.next.record.Update
	if u.Phase != rollback.Running {
		p.next.wake(busyInterval)
	}
	if !u.Undoing() && !p.followTemplate() {
		return
	}
	switch u.Phase {
	case rollback.Stopping:
		p.stepStopping()
	case rollback.Snapshotting:
		p.stepSnapshotting()
	case rollback.Running:
		p.stepRunning()
	case rollback.Aborting:
		p.stepAborting()
	case rollback.Reverting:
		p.stepReverting()
	}
}

// followTemplate handles a change of the template during an update. It reports whether the present phase goes on.
func (p *planner) followTemplate() bool {
	r := &p.next.record
	u := r.Update
	switch {
	case p.seen.Paused || p.seen.wanted == "":
		return true
	case p.seen.wanted == u.To:
		if r.Delay != nil && r.Delay.Revision != u.To {
			r.Delay = nil
		}
		return true
	case p.seen.isWanted(p.next.record, u.To):
		p.next.retarget(p.seen.wanted)
		return true
	case u.Phase != rollback.Running:
		p.next.cancelStop()
	case u.Obstacle == "":
		p.abort(rollback.Replaced) // the next version must not get what the failed version has left
	case p.seen.downgrades(p.next.record):
		p.delayDowngrade()
		return true
	default:
		// The data stay, and the snapshots still show the last good data.
		if err := errors.Join(p.seen.CheckVolumes(p.seen.state.Lookup), p.seen.CheckCovered(u, p.seen.Template, u.Started)); err != nil {
			p.delay(err.Error())
		} else {
			p.next.retarget(p.seen.wanted)
		}
		return true
	}
	return false
}

// isUp reports whether an ordinal has all its pods, of the revision that it should run, and available.
func (o *observation) isUp(r rollback.Record, ordinal int) bool {
	runs := r.Runs(ordinal)
	matches := func(p rollback.Place) bool { return p.Ordinal == ordinal && o.same(r, p.Revision, runs) }
	return o.available(matches) >= o.PodsPerOrdinal()
}

// nextOrdinal returns the ordinal to update now, and reports whether there is any. Ordinals go from the highest down, while all pods are
// available. An ordinal that is down anyway comes first, since the update may be its repair.
func (o *observation) nextOrdinal(r rollback.Record, u *rollback.Update) (int, bool) {
	first, partition, end := o.Ordinals()
	pending := func(ordinal int) bool { return ordinal >= partition && !slices.Contains(u.Started, ordinal) }
	if slices.ContainsFunc(u.Started, func(ordinal int) bool { return o.hasPods(ordinal) && !o.isUp(r, ordinal) }) {
		return 0, false
	}
	for ordinal := first; ordinal < end; ordinal++ {
		if !o.isUp(r, ordinal) {
			return ordinal, pending(ordinal)
		}
	}
	for ordinal := end - 1; ordinal >= partition; ordinal-- {
		if pending(ordinal) {
			return ordinal, true
		}
	}
	return 0, false
}

// stopNext enters Stopping for the next ordinal, unless its snapshots are known to fail. It reports whether it did.
func (p *planner) stopNext(u *rollback.Update) bool {
	r := &p.next.record
	if r.Delay != nil && r.Delay.Revision != p.seen.wanted && p.seen.isWanted(p.next.record, r.Delay.Revision) {
		r.Delay.Revision = p.seen.wanted // a restart does not shorten the back-off
	}
	if r.Delay != nil && isObsolete(r.Delay, p.seen.wanted) {
		r.Delay = nil
	}
	if r.Delay != nil && isBackingOff(r.Delay, p.seen.now) {
		p.next.wake(r.Delay.Retry.Sub(p.seen.now))
		return false
	}
	if err := p.seen.CheckVolumes(p.seen.state.Lookup); err != nil {
		p.delay(err.Error())
		return false
	}
	ordinal, ok := p.seen.nextOrdinal(p.next.record, u)
	if !ok {
		p.next.wake(idleInterval)
		return false
	}
	if err := p.point.check(u, ordinal); err != nil {
		p.delay(err.Error())
		return false
	}
	if r.Delay != nil && r.Delay.Outages == 0 {
		r.Delay = nil
	}
	u.Phase = rollback.Stopping
	u.Ordinal = ordinal
	u.Since = p.seen.timestamp()
	u.Overdue = false
	return true
}

// isObsolete reports whether stopNext must ignore a delay: it is for another revision than wanted, or was only for a downgrade.
func isObsolete(d *rollback.Delay, wanted string) bool { return d.Revision != wanted || d.Downgrade }

// isBackingOff reports whether the pods were stopped in vain, and must not be stopped again yet.
func isBackingOff(d *rollback.Delay, now time.Time) bool {
	if d.Outages <= 0 {
		return false
	}
	gaveUp := d.Retry.IsZero()
	return gaveUp || now.Before(d.Retry)
}

func (p *planner) stepRunning() {
	r := &p.next.record
	u := r.Update
	first, _, end := p.seen.Ordinals()
	up := 0
	awaited := false
	for _, ordinal := range u.Started {
		switch {
		case ordinal < first || ordinal >= end:
		case p.seen.isUp(p.next.record, ordinal):
			up++
		default:
			awaited = true
		}
	}
	wasOverdue := u.Overdue
	switch {
	case up > 0 && up == end-first:
		p.next.keepAsLast(p.seen.timestamp())
		p.next.complete()
	case !p.seen.Paused && p.seen.wanted == u.To && p.stopNext(u):
	case !p.overdue(awaited):
	case u.Obstacle == "":
		p.abort(rollback.Overdue)
	case !wasOverdue:
		p.next.note(corev1.EventTypeWarning, "RollbackRefused",
			"Revision %s has exceeded the progress deadline, but is not rolled back: %s", u.To, u.Obstacle)
	}
}

// delay records a problem that has cost no outage.
func (p *planner) delay(problem string) {
	r := &p.next.record
	p.next.wake(idleInterval)
	if r.Delay == nil || r.Delay.Revision != p.seen.wanted {
		r.Delay = &rollback.Delay{Revision: p.seen.wanted, Since: p.seen.timestamp()}
		p.next.note(corev1.EventTypeWarning, "UpdateWaiting", "Revision %s is not rolled out: %s", p.seen.wanted, problem)
	}
	r.Delay.Problem = messages.Shorten(problem, maxProblem)
}

func (p *planner) delayDowngrade() {
	p.delay("its template has returned to the old version, but the new version may have changed the data")
	p.next.record.Delay.Downgrade = true
	p.next.record.Delay.Earlier = !p.seen.returnsToOld(p.next.record)
}
