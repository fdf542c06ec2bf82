package autorollback

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// revertRetry is the pause after a revert that has failed.
const revertRetry = time.Minute

// noteObstacle records an obstacle that exists now. Admission records the obstacles that come and go.
func (p *planner) noteObstacle() {
	if !p.next.record.Watching() {
		return
	}
	u := p.next.record.Update
	if p.seen.rewound > u.Began { // the lost writes may have recorded an obstacle, or the end of the update
		u.Obstacle = "a restore, recovery or takeover may have lost the record that the new revision was Ready"
	}
	for _, pod := range p.seen.pods {
		u.Obstacle = cmp.Or(u.Obstacle, p.seen.Obstacle(u, pod, p.seen.services, p.seen.state.Lookup))
	}
}

// abort stops the new pods, unless the data could not return afterwards.
func (p *planner) abort(cause rollback.Cause) {
	u := p.next.record.Update
	if err := p.seen.CheckRevert(u, cause, p.seen.state); err != nil {
		p.next.refuse(err)
		return
	}
	u.Phase = rollback.Aborting
	u.Since = p.seen.timestamp()
	u.Cause = cause
	u.Undone = cmp.Or(p.seen.wanted, u.To)
}

// stepAborting decides for the revert once the new pods are gone. Until then a node may still report that a pod was Ready.
func (p *planner) stepAborting() {
	u := p.next.record.Update
	if u.Obstacle != "" && u.Cause != rollback.Requested {
		p.next.refuse(errors.New(u.Obstacle))
		return
	}
	if slices.ContainsFunc(u.Started, p.seen.hasPods) {
		return
	}
	if err := errors.Join(p.seen.CheckUnused(u, p.seen.state), p.seen.CheckRevert(u, u.Cause, p.seen.state)); err != nil {
		p.next.refuse(err)
		return
	}
	p.point.beginRestore(u)
	u.Phase = rollback.Reverting
	u.Since = p.seen.timestamp()
}

// stepReverting reverts every claim. There is no way back, because some claims may have returned already.
func (p *planner) stepReverting() {
	u := p.next.record.Update
	progress := p.point.stepRestore(u)
	if len(progress.revert) > 0 && p.seen.rewound > u.Began { // it may have ended long ago, and would now replace newer data
		progress.revert = nil
		progress.problem = cmp.Or(progress.problem, fmt.Errorf(
			"the cluster's state was restored or taken over during the rollback, so the claims may have newer data. "+
				"To replace them, annotate the workload with %s=%s", rollback.RequestAnnotation, rollback.Request(rollback.Revert, u.ID)))
	}
	if progress.failed {
		u.Since = p.seen.timestamp()
	}
	if u.Problem == "" || p.seen.elapsed(u.Since) >= revertRetry { // after a failure, the next attempt waits
		p.next.revert = progress.revert
	}
	if problem := progress.problem; problem != nil && u.Problem != messages.Shorten(problem.Error(), maxProblem) {
		u.Problem = messages.Shorten(problem.Error(), maxProblem)
		p.next.note(corev1.EventTypeWarning, "RevertFailed", "The pods stay stopped: %s", u.Problem)
	}
	if progress.done && p.seen.GetDeletionTimestamp() == nil {
		p.next.discard(u.Volumes)
		p.finishRollback()
		if p.next.restore == "" && p.seen.WithData() {
			p.stepIdle() // if the template has changed, the old pods need not start in between
		}
	}
}

// answer carries out a person's request.
func (p *planner) answer() {
	value, ok := p.seen.GetAnnotations()[rollback.RequestAnnotation]
	if !ok {
		return
	}
	p.next.answered = true
	p.next.record.Refusal = ""
	verb, subject, _ := rollback.ParseRequest(value)
	// A request names a revision or an update, so that a person's consent cannot apply to a later template.
	namesUpdate := p.next.record.Update != nil && p.next.record.Update.ID == subject
	upToDate := namesUpdate || p.seen.isWanted(p.next.record, subject)
	var err error
	switch {
	case !p.next.record.Data:
		err = errors.New("the workload does not roll back with data")
	case verb == rollback.Revert:
		err = p.answerRevert(subject)
	case p.seen.wanted == "" || !upToDate:
		err = fmt.Errorf("the template is not that of revision %s", subject)
	case verb == rollback.Proceed:
		err = p.answerProceed()
	case verb == rollback.Retry:
		p.next.record.Delay = nil
	}
	if err != nil {
		p.next.record.Refusal = messages.Shorten(err.Error(), maxProblem)
		p.next.note(corev1.EventTypeWarning, "RollbackRefused", "The request %s is refused: %s",
			messages.Shorten(value, maxProblem), p.next.record.Refusal)
	}
}

func (p *planner) answerRevert(id string) error {
	r := &p.next.record
	u := r.Undoable()
	if u == nil || u.ID != id {
		return rollback.ErrNothingToUndo
	}
	if err := p.seen.CheckUndo(*r, p.seen.state); err != nil {
		return err
	}
	if p.seen.rewound > u.Began { // the request confirms a rollback that was found in a restored state
		u.Began = p.seen.rewound
		u.Cause = rollback.Requested
		u.Problem = ""
	}
	if u.Undoing() {
		return nil
	}
	if u == r.Last {
		p.reopen()
	}
	if u.Phase != rollback.Running {
		p.next.cancelStop()
	}
	p.abort(rollback.Requested)
	return nil
}

// reopen makes the last update the unfinished update.
func (p *planner) reopen() {
	r := &p.next.record
	u := r.Last
	first, _, end := p.seen.Ordinals()
	for ordinal := first; ordinal < end; ordinal++ {
		if !slices.Contains(u.Started, ordinal) {
			u.Started = append(u.Started, ordinal)
		}
	}
	u.To = r.Current
	u.Obstacle = cmp.Or(u.Obstacle, "the update was complete")
	r.Current = u.From
	r.Update = u
	r.Last = nil
}

// answerProceed runs the template on the present data. The snapshots of an unfinished update remain for a later undo.
func (p *planner) answerProceed() error {
	r := &p.next.record
	if u := r.Update; u != nil && u.Phase == rollback.Reverting && u.Problem == "" {
		return errors.New("the claims are being reverted: wait for the end")
	}
	if u := r.Update; u != nil && u.Preparing() {
		p.next.cancelStop()
	}
	if u := r.Update; u != nil {
		p.next.keepAsLast(p.seen.timestamp())
		u.Phase = rollback.Running
		u.Cause = ""
		u.Problem = ""
		for i := range u.Volumes {
			u.Volumes[i].Reverted = false
		}
	}
	*r = rollback.Record{Data: true, Current: p.seen.wanted, Last: r.Last, Obsolete: r.Obsolete}
	p.next.rolledBack = ""
	p.next.note(corev1.EventTypeNormal, "UpdateForced", "Revision %s starts on the present data, on request", p.seen.wanted)
	return nil
}
