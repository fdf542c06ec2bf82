package node

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// resize is a change of a pod's resources that the node has not granted yet.
type resize struct {
	since time.Time
	// told is the reason that the worker has got with the newest version of the pod, if any.
	told podworker.Pending
}

// update passes a new version of the pod to its worker. If the pod has other resources, that is left to
// resizeLocked.
func (w *worker) update() {
	if podspec.SameResources(&w.pod.Spec, &w.allocated.Spec) {
		w.grant()
		return
	}
	since := time.Now()
	if w.resize != nil {
		since = w.resize.since
	} else if c := podstate.Condition(w.pod, corev1.PodResizePending); c != nil { // from an earlier noded
		since = c.LastTransitionTime.Time
	}
	w.resize = &resize{since: since}
}

func (w *worker) grant() {
	w.allocated = w.pod
	w.resize = nil
	w.Want(w.pod)
}

// resizeLocked grants the resizes for which the node has room, and tells the other workers why they wait.
// It must be called when pods have changed or ended.
func (s *podSet) resizeLocked() {
	var waiting []*worker
	for uid, w := range s.workers {
		if w.resize != nil && s.pods[uid] != nil {
			waiting = append(waiting, w)
		}
	}
	slices.SortFunc(waiting, resizeOrder)
	// A resize that is granted may free one resource, so the search starts over.
	for {
		i := slices.IndexFunc(waiting, func(w *worker) bool { return s.obstacleLocked(w).Reason == "" })
		if i < 0 {
			break
		}
		waiting[i].grant()
		waiting = slices.Delete(waiting, i, i+1)
	}
	for _, w := range waiting {
		if why := s.obstacleLocked(w); why != w.resize.told {
			w.resize.told = why
			w.allocated = podspec.WithResources(w.pod, &w.allocated.Spec)
			w.WantPending(w.allocated, why)
		}
	}
}

// resizeOrder puts higher priorities first, then Guaranteed pods, then longer waits.
func resizeOrder(a, b *worker) int {
	class := func(w *worker) int {
		if w.pod.Status.QOSClass == corev1.PodQOSGuaranteed {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(ptr.Deref(b.pod.Spec.Priority, 0), ptr.Deref(a.pod.Spec.Priority, 0)),
		cmp.Compare(class(a), class(b)), a.resize.since.Compare(b.resize.since), cmp.Compare(a.pod.UID,
			b.pod.UID))
}

// obstacleLocked returns why the node cannot grant a resize now, or the zero value.
func (s *podSet) obstacleLocked(w *worker) podworker.Pending {
	self := s.cache.self()
	if self == nil {
		return podworker.Pending{}
	}
	var others []*corev1.Pod
	for _, p := range s.pods {
		if p.UID != w.pod.UID && !podstate.Done(s.localLocked(p)) {
			others = append(others, s.allocatedLocked(p))
		}
	}
	return room(w.pod, w.allocated, others, self.Status.Allocatable)
}

// allocatedLocked returns a version of the pod with the resources that the node has granted.
func (s *podSet) allocatedLocked(pod *corev1.Pod) *corev1.Pod {
	if w := s.workers[string(pod.UID)]; w != nil && w.resize != nil {
		return w.allocated
	}
	return pod
}

// room returns why a pod that has the resources of old cannot get its new requests: Infeasible if they
// exceed what the node has, Deferred if other pods use them.
func room(
	pod, old *corev1.Pod, others []*corev1.Pod, allocatable corev1.ResourceList,
) (why podworker.Pending) {
	want := podspec.Requests(&pod.Spec)
	had := podspec.Requests(&old.Spec)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		has, known := allocatable[name]
		need := amount(name, want[name])
		all := amount(name, has)
		if !known || need <= amount(name, had[name]) {
			continue
		}
		if need > all {
			return podworker.Pending{
				Reason: corev1.PodReasonInfeasible,
				Message: fmt.Sprintf("Node didn't have enough capacity: %s, requested: %d, capacity: %d",
					name, need, all),
			}
		}
		if used := requested(name, others); used+need > all && why.Reason == "" {
			why = podworker.Pending{
				Reason:  corev1.PodReasonDeferred,
				Message: shortage(name, need, used, all),
			}
		}
	}
	return why
}

// requested returns the sum of the pods' requests of a resource, in the unit of amount.
func requested(name corev1.ResourceName, pods []*corev1.Pod) (sum int64) {
	for _, p := range pods {
		sum += amount(name, podspec.Requests(&p.Spec)[name])
	}
	return sum
}

func shortage(name corev1.ResourceName, need, used, all int64) string {
	return fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d",
		name, need, used, all)
}

// amount returns a quantity in the unit that messages use: millicores for CPU, otherwise bytes.
func amount(name corev1.ResourceName, q resource.Quantity) int64 {
	if name == corev1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}
