package autorollback

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

const (
	// busyInterval is how often a step is looked at while pods are stopped, and idleInterval while they run.
	busyInterval = time.Second
	idleInterval = 10 * time.Second
)

// decision is the next state of a workload, and the actions of its present state. The actions count only if the state stays.
type decision struct {
	record rollback.Record
	// drop means that the workload gets no record.
	drop bool
	// rolledBack is the value of the annotation podspec.RolledBack.
	rolledBack string
	// restore is the revision to which the template returns, if any.
	restore string
	// answered means that the request is removed.
	answered bool
	// finalizer means that the workload must not disappear.
	finalizer bool
	events    []event

	// take lists the snapshots to create, and revert the volumes to write.
	take   []rollback.Volume
	revert []*corev1.PersistentVolume

	requeueAfter time.Duration
}

type event struct{ kind, reason, message string }

// machine computes a decision.
type machine struct {
	*facts
	decision
}

func newMachine(f *facts) *machine {
	return &machine{f, decision{record: rollback.RecordOf(f), rolledBack: f.GetAnnotations()[podspec.RolledBack]}}
}

// decide returns the next step. It depends only on the facts.
func decide(f *facts) decision {
	m := newMachine(f)
	m.step()
	guardsData := m.record.Data && m.record.Current != "" // a new template must wait for its snapshots
	m.record.Pinned = guardsData || m.record.Rejected()
	return m.decision
}

func (m *machine) step() {
	r := &m.record
	if m.GetDeletionTimestamp() != nil {
		if r.Update != nil && r.Update.Phase == rollback.Reverting {
			m.stepReverting()
			m.wake(busyInterval)
		}
		m.finalizer = len(m.revert) > 0
		m.drop = !r.Data
		return
	}
	m.forgetDeleted()
	m.noteObstacle()
	m.answer()
	if !m.configure() {
		return
	}
	m.noteRejected()
	switch {
	case r.Current == "":
		m.adopt()
	case !r.Data:
		m.stepWithoutData()
	case r.Update == nil:
		m.stepIdle()
	default:
		m.stepUpdate()
	}
	m.finalizer = r.Update != nil && r.Update.Phase == rollback.Reverting
}

// configure starts, replaces or drops the record after a change of the annotation. It reports whether the record stays.
func (m *machine) configure() bool {
	r := &m.record
	exists := m.GetAnnotations()[rollback.RecordAnnotation] != ""
	switch {
	case exists && m.NeedsRecord() && r.Data == m.WithData():
		return true
	case r.Data && m.mustStay():
		return true
	case !m.NeedsRecord():
		m.drop = true
		return false
	}
	*r = rollback.Record{Data: m.WithData(), Current: m.soleRevision()}
	return false
}

// mustStay reports whether the record still guards data although the workload has lost its annotation. `kubectl rollout undo`
// removes the annotation if the earlier revision lacked it.
func (m *machine) mustStay() bool {
	u := m.record.Update
	undoing := u != nil && u.Undoing()
	return undoing || m.downgrades()
}

// downgrades reports whether the template would put the old version of an update on the new version's data.
func (m *machine) downgrades() bool {
	r := &m.record
	u := r.Update
	if len(u.Snapshots()) > 0 && len(u.Started) > 0 && rollback.Downgrades(m.template(u.To), m.Template, m.template(u.From)) {
		return true
	}
	return len(r.Last.Snapshots()) > 0 && rollback.Downgrades(m.template(r.Current), m.Template, m.template(r.Last.From))
}

// same reports whether two revisions are the same version. With data, a restart is no new version.
func (m *machine) same(a, b string) bool {
	if a == b {
		return true
	}
	return m.record.Data && rollback.SameVersion(m.template(a), m.template(b))
}

// isWanted reports whether the template is the version of a revision.
func (m *machine) isWanted(name string) bool {
	if name != "" && name == m.wanted {
		return true
	}
	return m.record.Data && rollback.SameVersion(m.template(name), m.Template) // with data, a restart is no new version
}

// adopt takes the first revision that is alone and Ready as the last good revision.
func (m *machine) adopt() {
	if slices.ContainsFunc(m.own, func(pod placedPod) bool { return podstate.Ready(pod.Pod) }) {
		m.record.Current = m.soleRevision()
	}
}

// noteRejected follows the template of a final failure. A person who removes the annotation asks for another attempt.
func (m *machine) noteRejected() {
	r := &m.record
	if m.rolledBack == "" {
		r.Failure = nil
	}
	if r.Failure != nil {
		hasFailedTemplate := m.isWanted(r.Failure.Revision) && !m.isWanted(r.Current)
		r.Failure.Applied = r.Failure.Final && r.Update == nil && hasFailedTemplate
	}
}

// overdue runs the progress deadline of the update while awaited holds, and reports whether the deadline has passed.
func (m *machine) overdue(awaited bool) bool {
	u := m.record.Update
	m.wake(idleInterval)
	if !awaited || m.Paused {
		m.resetDeadline()
		return false
	}
	if u.Since.IsZero() {
		u.Since = m.timestamp()
	}
	left := m.Deadline + time.Second - m.elapsed(u.Since) // Since is rounded down
	u.Overdue = left <= 0
	m.wake(left)
	return u.Overdue
}

func (m *machine) resetDeadline() {
	m.record.Update.Since = time.Time{}
	m.record.Update.Overdue = false
}

// complete makes the new revision the last good revision.
func (m *machine) complete() {
	r := &m.record
	r.Current = r.Update.To
	r.Update = nil
	r.Failure = nil
	m.rolledBack = ""
}

// finishRollback ends an update whose data, if any, have returned. A GitOps tool would undo every rollback of the template, so
// after the second failure of a version the template stays, and only the pods return.
func (m *machine) finishRollback() {
	r := &m.record
	u := r.Update
	r.Current = u.From
	r.Update = nil
	r.Delay = nil
	what := "revision " + u.From
	if len(u.Snapshots()) > 0 {
		what += " and its data; the replaced data are in the trash"
	}
	if u.Cause == rollback.Replaced {
		m.note(corev1.EventTypeNormal, "DataReverted", "The template has changed before revision %s was Ready. Returned to %s", u.To, what)
		return
	}
	repeated := u.Cause == rollback.Overdue && r.Failure != nil && m.same(r.Failure.Revision, u.To)
	r.Failure = &rollback.Failure{Revision: u.To, Cause: u.Cause, Final: repeated || u.Cause == rollback.Requested}
	m.rolledBack = u.To + " " + u.From
	switch {
	case repeated:
		m.noteRejected()
	case m.isWanted(u.Undone) && m.template(u.From) != nil:
		m.restore = u.From
	}
	if u.Cause == rollback.Requested {
		m.note(corev1.EventTypeNormal, m.Kind+"Rollback", "Rolled back on request to %s", what)
	} else {
		m.note(corev1.EventTypeWarning, m.Kind+"Rollback", "Revision %s has exceeded the progress deadline. Rolled back to %s", u.To, what)
	}
}

// stepWithoutData rolls a StatefulSet back if no further pod becomes available within the deadline.
func (m *machine) stepWithoutData() {
	r := &m.record
	switch {
	case m.wanted == "":
		return
	case m.wanted == r.Current || r.Rejected():
		r.Update = nil
		return
	case r.Update == nil || r.Update.To != m.wanted:
		r.Update = &rollback.Update{ID: m.id, From: r.Current, To: m.wanted, Phase: rollback.Running}
	}
	u := r.Update
	first, partition, end := m.Ordinals()
	available := m.available(func(p rollback.Place) bool { return p.Revision == u.To && first <= p.Ordinal && p.Ordinal < end })
	if available > u.Available {
		u.Available = available
		m.resetDeadline()
	}
	switch {
	case available > 0 && available == m.Replicas:
		m.complete()
	case m.overdue(available < end-partition) && m.template(u.From) != nil:
		u.Cause = rollback.Overdue
		u.Undone = u.To
		m.finishRollback()
	}
}

func (m *machine) note(kind, reason, format string, args ...any) {
	m.events = append(m.events, event{kind, reason, fmt.Sprintf(format, args...)})
}

// wake asks for the next decision within a time, if that time is positive.
func (d *decision) wake(within time.Duration) {
	d.requeueAfter = reconcile.Sooner(d.requeueAfter, within)
}
