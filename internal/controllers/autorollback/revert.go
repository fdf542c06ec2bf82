package autorollback

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// revertRetry is the pause after a revert that has failed.
const revertRetry = time.Minute

// noteObstacle records an obstacle that exists now. Admission records the obstacles that come and go.
func (m *machine) noteObstacle() {
	if !m.record.Watching() {
		return
	}
	u := m.record.Update
	if m.rewound > u.Began { // the lost writes may have recorded an obstacle, or the end of the update
		u.Obstacle = "a restore, recovery or takeover may have lost the record that the new revision was Ready"
	}
	for _, pod := range m.pods {
		u.Obstacle = cmp.Or(u.Obstacle, m.Obstacle(u, pod, m.services, m.state.Lookup))
	}
}

// abort stops the new pods, unless the data could not return afterwards.
func (m *machine) abort(cause rollback.Cause) {
	u := m.record.Update
	if err := m.checkRevert(u, cause); err != nil {
		m.refuse(err)
		return
	}
	u.Phase = rollback.Aborting
	u.Since = m.timestamp()
	u.Cause = cause
	u.Undone = cmp.Or(m.wanted, u.To)
}

// refuse leaves the update running, for a person to decide.
func (m *machine) refuse(why error) {
	u := m.record.Update
	u.Obstacle = shorten(why.Error())
	u.Phase = rollback.Running
	u.Cause = ""
	u.Undone = ""
	m.note(corev1.EventTypeWarning, "RollbackRefused", "Revision %s is not rolled back: %s", u.To, u.Obstacle)
}

// checkRevert returns why the claims of an update could not all return to their snapshots now.
func (m *machine) checkRevert(u *rollback.Update, cause rollback.Cause) error {
	if m.template(u.From) == nil {
		return fmt.Errorf("revision %s was deleted", u.From)
	}
	for _, v := range u.Snapshots() {
		pv, _, err := m.beginRevert(v)
		if err != nil {
			return err
		}
		if cause != rollback.Requested && claims.TransferOf(pv).ID != v.Transfer {
			return fmt.Errorf("claim %s was moved, or has got other data, since the snapshot", v.Claim)
		}
	}
	return nil
}

// beginRevert returns a volume as it is, and with the transfer that reverts it.
func (m *machine) beginRevert(v rollback.Volume) (now, next *corev1.PersistentVolume, err error) {
	now = m.VolumeOf(v.Claim, m.state.Lookup)
	if now == nil || now.Name != v.Name {
		return nil, nil, fmt.Errorf("claim %s has lost the volume of which the snapshot was taken", v.Claim)
	}
	data, err := snapshots.Find(m.state, m.GetNamespace(), v.Snapshot)
	if err != nil {
		return nil, nil, fmt.Errorf("claim %s: %w", v.Claim, err)
	}
	if data.Content != v.Content {
		return nil, nil, fmt.Errorf("snapshot %s was replaced by another", v.Snapshot)
	}
	if node := m.node(data.Node); node != nil && node.Annotations[claims.NoTrash] != "" {
		return nil, nil, fmt.Errorf("the node of claim %s would not keep the replaced data: %s", v.Claim, node.Annotations[claims.NoTrash])
	}
	next, err = snapshots.BeginRevert(now, data)
	return now, next, err
}

// stepAborting decides for the revert once the new pods are gone. Until then a node may still report that a pod was Ready.
func (m *machine) stepAborting() {
	u := m.record.Update
	if u.Obstacle != "" && u.Cause != rollback.Requested {
		m.refuse(errors.New(u.Obstacle))
		return
	}
	if slices.ContainsFunc(u.Started, m.hasPods) {
		return
	}
	if err := errors.Join(m.checkUnused(u), m.checkRevert(u, u.Cause)); err != nil {
		m.refuse(err)
		return
	}
	for i, v := range u.Volumes {
		if pv := m.VolumeOf(v.Claim, m.state.Lookup); pv != nil {
			u.Volumes[i].Transfer = claims.TransferOf(pv).ID
		}
	}
	u.Phase = rollback.Reverting
	u.Since = m.timestamp()
}

// checkUnused returns an error if a pod that the rollback would not stop uses the claims of an update.
func (m *machine) checkUnused(u *rollback.Update) error {
	for _, pod := range m.pods {
		if _, own := m.PlaceOf(pod, m.state.Lookup); !own && pod.Spec.NodeName != "" && u.ClaimOf(pod) != "" {
			return fmt.Errorf("pod %s uses claim %s: stop that pod first", pod.Name, u.ClaimOf(pod))
		}
	}
	return nil
}

// stepReverting reverts every claim. There is no way back, because some claims may have returned already.
func (m *machine) stepReverting() {
	u := m.record.Update
	done := true
	var problem error
	for i := range u.Volumes {
		v := &u.Volumes[i]
		if v.Snapshot == "" || v.Reverted {
			continue
		}
		problem = cmp.Or(problem, m.revertVolume(v))
		done = done && v.Reverted
	}
	if problem != nil && u.Problem != shorten(problem.Error()) {
		u.Problem = shorten(problem.Error())
		m.note(corev1.EventTypeWarning, "RevertFailed", "The pods stay stopped: %s", u.Problem)
	}
	if done && m.GetDeletionTimestamp() == nil {
		m.discard(u.Volumes)
		m.finishRollback()
		if m.restore == "" && m.WithData() {
			m.stepIdle() // if the template has changed, the old pods need not start in between
		}
	}
}

// revertVolume takes the next step of a volume's revert.
func (m *machine) revertVolume(v *rollback.Volume) error {
	u := m.record.Update
	var t claims.Transfer
	if pv := m.VolumeOf(v.Claim, m.state.Lookup); pv != nil && pv.Name == v.Name {
		t = claims.TransferOf(pv)
	}
	switch {
	case t.ID == "" || t.ID == v.Transfer:
		_, next, err := m.beginRevert(*v)
		if err == nil {
			err = m.checkSnapshotNode(*v, next)
		}
		if err != nil {
			return err
		}
		if u.Problem == "" || m.elapsed(u.Since) >= revertRetry { // after a failure, the next attempt waits
			m.revert = append(m.revert, next)
		}
		return nil
	case t.Kind != claims.Revert || t.Content != v.Content:
		return fmt.Errorf("claim %s was moved, or has got other data, during the rollback", v.Claim)
	case t.State == claims.Failed:
		v.Transfer = t.ID
		u.Since = m.timestamp()
		return fmt.Errorf("the revert of claim %s has failed: %s", v.Claim, t.Problem)
	}
	v.Reverted = t.State == claims.Done
	return nil
}

// checkSnapshotNode returns an error while the revert of a replicated volume has to wait for the node of its snapshot. The revert
// has not begun then, so a person can still let the new revision proceed.
func (m *machine) checkSnapshotNode(v rollback.Volume, reverting *corev1.PersistentVolume) error {
	node := claims.TransferOf(reverting).To
	if node == "" || m.nodeReady(node) {
		return nil
	}
	return fmt.Errorf("the snapshot of claim %s is on node %s, which is not ready: the rollback waits for that node", v.Claim, node)
}

// answer carries out a person's request.
func (m *machine) answer() {
	value, ok := m.GetAnnotations()[rollback.RequestAnnotation]
	if !ok {
		return
	}
	m.answered = true
	m.record.Refusal = ""
	verb, subject, _ := rollback.ParseRequest(value)
	// A request names a revision or an update, so that a person's consent cannot apply to a later template.
	namesUpdate := m.record.Update != nil && m.record.Update.ID == subject
	upToDate := namesUpdate || m.isWanted(subject)
	var err error
	switch {
	case !m.record.Data:
		err = errors.New("the workload does not roll back with data")
	case verb == rollback.Revert:
		err = m.answerRevert(subject)
	case m.wanted == "" || !upToDate:
		err = fmt.Errorf("the template is not that of revision %s", subject)
	case verb == rollback.Proceed:
		err = m.answerProceed()
	case verb == rollback.Retry:
		m.record.Delay = nil
	}
	if err != nil {
		m.record.Refusal = shorten(err.Error())
		m.note(corev1.EventTypeWarning, "RollbackRefused", "The request %s is refused: %s", shorten(value), m.record.Refusal)
	}
}

func (m *machine) answerRevert(id string) error {
	r := &m.record
	u := r.Undoable()
	switch {
	case u == nil || u.ID != id:
		return errors.New("the snapshots of that update are gone, or another update has begun")
	case u.Undoing():
		return nil
	}
	if err := errors.Join(m.checkUnused(u), m.checkRevert(u, rollback.Requested)); err != nil {
		return err
	}
	if u == r.Last {
		if err := m.reopen(); err != nil {
			return err
		}
	}
	if u.Phase != rollback.Running {
		m.cancelStop()
	}
	m.abort(rollback.Requested)
	return nil
}

// reopen makes the last update the unfinished update.
func (m *machine) reopen() error {
	r := &m.record
	u := r.Last
	if err := m.CheckReplicas(); err != nil {
		return err
	}
	first, _, end := m.Ordinals()
	for ordinal := first; ordinal < end; ordinal++ {
		if err := m.checkCovered(u, m.template(r.Current), []int{ordinal}); err != nil {
			if added := len(u.Started) > 0 && ordinal > slices.Max(u.Started); added && m.template(r.Current) != nil {
				return fmt.Errorf("%w: scale down with --replicas %d first. The claims of the other pods keep the new "+
					"revision's data, so restore or replace these claims before you scale up again", err, ordinal-first)
			}
			return err
		}
		if !slices.Contains(u.Started, ordinal) {
			u.Started = append(u.Started, ordinal)
		}
	}
	u.To = r.Current
	u.Obstacle = cmp.Or(u.Obstacle, "the update was complete")
	r.Current = u.From
	r.Update = u
	r.Last = nil
	return nil
}

// answerProceed runs the template on the present data. The snapshots of an unfinished update remain for a later undo.
func (m *machine) answerProceed() error {
	r := &m.record
	if u := r.Update; u != nil && u.Phase == rollback.Reverting && u.Problem == "" {
		return errors.New("the claims are being reverted: wait for the end")
	}
	if u := r.Update; u != nil && u.Preparing() {
		m.cancelStop()
	}
	if u := r.Update; u != nil {
		m.keepAsLast()
		u.Phase = rollback.Running
		u.Cause = ""
		u.Problem = ""
		for i := range u.Volumes {
			u.Volumes[i].Reverted = false
		}
	}
	*r = rollback.Record{Data: true, Current: m.wanted, Last: r.Last, Obsolete: r.Obsolete}
	m.rolledBack = ""
	m.note(corev1.EventTypeNormal, "UpdateForced", "Revision %s starts on the present data, on request", m.wanted)
	return nil
}
