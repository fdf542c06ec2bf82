package deployment

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// reappliedKey names the ReplicaSet whose template was applied again after an automatic rollback. If it fails again, the
// Deployment keeps the template, and runs the pods of the restored ReplicaSet.
const reappliedKey = "wherry.dev/reapplied"

// followReapplied tracks a template that returns after a rollback. A GitOps tool would undo every further rollback, so
// the second one changes only the pods.
func (p *planner) followReapplied() {
	failed, restored := podspec.LastRollback(p.d)
	reapplied := p.d.Annotations[reappliedKey]
	switch {
	case reapplied == "":
		if restored != "" && p.new != nil && p.new.Name == failed {
			p.d.Annotations[reappliedKey] = failed
			p.do.annotations = maps.Clone(p.d.Annotations)
		}
	case p.new == nil || p.new.Name != reapplied: // the manifest has changed
		p.dropAnnotations(reappliedKey, podspec.RolledBack)
	case failed == reapplied:
		if p.newTimedOut() {
			p.fallBackTo(restored)
		}
	case p.newTimedOut():
		// The user asks for another attempt. reappliedKey blocks a rollback until the new deadline is stored.
		p.noteFound()
	default:
		p.dropAnnotations(reappliedKey)
	}
}

func (p *planner) dropAnnotations(keys ...string) {
	for _, key := range keys {
		delete(p.d.Annotations, key)
	}
	p.do.annotations = maps.Clone(p.d.Annotations)
}

// fallBackTo makes an old ReplicaSet the target of the rollout, if it still exists.
func (p *planner) fallBackTo(name string) {
	i := slices.IndexFunc(p.old, func(rs *appsv1.ReplicaSet) bool { return rs.Name == name })
	if i < 0 {
		return
	}
	p.abandoned = p.new
	p.new = p.old[i]
	p.old = slices.DeleteFunc(slices.Clone(p.all), func(rs *appsv1.ReplicaSet) bool { return rs == p.new })
	if revision(p.new) != revision(p.d) {
		message := fmt.Sprintf("Returned to the pods of ReplicaSet %q, but kept the template: "+
			"ReplicaSet %q has exceeded the progress deadline again", name, p.abandoned.Name)
		p.do.rollback = &undo{reason: "DeploymentRollback", message: message}
	}
}
