package deployment

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// followRecord plans the next step of a deployment that rolls back with data. The template gets its ReplicaSet at once, but the
// record says which ReplicaSet has pods.
func (p *planner) followRecord(record rollback.Record) error {
	p.restartProgress()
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
	if overdue || record.Rejected() {
		// The record's deadline may end a moment before the deployment's own, and `kubectl rollout status` must fail.
		message := timedOut(fmt.Sprintf("ReplicaSet %q", p.owned.new.Name))
		set(&p.do.status, newCondition(p.now, appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTooLate, message))
	}
	return nil
}
