package statefulset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// state is the input of a plan. It is shared and must not be modified.
type state struct {
	set *appsv1.StatefulSet
	// update is the revision of the current template. current is the revision of the last complete
	// update, which pods below the partition keep.
	current, update revision
	collisions      int32
	pods            []*corev1.Pod
	// record is the state of the automatic rollback, and recorded has the templates of its revisions.
	record   rollback.Record
	recorded map[string]*corev1.PodTemplateSpec
	// claim returns a claim, or nil if it does not exist.
	claim func(name string) *corev1.PersistentVolumeClaim
	now   time.Time
	// wait has the back-off that is left before a failed pod is replaced, by the pod's name.
	wait map[string]time.Duration
}

// actions holds the changes of one reconciliation step.
type actions struct {
	// claims holds the claims whose owners change.
	claims []*corev1.PersistentVolumeClaim
	// waiting are pods that cannot start before their missing claims are created.
	waiting []*corev1.Pod
	// correct are pods with corrected labels and volumes.
	correct []*corev1.Pod
	remove  []*corev1.Pod
	create  []missingPod
	// requeueAfter is the time until a failed pod is deleted; 0 means never.
	requeueAfter time.Duration
}

// missingPod describes a pod to create. A plan holds no copies of the template, which may be large.
type missingPod struct {
	revision revision
	ordinal  int
}

// shortestLife is the minimum time between the creation and the replacement of a pod. It slows down the
// replacement of a pod that fails at once, for example because its node rejects it.
const shortestLife = 5 * time.Second

type planner struct {
	state
	// ordered is true with the policy OrderedReady: a pod is created or deleted only while all other
	// pods are available.
	ordered bool
	// members are the desired pods by ordinal; nil means that the pod is missing. If more pods are
	// missing than one step creates, the highest ordinals are left for later steps.
	members []*corev1.Pod
	// surplus are the pods outside the desired range, highest ordinal first.
	surplus []*corev1.Pod
	do      actions
}

// plan computes the next actions. It is a pure function of the state.
func plan(s state) actions {
	if s.set.DeletionTimestamp != nil {
		return actions{} // the garbage collector deletes or orphans the pods
	}
	p := &planner{state: s, ordered: s.set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement}
	p.members = make([]*corev1.Pod, min(int(*s.set.Spec.Replicas), len(s.pods)+workload.Burst))
	for _, pod := range s.pods {
		n := ordinal(s.set, pod)
		if n < 0 {
			continue
		}
		p.conform(pod)
		if !wanted(s.set, n) {
			p.surplus = append(p.surplus, pod)
		} else if i := n - start(s.set); i < len(p.members) {
			p.members[i] = pod
		}
	}
	slices.SortFunc(p.surplus, func(a, b *corev1.Pod) int { return ordinal(s.set, b) - ordinal(s.set, a) })
	if p.fill() && p.shrink() {
		p.roll()
	} else {
		p.unblock()
	}
	p.followRecord()
	return p.do
}

// claims returns the existing claims of a pod.
func (p *planner) claims(pod string) []*corev1.PersistentVolumeClaim {
	var out []*corev1.PersistentVolumeClaim
	for i := range p.set.Spec.VolumeClaimTemplates {
		if c := p.claim(claimName(&p.set.Spec.VolumeClaimTemplates[i], pod)); c != nil {
			out = append(out, c)
		}
	}
	return out
}

// conform corrects a pod's identity and the owners of its claims.
func (p *planner) conform(pod *corev1.Pod) {
	for _, c := range p.claims(pod.Name) {
		if refs := owners(p.set, pod, c.OwnerReferences); !equality.Semantic.DeepEqual(refs, c.OwnerReferences) {
			c = c.DeepCopy()
			c.OwnerReferences = refs
			p.do.claims = append(p.do.claims, c)
		}
	}
	if next := identified(p.set, pod); podstate.Active(pod) && !equality.Semantic.DeepEqual(next, pod) {
		p.do.correct = append(p.do.correct, next)
	}
}

// available reports whether a pod exists, stays, and has been ready for minReadySeconds.
func (s *state) available(pod *corev1.Pod) bool {
	if pod == nil || pod.DeletionTimestamp != nil || pod.Status.Phase != corev1.PodRunning {
		return false
	}
	left, ready := podstate.AvailableIn(pod, s.set.Spec.MinReadySeconds, s.now)
	return ready && left == 0
}

// fill creates missing pods and deletes finished pods, which are replaced once they are gone. It
// reports whether other pods may be deleted.
func (p *planner) fill() bool {
	for i, pod := range p.members {
		switch {
		case pod == nil:
			p.add(i)
		case podstate.Done(pod) && pod.DeletionTimestamp == nil:
			p.replace(pod)
		case p.available(pod):
			continue
		case pod.Status.Phase == corev1.PodPending && len(p.claims(pod.Name)) < len(p.set.Spec.VolumeClaimTemplates):
			p.do.waiting = append(p.do.waiting, pod)
		}
		if p.ordered {
			return false
		}
	}
	return true
}

// replace deletes a finished pod when its back-off is over.
func (p *planner) replace(pod *corev1.Pod) {
	left := p.wait[pod.Name]
	if age := p.now.Sub(pod.CreationTimestamp.Time); age >= 0 {
		left = max(left, shortestLife-age)
	}
	if left <= 0 {
		p.do.remove = append(p.do.remove, pod)
	} else if p.do.requeueAfter == 0 || left < p.do.requeueAfter {
		p.do.requeueAfter = left
	}
}

// add creates the pod for an index of members, unless one of its claims is about to be deleted.
func (p *planner) add(index int) {
	r := p.update
	if p.set.Spec.UpdateStrategy.Type == appsv1.RollingUpdateStatefulSetStrategyType && index < p.partition() {
		r = p.current
	}
	if p.record.Pinned {
		r.name = p.record.Runs(start(p.set) + index)
		r.template = p.recorded[r.name]
	}
	if r.template == nil {
		return
	}
	n := start(p.set) + index
	pod := podName(p.set, n)
	if !slices.ContainsFunc(p.claims(pod), func(c *corev1.PersistentVolumeClaim) bool { return abandoned(c, p.set, pod) }) {
		p.do.create = append(p.do.create, missingPod{r, n})
	}
}

// shrink deletes surplus pods. It reports whether an update may begin.
func (p *planner) shrink() bool {
	if !p.ordered {
		for _, pod := range p.surplus {
			if pod.DeletionTimestamp == nil {
				p.do.remove = append(p.do.remove, pod)
			}
		}
		return true
	}
	if len(p.surplus) == 0 {
		return true
	}
	// An unavailable pod is not deleted while a lower surplus pod is unavailable too. So scaling to
	// 0 stops while several pods are down, but not for a single pod. Finished pods cannot recover,
	// so they never block.
	down := func(pod *corev1.Pod) bool { return !p.available(pod) && !podstate.Done(pod) }
	last := p.surplus[0]
	if last.DeletionTimestamp == nil && !(down(last) && slices.ContainsFunc(p.surplus[1:], down)) {
		p.do.remove = append(p.do.remove, last)
	}
	return false
}

// roll deletes pods of other revisions, highest ordinal first, so that they are replaced. Pods that
// are unavailable anyway are deleted at once; with the policy OrderedReady, all pods are available
// at this point.
func (p *planner) roll() {
	if p.set.Spec.UpdateStrategy.Type != appsv1.RollingUpdateStatefulSetStrategyType {
		return
	}
	budget := p.maxUnavailable() - (int(*p.set.Spec.Replicas) - len(p.members))
	for _, pod := range p.members {
		if !p.available(pod) {
			budget--
		}
	}
	for i := len(p.members) - 1; i >= p.partition(); i-- {
		pod := p.members[i]
		if !p.outdated(pod) {
			continue
		}
		if p.available(pod) {
			if budget <= 0 {
				continue
			}
			budget--
		}
		p.do.remove = append(p.do.remove, pod)
	}
}

// unblock deletes outdated pods that have never been ready, such as pods with a mistyped image. With the policy
// OrderedReady, they would hold up the update that corrects them for ever.
func (p *planner) unblock() {
	if p.set.Spec.UpdateStrategy.Type != appsv1.RollingUpdateStatefulSetStrategyType {
		return
	}
	for i := len(p.members) - 1; i >= p.partition(); i-- {
		if pod := p.members[i]; p.outdated(pod) && podstate.NeverReady(pod) {
			p.do.remove = append(p.do.remove, pod)
		}
	}
}

// outdated reports whether a pod exists, is active, and is not at the revision that it should run.
func (p *planner) outdated(pod *corev1.Pod) bool {
	if pod == nil || !podstate.Active(pod) {
		return false
	}
	if p.record.Pinned {
		return pod.Labels[appsv1.ControllerRevisionHashLabelKey] != p.record.Runs(ordinal(p.set, pod))
	}
	return pod.Labels[appsv1.ControllerRevisionHashLabelKey] != p.update.name
}

// followRecord deletes the pods that an automatic rollback stops, and the unavailable pods of a revision that it has left. It
// ignores the order of the ordinals, because these pods would hold up the rollback.
func (p *planner) followRecord() {
	for _, pod := range p.pods {
		if !p.outdated(pod) || ordinal(p.set, pod) < 0 || slices.Contains(p.do.remove, pod) {
			continue
		}
		failed := p.record.Failure != nil && p.record.Failure.Revision == pod.Labels[appsv1.ControllerRevisionHashLabelKey]
		stopped := p.record.Pinned && p.record.Runs(ordinal(p.set, pod)) == ""
		revisionLeft := p.record.Pinned || failed // the pod is outdated, so a pinned record names another revision
		holdsUpRollback := revisionLeft && !p.available(pod)
		if stopped || holdsUpRollback {
			p.do.remove = append(p.do.remove, pod)
		}
	}
}

// partition returns the index of the first pod that is updated.
func (p *planner) partition() int {
	if r := p.set.Spec.UpdateStrategy.RollingUpdate; r != nil && r.Partition != nil {
		return int(*r.Partition)
	}
	return 0
}

// maxUnavailable returns how many pods may be unavailable because of an update. A percentage is
// rounded down, but not to 0.
func (p *planner) maxUnavailable() int {
	r := p.set.Spec.UpdateStrategy.RollingUpdate
	if r == nil || r.MaxUnavailable == nil {
		return 1
	}
	n, err := intstr.GetScaledValueFromIntOrPercent(r.MaxUnavailable, int(*p.set.Spec.Replicas), false)
	if err != nil { // refused by validation
		return 1
	}
	return max(n, 1)
}
