package endpoints

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// triggerTime returns the time of the oldest change that the slices do not show yet:
// the creation of the Service, or a change of a pod's readiness. Other changes have
// no known time, so the result is zero for them.
func triggerTime(svc *corev1.Service, pods []*corev1.Pod, have []*discoveryv1.EndpointSlice) time.Time {
	if len(have) == 0 {
		return svc.CreationTimestamp.Time
	}
	serving := map[types.UID]bool{}
	for _, s := range have {
		for _, e := range s.Endpoints {
			if e.TargetRef != nil {
				serving[e.TargetRef.UID] = ptr.Deref(e.Conditions.Serving, true)
			}
		}
	}
	var oldest time.Time
	for _, p := range pods {
		for _, c := range p.Status.Conditions {
			at := c.LastTransitionTime.Time
			unpublished := c.Type == corev1.PodReady && serving[p.UID] != podstate.Ready(p)
			older := oldest.IsZero() || at.Before(oldest)
			if unpublished && older {
				oldest = at
			}
		}
	}
	return oldest
}

// annotate records the trigger time in the slices that are written.
func (a *actions) annotate(at time.Time) {
	for _, s := range slices.Concat(a.create, a.update) {
		if at.IsZero() {
			delete(s.Annotations, corev1.EndpointsLastChangeTriggerTime)
		} else {
			metav1.SetMetaDataAnnotation(&s.ObjectMeta, corev1.EndpointsLastChangeTriggerTime, at.UTC().Format(time.RFC3339))
		}
	}
}
