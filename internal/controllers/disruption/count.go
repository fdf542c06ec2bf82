package disruption

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api/budget"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// evictedWithin is the time after a granted eviction within which the pod's deletion must begin.
const evictedWithin = 2 * time.Minute

// scale is the desired number of pods of an object that controls pods.
type scale struct {
	uid      types.UID
	replicas int32
}

// result is the result of count.
type result struct {
	status policyv1.PodDisruptionBudgetStatus
	// unmanaged is set if the number of expected pods does not include pods without a controller.
	unmanaged bool
	// overdue are the pods that were not deleted after their eviction had been granted.
	overdue []*corev1.Pod
	// requeueAfter is the time until the next pod is overdue; 0 means never.
	requeueAfter time.Duration
}

// count returns the new status of a budget that selects the pods. scaleOf returns the scale of a pod's
// controller, or nil if the pod has no controller.
func count(b *policyv1.PodDisruptionBudget, pods []*corev1.Pod, scaleOf func(*corev1.Pod) (*scale, error), now time.Time) (result, error) {
	out := result{status: *b.Status.DeepCopy()}
	s := &out.status
	var err error
	if s.ExpectedPods, s.DesiredHealthy, out.unmanaged, err = expected(&b.Spec, pods, scaleOf); err != nil {
		return result{}, err
	}
	s.ObservedGeneration = b.Generation
	s.CurrentHealthy = 0
	s.DisruptedPods = map[string]metav1.Time{}
	for _, p := range pods {
		if p.DeletionTimestamp != nil {
			continue
		}
		if granted, ok := b.Status.DisruptedPods[p.Name]; ok {
			if left := granted.Add(evictedWithin).Sub(now); left > 0 && !wallclock.Ahead(granted.Time, now) {
				s.DisruptedPods[p.Name] = granted
				out.requeueAfter = min(left, cmp.Or(out.requeueAfter, left))
				continue
			}
			out.overdue = append(out.overdue, p)
		}
		if podstate.Ready(p) {
			s.CurrentHealthy++
		}
	}
	allowed := max(0, s.CurrentHealthy-s.DesiredHealthy)
	if s.ExpectedPods == 0 {
		allowed = 0 // the first pods may appear before the status follows
	}
	budget.Allow(s, allowed, metav1.Time{Time: now.Truncate(time.Second)})
	return out, nil
}

// expected returns how many pods there should be, and how many of them must be healthy. Percentages are
// rounded up.
func expected(
	s *policyv1.PodDisruptionBudgetSpec, pods []*corev1.Pod, scaleOf func(*corev1.Pod) (*scale, error),
) (all, healthy int32, unmanaged bool, err error) {
	bound := cmp.Or(s.MaxUnavailable, s.MinAvailable)
	switch {
	case bound == nil:
		return 0, 0, false, nil
	case s.MaxUnavailable == nil && bound.Type == intstr.Int:
		return int32(len(pods)), bound.IntVal, false, nil
	}
	counted := map[types.UID]bool{}
	for _, p := range pods {
		if metav1.GetControllerOfNoCopy(p) == nil {
			unmanaged = true
			continue
		}
		of, err := scaleOf(p)
		if err != nil {
			return 0, 0, false, err
		} else if of == nil {
			return 0, 0, false, fmt.Errorf("found no controllers for pod %q", p.Name)
		}
		if !counted[of.uid] {
			counted[of.uid] = true
			all += of.replicas
		}
	}
	n, err := intstr.GetScaledValueFromIntOrPercent(bound, int(all), true)
	if s.MaxUnavailable != nil {
		n = max(0, int(all)-n)
	}
	return all, int32(n), unmanaged, err
}
