package deployment

import (
	"cmp"
	"fmt"
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// completeKey marks the ReplicaSets whose rollout was completed, in Deployments that roll back
// automatically.
const completeKey = "wherry.dev/complete"

// undo replaces a template whose rollout has exceeded the progress deadline.
type undo struct {
	template        *corev1.PodTemplateSpec // nil: the template stays
	reason, message string                  // of the Event
}

func timedOut(what string) string { return what + " has timed out progressing." }

func succeeded(what string) string { return what + " has successfully progressed." }

// markComplete marks the ReplicaSet whose rollout is complete according to the status. Unless the last
// rollback has restored that ReplicaSet, the record of the rollback is removed.
func (p *planner) markComplete() {
	c := progressing(&p.deployment.Status)
	if c == nil || c.Reason != reasonDone {
		return
	}
	for _, rs := range p.owned.all {
		if n := revision(rs); n > 0 && n == revision(p.deployment) && rs.Status.AvailableReplicas > 0 {
			rs.Annotations = maps.Clone(rs.Annotations)
			rs.Annotations[completeKey] = "true"
			if failed, restored := podspec.LastRollback(p.d); failed != "" && restored != rs.Name {
				delete(p.d.Annotations, podspec.RolledBack)
				p.do.annotations = maps.Clone(p.d.Annotations)
			}
		}
	}
}

// rollBack plans the return to the last complete revision if the status shows that the rollout of the
// current template has exceeded the progress deadline.
func (p *planner) rollBack() {
	if p.owned.new == nil || p.owned.made || !p.newTimedOut() {
		return
	}
	if p.isLastResort() || p.d.Annotations[reappliedKey] != "" { // a further rollback would go in circles
		return
	}
	failed := fmt.Sprintf("ReplicaSet %q", p.owned.new.Name)
	if p.do.annotations == nil {
		p.do.annotations = maps.Clone(p.d.Annotations)
	}
	why := fmt.Sprintf("%s has exceeded the progress deadline with %d of %d pods available",
		failed, p.owned.new.Status.AvailableReplicas, number(p.d.Spec.Replicas))
	to := p.owned.lastComplete()
	if to == nil {
		p.do.annotations[podspec.RolledBack] = p.owned.new.Name
		p.do.rollback = &undo{reason: "DeploymentRollbackRevisionNotFound", message: why + ", and no revision was ever complete"}
		return
	}
	p.do.annotations[podspec.RolledBack] = p.owned.new.Name + " " + to.Name
	template := to.Spec.Template.DeepCopy()
	delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	rollback.RestoreAnnotations(p.do.annotations, to, template)
	p.do.rollback = &undo{
		template: template, reason: "DeploymentRollback",
		message: fmt.Sprintf("Rolled back to revision %d (ReplicaSet %q): %s", revision(to), to.Name, why),
	}
}

// newTimedOut reports whether the stored status shows that the new ReplicaSet has exceeded the progress deadline. The
// condition may still show the rollout of an earlier template.
func (p *planner) newTimedOut() bool {
	c := progressing(&p.deployment.Status)
	return c != nil && c.Reason == reasonTooLate && c.Message == timedOut(fmt.Sprintf("ReplicaSet %q", p.owned.new.Name))
}

// isLastResort reports whether the last rollback has ended at the current template: it has either restored
// that template, or found no other.
func (p *planner) isLastResort() bool {
	failed, restored := podspec.LastRollback(p.d)
	return p.owned.new.Name == cmp.Or(restored, failed)
}

// restartProgress starts the progress deadline if the template is that of an earlier ReplicaSet, while the
// status still shows the completion of another. With the strategy Recreate no number in the status
// would reveal the rollout, so it would never time out.
func (p *planner) restartProgress() {
	c := progressing(&p.d.Status)
	if p.owned.new == nil || c == nil || c.Reason != reasonDone {
		return
	}
	if c.Message != succeeded(fmt.Sprintf("ReplicaSet %q", p.owned.new.Name)) {
		p.noteFound()
	}
}

// auto reports whether the deployment rolls back automatically.
func auto(d *appsv1.Deployment) bool { return podspec.Enabled(d, podspec.AutoRollback) }
