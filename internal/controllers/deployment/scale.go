package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
)

// scale applies a change of the deployment's size outside of a rollout.
func (o *ownedSets) scale() {
	want := number(o.d.Spec.Replicas)
	if only := o.only(); only != nil {
		o.follow(only, want)
		return
	}
	if o.saturated() {
		for _, rs := range active(o.old) {
			o.resize(rs, 0)
		}
		return
	}
	if !rolling(o.d) {
		return
	}
	now := active(o.all)
	most := int32(0)
	if want > 0 {
		surge, _ := limits(o.d)
		most = want + surge
	}
	more := most - sizes(now)
	if more > 0 && !o.quiet() {
		return // the next status update triggers another round
	}
	shares := proportions(o.d, now, more)
	for _, rs := range now {
		o.resize(rs, shares[rs.Name])
	}
}

// follow scales the only active ReplicaSet to the deployment's size, or as close
// to it as the limit allows while other ReplicaSets still have pods.
func (o *ownedSets) follow(only *appsv1.ReplicaSet, want int32) {
	size := number(only.Spec.Replicas)
	if want <= size {
		o.resize(only, want)
		return
	}
	if room := o.room(only); room > 0 {
		o.resize(only, size+room)
	}
}

// quiet reports whether every ReplicaSet has finished scaling down.
func (o *ownedSets) quiet() bool {
	return !slices.ContainsFunc(o.all, func(rs *appsv1.ReplicaSet) bool {
		return !settled(rs) || population(rs) > number(rs.Spec.Replicas)
	})
}

// only returns the ReplicaSet that gets the deployment's full size, or nil if
// several are active. It prefers the active ReplicaSet, then the ReplicaSet of
// the current template, then the newest.
func (o *ownedSets) only() *appsv1.ReplicaSet {
	switch now := active(o.all); {
	case len(now) == 1:
		return now[0]
	case len(now) > 1:
		return nil
	case o.new != nil:
		return o.new
	case len(o.old) > 0:
		return o.old[len(o.old)-1]
	}
	return nil
}

// saturated reports whether the new ReplicaSet has all desired replicas.
func (o *ownedSets) saturated() bool {
	if o.new == nil {
		return false
	}
	want := number(o.d.Spec.Replicas)
	desired, ok := annotated(o.new, desiredKey)
	return ok && desired == want && number(o.new.Spec.Replicas) == want && lasting(o.new) == want
}
