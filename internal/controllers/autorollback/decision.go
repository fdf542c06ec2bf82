package autorollback

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// maxProblem limits the texts in a record, which may quote a node or a webhook, in characters.
const maxProblem = 500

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

// wake asks for the next decision within a time, if that time is positive.
func (d *decision) wake(within time.Duration) {
	d.requeueAfter = reconcile.Sooner(d.requeueAfter, within)
}

func (d *decision) note(kind, reason, format string, args ...any) {
	d.events = append(d.events, event{kind, reason, fmt.Sprintf(format, args...)})
}

func (d *decision) resetDeadline() {
	d.record.Update.Since = time.Time{}
	d.record.Update.Overdue = false
}

// complete makes the new revision the last good revision.
func (d *decision) complete() {
	r := &d.record
	r.Current = r.Update.To
	r.Update = nil
	d.forgetFailure()
}

// forgetFailure ends the report of the last rollback.
func (d *decision) forgetFailure() {
	d.record.Failure = nil
	d.rolledBack = ""
}

// retarget makes another revision the goal of the update, which keeps its snapshots.
func (d *decision) retarget(revision string) {
	d.record.Update.To = revision
	d.record.Delay = nil
	if d.record.Update.Phase == rollback.Running {
		d.resetDeadline()
	}
}

// refuse leaves the update running, for a person to decide.
func (d *decision) refuse(why error) {
	u := d.record.Update
	u.Obstacle = messages.Shorten(why.Error(), maxProblem)
	u.Phase = rollback.Running
	u.Cause = ""
	u.Undone = ""
	d.note(corev1.EventTypeWarning, "RollbackRefused", "Revision %s is not rolled back: %s", u.To, u.Obstacle)
}

// cancelStop leaves Stopping or Snapshotting without updating the ordinal.
func (d *decision) cancelStop() {
	u := d.record.Update
	if i := slices.IndexFunc(u.Volumes, func(v rollback.Volume) bool { return v.Ordinal == u.Ordinal }); i >= 0 {
		d.discard(u.Volumes[i:])
		u.Volumes = u.Volumes[:i]
	}
	u.Phase = rollback.Running
	d.resetDeadline()
	if len(u.Started) == 0 {
		d.record.Update = nil
	}
}

// keepAsLast keeps the snapshots of the update in place of those of the update before.
func (d *decision) keepAsLast(now time.Time) {
	r := &d.record
	if r.Last != nil {
		d.discard(r.Last.Volumes)
	}
	r.Last = r.Update
	r.Last.Since = now
	r.Last.Overdue = false
}

// discard has the snapshots of some volumes deleted.
func (d *decision) discard(volumes []rollback.Volume) {
	for _, v := range volumes {
		if v.Snapshot != "" {
			d.record.Obsolete = append(d.record.Obsolete, v.Snapshot)
		}
	}
}
