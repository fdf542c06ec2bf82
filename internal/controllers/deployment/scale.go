package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
)

// scale applies a change of the deployment's size outside of a rollout.
func (p *planner) scale() {
	want := number(p.d.Spec.Replicas)
	if only := p.only(); only != nil {
		p.follow(only, want)
		return
	}
	if p.saturated() {
		for _, rs := range active(p.old) {
			p.resize(rs, 0)
		}
		return
	}
	if !rolling(p.d) {
		return
	}
	now := active(p.all)
	most := int32(0)
	if want > 0 {
		surge, _ := limits(p.d)
		most = want + surge
	}
	more := most - sizes(now)
	if more > 0 && !p.quiet() {
		return // the next status update triggers another round
	}
	shares := proportions(p.d, now, more)
	for _, rs := range now {
		p.resize(rs, shares[rs.Name])
	}
}

// follow scales the only active ReplicaSet to the deployment's size, or as close
// to it as the limit allows while other ReplicaSets still have pods.
func (p *planner) follow(only *appsv1.ReplicaSet, want int32) {
	size := number(only.Spec.Replicas)
	if want <= size {
		p.resize(only, want)
		return
	}
	if room := p.room(only); room > 0 {
		p.resize(only, size+room)
	}
}

// quiet reports whether every ReplicaSet has finished scaling down.
func (p *planner) quiet() bool {
	return !slices.ContainsFunc(p.all, func(rs *appsv1.ReplicaSet) bool {
		return !settled(rs) || population(rs) > number(rs.Spec.Replicas)
	})
}

// only returns the ReplicaSet that gets the deployment's full size, or nil if
// several are active. It prefers the active ReplicaSet, then the ReplicaSet of
// the current template, then the newest.
func (p *planner) only() *appsv1.ReplicaSet {
	switch now := active(p.all); {
	case len(now) == 1:
		return now[0]
	case len(now) > 1:
		return nil
	case p.new != nil:
		return p.new
	case len(p.old) > 0:
		return p.old[len(p.old)-1]
	}
	return nil
}

// saturated reports whether the new ReplicaSet has all desired replicas.
func (p *planner) saturated() bool {
	if p.new == nil {
		return false
	}
	want := number(p.d.Spec.Replicas)
	desired, ok := annotated(p.new, desiredKey)
	return ok && desired == want && number(p.new.Spec.Replicas) == want && p.new.Status.AvailableReplicas == want
}
