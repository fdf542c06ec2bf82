package autorollback

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// stepIdle begins an update if the template has changed.
func (m *machine) stepIdle() {
	r := &m.record
	switch {
	case m.Paused || m.wanted == "":
		return
	case m.isWanted(r.Current): // a restart is no update: it must not displace the snapshots of the last update
		r.Current = m.wanted
		r.Delay = nil
	case r.Rejected():
		r.Delay = nil
	case m.downgrades():
		m.delayDowngrade()
		return // the snapshots do not expire
	default:
		u := &rollback.Update{ID: m.id, From: r.Current, To: m.wanted, Began: m.state.Revision()}
		if m.stopNext(u) {
			r.Update = u
		}
	}
	m.expireLast()
}

func (m *machine) stepUpdate() {
	u := m.record.Update
	if u.Phase != rollback.Running {
		m.wake(busyInterval)
	}
	if !u.Undoing() && !m.followTemplate() {
		return
	}
	switch u.Phase {
	case rollback.Stopping:
		m.stepStopping()
	case rollback.Snapshotting:
		m.stepSnapshotting()
	case rollback.Running:
		m.stepRunning()
	case rollback.Aborting:
		m.stepAborting()
	case rollback.Reverting:
		m.stepReverting()
	}
}

// followTemplate handles a change of the template during an update. It reports whether the present phase goes on.
func (m *machine) followTemplate() bool {
	r := &m.record
	u := r.Update
	switch {
	case m.Paused || m.wanted == "":
		return true
	case m.wanted == u.To:
		if r.Delay != nil && r.Delay.Revision != u.To {
			r.Delay = nil
		}
		return true
	case m.isWanted(u.To):
		m.retarget()
		return true
	case u.Phase != rollback.Running:
		m.cancelStop()
	case u.Obstacle == "":
		m.abort(rollback.Replaced) // the next version must not get what the failed version has left
	case m.downgrades():
		m.delayDowngrade()
		return true
	default:
		// The data stay, and the snapshots still show the last good data.
		if err := errors.Join(m.CheckVolumes(m.state.Lookup), m.checkCovered(u, m.Template, u.Started)); err != nil {
			m.delay(err.Error())
		} else {
			m.retarget()
		}
		return true
	}
	return false
}

func (m *machine) retarget() {
	m.record.Update.To = m.wanted
	m.record.Delay = nil
	if m.record.Update.Phase == rollback.Running {
		m.resetDeadline()
	}
}

// checkCovered returns an error if the pods with a template and some ordinals can write to a claim that an update lacks.
func (m *machine) checkCovered(u *rollback.Update, t *corev1.PodTemplateSpec, ordinals []int) error {
	if t == nil {
		return errors.New("the running revision was deleted")
	}
	for _, ordinal := range ordinals {
		names, err := m.Writes(t, ordinal)
		if err != nil {
			return err
		}
		for _, name := range names {
			if !slices.ContainsFunc(u.Volumes, func(v rollback.Volume) bool { return v.Claim == name }) {
				return fmt.Errorf("claim %s has no snapshot from before the update to revision %s", name, u.To)
			}
		}
	}
	return nil
}

// isUp reports whether an ordinal has all its pods, of the revision that it should run, and available.
func (m *machine) isUp(ordinal int) bool {
	runs := m.record.Runs(ordinal)
	return m.available(func(p rollback.Place) bool { return p.Ordinal == ordinal && m.same(p.Revision, runs) }) >= m.PodsPerOrdinal()
}

// next returns the ordinal to update now, and reports whether there is any. Ordinals go from the highest down, while all pods are
// available. An ordinal that is down anyway comes first, since the update may be its repair.
func (m *machine) next(u *rollback.Update) (int, bool) {
	first, partition, end := m.Ordinals()
	pending := func(ordinal int) bool { return ordinal >= partition && !slices.Contains(u.Started, ordinal) }
	if slices.ContainsFunc(u.Started, func(ordinal int) bool { return m.hasPods(ordinal) && !m.isUp(ordinal) }) {
		return 0, false
	}
	for ordinal := first; ordinal < end; ordinal++ {
		if !m.isUp(ordinal) {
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
func (m *machine) stopNext(u *rollback.Update) bool {
	r := &m.record
	if r.Delay != nil && r.Delay.Revision != m.wanted && m.isWanted(r.Delay.Revision) {
		r.Delay.Revision = m.wanted // a restart does not shorten the back-off
	}
	if r.Delay != nil && isObsolete(r.Delay, m.wanted) {
		r.Delay = nil
	}
	if r.Delay != nil && isBackingOff(r.Delay, m.now) {
		m.wake(r.Delay.Retry.Sub(m.now))
		return false
	}
	if err := m.CheckVolumes(m.state.Lookup); err != nil {
		m.delay(err.Error())
		return false
	}
	ordinal, ok := m.next(u)
	if !ok {
		m.wake(idleInterval)
		return false
	}
	if err := m.checkSnapshots(u, ordinal); err != nil {
		m.delay(err.Error())
		return false
	}
	if r.Delay != nil && r.Delay.Outages == 0 {
		r.Delay = nil
	}
	u.Phase = rollback.Stopping
	u.Ordinal = ordinal
	u.Since = m.timestamp()
	u.Overdue = false
	return true
}

// isObsolete reports whether a delay does not hold up the revision wanted. The caller has found that wanted is no downgrade.
func isObsolete(d *rollback.Delay, wanted string) bool { return d.Revision != wanted || d.Downgrade }

// isBackingOff reports whether the pods were stopped in vain, and must not be stopped again yet.
func isBackingOff(d *rollback.Delay, now time.Time) bool {
	if d.Outages <= 0 {
		return false
	}
	gaveUp := d.Retry.IsZero()
	return gaveUp || now.Before(d.Retry)
}

func (m *machine) stepRunning() {
	r := &m.record
	u := r.Update
	first, _, end := m.Ordinals()
	up := 0
	awaited := false
	for _, ordinal := range u.Started {
		switch {
		case ordinal < first || ordinal >= end:
		case m.isUp(ordinal):
			up++
		default:
			awaited = true
		}
	}
	wasOverdue := u.Overdue
	switch {
	case up > 0 && up == end-first:
		m.keepAsLast()
		m.complete()
	case !m.Paused && m.wanted == u.To && m.stopNext(u):
	case !m.overdue(awaited):
	case u.Obstacle == "":
		m.abort(rollback.Overdue)
	case !wasOverdue:
		m.note(corev1.EventTypeWarning, "RollbackRefused",
			"Revision %s has exceeded the progress deadline, but is not rolled back: %s", u.To, u.Obstacle)
	}
}

// delay records a problem that has cost no outage.
func (m *machine) delay(problem string) {
	r := &m.record
	m.wake(idleInterval)
	if r.Delay == nil || r.Delay.Revision != m.wanted {
		r.Delay = &rollback.Delay{Revision: m.wanted, Since: m.timestamp()}
		m.note(corev1.EventTypeWarning, "UpdateWaiting", "Revision %s is not rolled out: %s", m.wanted, problem)
	}
	r.Delay.Problem = shorten(problem)
}

func (m *machine) delayDowngrade() {
	m.delay("its template has returned to the old version, but the new version may have changed the data")
	m.record.Delay.Downgrade = true
}

// shorten limits a text that may quote a node or a webhook.
func shorten(text string) string { return fmt.Sprintf("%.500s", text) }
