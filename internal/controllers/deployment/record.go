package deployment

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// This file obeys the record of a deployment that rolls back automatically. Package autorollback makes the decisions.

// followRecord plans the next step of a deployment that rolls back with data. The template gets its ReplicaSet at once, but the
// record says which ReplicaSet has pods.
func (p *planner) followRecord(record rollback.Record) error {
	p.restartProgress(record)
	if p.d.Spec.Paused {
		p.keepRevision()
	} else if err := p.ensureNew(); err != nil {
		return err
	}
	if err := p.owned.runOnly(record.Runs(0)); err != nil {
		return err
	}
	if p.d.Spec.Paused || complete(p.d, &p.d.Status) {
		p.cleanUp()
	}
	p.status(!p.d.Spec.Paused)
	if p.owned.new == nil || !tracksProgress(p.d) {
		return nil
	}
	overdue := record.Update != nil && record.Update.Overdue && record.Update.To == p.owned.new.Name
	if overdue || p.rejected(record) {
		// The record's deadline may end a moment before the deployment's own, and `kubectl rollout status` must fail.
		message := timedOut(fmt.Sprintf("ReplicaSet %q", p.owned.new.Name))
		set(&p.do.status, newCondition(p.now, appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTooLate, message))
	}
	return nil
}

// heedRecord prepares the ordinary rollout of a deployment that rolls back without data. A rejected template stays, but the
// rollout goes to the last good ReplicaSet.
func (p *planner) heedRecord(record rollback.Record) {
	if p.rejected(record) {
		p.owned.abandonNew(record.Current)
		return
	}
	p.restartProgress(record)
}

// rejected reports whether the template gets no further attempt. The record may not have followed a user's change yet, and a
// correction must not be reported as failed meanwhile.
func (p *planner) rejected(record rollback.Record) bool {
	failed, _ := podspec.LastRollback(p.d)
	if !record.Rejected() || failed == "" || p.owned.new == nil {
		return false
	}
	rs := p.owned.named(record.Failure.Revision)
	if rs != nil && record.Data { // a restart is no new version
		return rollback.SameVersion(rollback.ReplicaSetTemplate(rs), &p.d.Spec.Template)
	}
	return rs == p.owned.new
}

// restartProgress starts the progress deadline of a rollout to an existing ReplicaSet, while the status still shows the end of
// another rollout. With the strategy Recreate no number in the status would reveal the rollout, so it would never time out.
func (p *planner) restartProgress(record rollback.Record) {
	c := progressing(&p.d.Status)
	if p.owned.new == nil || c == nil || p.d.Spec.Paused {
		return
	}
	begins := revision(p.owned.new) < p.owned.newest()
	status := p.count()
	unfinished := record.Update != nil && record.Update.To == p.owned.new.Name && !complete(p.d, &status)
	switch c.Reason {
	case reasonTooLate:
		if begins {
			p.noteFound()
		}
	case reasonDone:
		if begins || unfinished {
			p.noteFound()
		}
	}
}
