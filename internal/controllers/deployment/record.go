package deployment

import (
	"fmt"
	"slices"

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
	if err := p.runOnly(record.Runs(0)); err != nil {
		return err
	}
	if p.d.Spec.Paused || p.complete(&p.d.Status) {
		p.cleanUp()
	}
	p.status(!p.d.Spec.Paused)
	if p.new == nil || !tracksProgress(p.d) {
		return nil
	}
	overdue := record.Update != nil && record.Update.Overdue && record.Update.To == p.new.Name
	if overdue || record.Rejected() {
		// The record's deadline may end a moment before the deployment's own, and `kubectl rollout status` must fail.
		message := timedOut(fmt.Sprintf("ReplicaSet %q", p.new.Name))
		set(&p.do.status, p.condition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTooLate, message))
	}
	return nil
}

// runOnly scales a ReplicaSet to the deployment's size once the pods of all other ReplicaSets have ended.
func (p *planner) runOnly(name string) error {
	others := slices.DeleteFunc(slices.Clone(p.all), func(rs *appsv1.ReplicaSet) bool { return rs.Name == name })
	if running := active(others); len(running) > 0 {
		for _, rs := range running {
			p.resize(rs, 0)
		}
		return nil
	}
	i := slices.IndexFunc(p.all, func(rs *appsv1.ReplicaSet) bool { return rs.Name == name })
	if i < 0 || number(p.all[i].Spec.Replicas) == number(p.d.Spec.Replicas) {
		return nil
	}
	ended, err := p.ended(others)
	if ended {
		p.resize(p.all[i], number(p.d.Spec.Replicas))
	}
	return err
}
