package scheduler

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// refused returns a copy of the pod with PodScheduled=False and its nominated node, and reports
// whether the status changed.
func refused(pod *corev1.Pod, reason, message, node string, now time.Time) (*corev1.Pod, bool) {
	out := pod.DeepCopy()
	changed := podstate.SetCondition(out, corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: reason, Message: message,
		LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)}, ObservedGeneration: pod.Generation,
	})
	out.Status.NominatedNodeName = node
	return out, changed || pod.Status.NominatedNodeName != node
}
