package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// ownedSets holds private copies of a deployment's ReplicaSets, and changes their sizes within the deployment's limits.
type ownedSets struct {
	d *appsv1.Deployment // only read
	// pods returns the pods of a ReplicaSet.
	pods func(rs *appsv1.ReplicaSet) ([]*corev1.Pod, error)

	all  []*appsv1.ReplicaSet // oldest first
	old  []*appsv1.ReplicaSet
	new  *appsv1.ReplicaSet // nil if it does not exist yet
	made bool               // new must be created
	// abandoned is the ReplicaSet of the template if it has failed twice. new is then the ReplicaSet that runs instead.
	abandoned *appsv1.ReplicaSet
	// scaled lists the changes of size so far.
	scaled []scaling
}

func newOwnedSets(d *appsv1.Deployment, s state) *ownedSets {
	o := &ownedSets{d: d, pods: s.pods}
	for _, rs := range s.sets {
		o.all = append(o.all, rs.DeepCopy())
	}
	slices.SortFunc(o.all, byAge)
	for _, rs := range o.all {
		if o.new == nil && sameTemplate(&rs.Spec.Template, &d.Spec.Template) {
			o.new = rs
		} else {
			o.old = append(o.old, rs)
		}
	}
	return o
}

// add makes a ReplicaSet that must be created the new ReplicaSet.
func (o *ownedSets) add(rs *appsv1.ReplicaSet) {
	o.new = rs
	o.made = true
	o.all = append(o.all, rs)
}

// named returns the ReplicaSet with a name, or nil.
func (o *ownedSets) named(name string) *appsv1.ReplicaSet {
	if i := slices.IndexFunc(o.all, func(rs *appsv1.ReplicaSet) bool { return rs.Name == name }); i >= 0 {
		return o.all[i]
	}
	return nil
}

// abandonNew makes the old ReplicaSet with a name the new ReplicaSet, if that ReplicaSet still exists.
func (o *ownedSets) abandonNew(name string) {
	good := o.named(name)
	if good == nil {
		return
	}
	o.abandoned = o.new
	o.new = good
	o.old = slices.DeleteFunc(slices.Clone(o.all), func(rs *appsv1.ReplicaSet) bool { return rs == o.new })
}

// resized reports whether the deployment was scaled after its ReplicaSets were
// last scaled.
func (o *ownedSets) resized() bool {
	return slices.ContainsFunc(active(o.all), func(rs *appsv1.ReplicaSet) bool {
		n, ok := annotated(rs, desiredKey)
		return ok && n != number(o.d.Spec.Replicas)
	})
}

// newest returns the revision for the current template.
func (o *ownedSets) newest() int64 {
	n := int64(0)
	for _, rs := range o.old {
		n = max(n, revision(rs))
	}
	return n + 1
}

// resize changes the size of a ReplicaSet.
func (o *ownedSets) resize(rs *appsv1.ReplicaSet, to int32) {
	from := number(rs.Spec.Replicas)
	rs.Spec.Replicas = &to
	annotateSize(rs, o.d)
	if from != to {
		o.scaled = append(o.scaled, scaling{rs.Name, from, to})
	}
}

// room returns by how many pods one ReplicaSet may grow. Pods that a ReplicaSet
// has to delete count until they are gone, and no ReplicaSet grows while the
// size of another ReplicaSet has not been observed. So the surge limit holds at
// all times.
func (o *ownedSets) room(grows *appsv1.ReplicaSet) int32 {
	surge, _ := limits(o.d)
	total := int32(0)
	for _, rs := range o.all {
		if !settled(rs) {
			return 0
		}
		total += population(rs)
	}
	most := number(o.d.Spec.Replicas) + surge
	return max(0, min(most-total, number(o.d.Spec.Replicas)-number(grows.Spec.Replicas)))
}

// shrinkOld scales the old ReplicaSets down: first by the pods that are not
// available, and then by available pods as far as the availability allows.
func (o *ownedSets) shrinkOld() {
	old := active(o.old)
	if len(old) == 0 {
		return
	}
	_, unavailable := limits(o.d)
	least := number(o.d.Spec.Replicas) - unavailable
	missing := number(o.new.Spec.Replicas) - lasting(o.new)
	budget := sizes(o.all) - least - missing
	if budget <= 0 {
		return
	}
	for _, rs := range old {
		if n := min(budget, number(rs.Spec.Replicas)-lasting(rs)); n > 0 && settled(rs) {
			o.resize(rs, number(rs.Spec.Replicas)-n)
			budget -= n
		}
	}
	available := int32(0)
	for _, rs := range o.all {
		available += lasting(rs)
	}
	budget = min(budget, available-least)
	for _, rs := range old {
		if n := min(budget, number(rs.Spec.Replicas)); n > 0 {
			o.resize(rs, number(rs.Spec.Replicas)-n)
			budget -= n
		}
	}
}

// ended reports whether no pod of some empty ReplicaSets runs or will run.
func (o *ownedSets) ended(sets []*appsv1.ReplicaSet) (bool, error) {
	for _, rs := range sets {
		if !settled(rs) {
			return false, nil
		}
		pods, err := o.pods(rs)
		if err != nil {
			return false, err
		}
		for _, pod := range pods {
			if !podstate.Done(pod) {
				return false, nil
			}
		}
	}
	return true, nil
}

// runOnly scales a ReplicaSet to the deployment's size once the pods of all other ReplicaSets have ended.
func (o *ownedSets) runOnly(name string) error {
	others := slices.DeleteFunc(slices.Clone(o.all), func(rs *appsv1.ReplicaSet) bool { return rs.Name == name })
	if running := active(others); len(running) > 0 {
		for _, rs := range running {
			o.resize(rs, 0)
		}
		return nil
	}
	rs := o.named(name)
	if rs == nil || number(rs.Spec.Replicas) == number(o.d.Spec.Replicas) {
		return nil
	}
	ended, err := o.ended(others)
	if ended {
		o.resize(rs, number(o.d.Spec.Replicas))
	}
	return err
}

func active(sets []*appsv1.ReplicaSet) []*appsv1.ReplicaSet {
	var out []*appsv1.ReplicaSet
	for _, rs := range sets {
		if number(rs.Spec.Replicas) > 0 {
			out = append(out, rs)
		}
	}
	return out
}

// sizes returns the sum of the ReplicaSets' desired replicas.
func sizes(sets []*appsv1.ReplicaSet) int32 {
	n := int32(0)
	for _, rs := range sets {
		n += number(rs.Spec.Replicas)
	}
	return n
}

// settled reports whether the ReplicaSet controller has observed the current
// size of a ReplicaSet, so that the status reflects it.
func settled(rs *appsv1.ReplicaSet) bool { return rs.Status.ObservedGeneration >= rs.Generation }

// population returns how many pods a ReplicaSet has or is about to have.
func population(rs *appsv1.ReplicaSet) int32 {
	return max(number(rs.Spec.Replicas), rs.Status.Replicas)
}

// lasting returns how many available pods a ReplicaSet will certainly keep. The
// result is 0 until the ReplicaSet controller has observed the current size,
// because that controller may still be deleting pods that the new size would
// keep.
func lasting(rs *appsv1.ReplicaSet) int32 {
	if !settled(rs) {
		return 0
	}
	return min(number(rs.Spec.Replicas), rs.Status.AvailableReplicas)
}
