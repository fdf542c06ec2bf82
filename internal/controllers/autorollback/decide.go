package autorollback

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

const (
	// busyInterval is how often a step is looked at while pods are stopped, and idleInterval while they run.
	busyInterval = time.Second
	idleInterval = 10 * time.Second
)

// planner computes a decision. It has a step for each phase of an update.
type planner struct {
	seen  *observation
	point point
	next  decision
}

func newPlanner(o *observation) *planner {
	return &planner{
		seen:  o,
		point: point{o},
		next:  decision{record: rollback.RecordOf(o), rolledBack: o.GetAnnotations()[podspec.RolledBack]},
	}
}

// decide returns the next step. It depends only on the observation.
func decide(o *observation) decision {
	p := newPlanner(o)
	p.step()
	guardsData := p.next.record.Data && p.next.record.Current != "" // a new template must wait for its snapshots
	p.next.record.Pinned = guardsData || p.next.record.Rejected()
	return p.next
}

func (p *planner) step() {
	r := &p.next.record
	if p.seen.GetDeletionTimestamp() != nil {
		if r.Update != nil && r.Update.Phase == rollback.Reverting {
			p.stepReverting()
			p.next.wake(busyInterval)
		}
		p.next.finalizer = len(p.next.revert) > 0
		p.next.drop = !r.Data
		return
	}
	p.forgetDeleted()
	p.noteObstacle()
	p.answer()
	if !p.configure() {
		return
	}
	p.noteRejected()
	switch {
	case !r.Data:
		p.stepWithoutData()
	case r.Current == "":
		p.adopt()
	case r.Update == nil:
		p.stepIdle()
	default:
		p.stepUpdate()
	}
	p.next.finalizer = r.Update != nil && r.Update.Phase == rollback.Reverting
}

// configure starts, replaces or drops the record after a change of the annotation. It reports whether the record stays.
func (p *planner) configure() bool {
	r := &p.next.record
	exists := p.seen.GetAnnotations()[rollback.RecordAnnotation] != ""
	switch {
	case exists && p.seen.NeedsRecord() && r.Data == p.seen.WithData():
		return true
	case r.Data && p.mustStay():
		return true
	case !p.seen.NeedsRecord():
		p.next.drop = true
		return false
	}
	*r = rollback.Record{Data: p.seen.WithData(), Current: p.seen.servingRevision()}
	if r.Data || p.seen.Replicas == 0 { // the revision that has written the data counts, even if it fails
		r.Current = p.seen.soleRevision()
	}
	return false
}

// mustStay reports whether the record still guards data although the workload has lost its annotation. `kubectl rollout undo`
// removes the annotation if the earlier revision lacked it.
func (p *planner) mustStay() bool {
	u := p.next.record.Update
	undoing := u != nil && u.Undoing()
	return undoing || p.seen.downgrades(p.next.record)
}

// adopt takes the first revision that is alone and Ready as the last good revision.
func (p *planner) adopt() {
	if slices.ContainsFunc(p.seen.own, func(pod placedPod) bool { return podstate.Ready(pod.Pod) }) {
		p.next.record.Current = p.seen.soleRevision()
	}
}

// noteRejected follows the template of a final failure. A person who removes the annotation asks for another attempt.
func (p *planner) noteRejected() {
	r := &p.next.record
	if p.next.rolledBack == "" {
		r.Failure = nil
	}
	if r.Failure == nil {
		return
	}
	hasFailedTemplate := p.seen.isWanted(p.next.record, r.Failure.Revision) && !p.seen.isWanted(p.next.record, r.Current)
	if r.Failure.Applied && !hasFailedTemplate { // the manifest was corrected or reverted
		p.next.forgetFailure()
		return
	}
	r.Failure.Applied = r.Failure.Final && r.Update == nil && hasFailedTemplate
}

// overdue runs the progress deadline of the update while awaited holds, and reports whether the deadline has passed.
func (p *planner) overdue(awaited bool) bool {
	u := p.next.record.Update
	p.next.wake(idleInterval)
	if !awaited || p.seen.Paused {
		p.next.resetDeadline()
		return false
	}
	if u.Since.IsZero() {
		u.Since = p.seen.timestamp()
	}
	left := p.seen.Deadline + time.Second - p.seen.elapsed(u.Since) // Since is rounded down
	u.Overdue = left <= 0
	p.next.wake(left)
	return u.Overdue
}

// finishRollback ends an update whose data, if any, have returned. A GitOps tool would undo every rollback of the template, so
// after the second failure of a version the template stays, and only the pods return.
func (p *planner) finishRollback() {
	r := &p.next.record
	u := r.Update
	r.Current = u.From
	r.Update = nil
	r.Delay = nil
	what := "revision " + u.From
	if len(u.Snapshots()) > 0 {
		what += " and its data; the replaced data are in the trash"
	}
	if u.Cause == rollback.Replaced {
		p.next.note(corev1.EventTypeNormal, "DataReverted",
			"The template has changed before revision %s was Ready. Returned to %s", u.To, what)
		return
	}
	repeated := u.Cause == rollback.Overdue && r.Failure != nil && p.seen.same(p.next.record, r.Failure.Revision, u.To)
	r.Failure = &rollback.Failure{Revision: u.To, Cause: u.Cause, Final: repeated || u.Cause == rollback.Requested}
	p.next.rolledBack = u.To + " " + u.From
	switch {
	case repeated:
		p.noteRejected()
		what += ". The template stays, since it has failed twice"
	case p.seen.isWanted(p.next.record, u.Undone) && p.seen.template(u.From) != nil:
		p.next.restore = u.From
	}
	if u.Cause == rollback.Requested {
		p.next.note(corev1.EventTypeNormal, p.seen.Kind+"Rollback", "Rolled back on request to %s", what)
	} else {
		p.next.note(corev1.EventTypeWarning, p.seen.Kind+"Rollback",
			"Revision %s has exceeded the progress deadline. Rolled back to %s", u.To, what)
	}
}
