package deployment

import (
	"fmt"
	"maps"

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
		if restored != "" && p.owned.new != nil && p.owned.new.Name == failed {
			p.d.Annotations[reappliedKey] = failed
			p.do.annotations = maps.Clone(p.d.Annotations)
		}
	case p.owned.new == nil || p.owned.new.Name != reapplied: // the manifest has changed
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
	if !p.owned.abandonNew(name) {
		return
	}
	if revision(p.owned.new) != revision(p.d) {
		message := fmt.Sprintf("Returned to the pods of ReplicaSet %q, but kept the template: "+
			"ReplicaSet %q has exceeded the progress deadline again", name, p.owned.abandoned.Name)
		p.do.rollback = &undo{reason: "DeploymentRollback", message: message}
	}
}
