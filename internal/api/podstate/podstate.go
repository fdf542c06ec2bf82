// Package podstate interprets a pod's status: whether the pod is ready, available, active or
// done, and its conditions. All controllers use it, so that these terms have the same meaning
// everywhere.
package podstate

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Condition returns a condition of a pod, or nil if the pod does not have it.
func Condition(p *corev1.Pod, t corev1.PodConditionType) *corev1.PodCondition {
	for i := range p.Status.Conditions {
		if p.Status.Conditions[i].Type == t {
			return &p.Status.Conditions[i]
		}
	}
	return nil
}

// SetCondition sets a condition and reports whether that changed the pod. The transition time is
// kept if the status is unchanged.
func SetCondition(p *corev1.Pod, c corev1.PodCondition) bool {
	old := Condition(p, c.Type)
	if old == nil {
		p.Status.Conditions = append(p.Status.Conditions, c)
		return true
	}
	if old.Status == c.Status {
		c.LastTransitionTime = old.LastTransitionTime
	}
	if c.LastProbeTime.IsZero() {
		c.LastProbeTime = old.LastProbeTime
	}
	if *old == c {
		return false
	}
	*old = c
	return true
}

// SetDisrupted sets the condition that the pod is about to be deleted because of a disruption, and
// reports whether that changed the pod.
func SetDisrupted(p *corev1.Pod, reason, message string, now time.Time) bool {
	return SetCondition(p, corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reason, Message: message,
		ObservedGeneration: p.Generation, LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
	})
}

// Ready reports whether the pod's condition Ready is true.
func Ready(p *corev1.Pod) bool {
	c := Condition(p, corev1.PodReady)
	return c != nil && c.Status == corev1.ConditionTrue
}

// ReadySince returns when a ready pod became ready, or zero if the pod is not ready.
func ReadySince(p *corev1.Pod) metav1.Time {
	if c := Condition(p, corev1.PodReady); c != nil && c.Status == corev1.ConditionTrue {
		return c.LastTransitionTime
	}
	return metav1.Time{}
}

// NeverReady reports whether a pod has not been ready since its creation. A node dates the first condition Ready at
// the pod's start time, so a later time means that the condition has changed.
func NeverReady(p *corev1.Pod) bool {
	c := Condition(p, corev1.PodReady)
	switch {
	case Ready(p):
		return false
	case c == nil || p.Status.StartTime == nil:
		return p.Status.Phase == corev1.PodPending
	}
	return !c.LastTransitionTime.After(p.Status.StartTime.Time)
}

// AvailableIn returns how much longer a pod must stay ready to count as available: 0 if it is
// available now. ok is false if the pod is not ready.
func AvailableIn(p *corev1.Pod, minReadySeconds int32, now time.Time) (left time.Duration, ok bool) {
	if !Ready(p) {
		return 0, false
	}
	if minReadySeconds == 0 || wallclock.Ahead(ReadySince(p).Time, now) {
		return 0, true
	}
	since := ReadySince(p)
	if since.IsZero() {
		return time.Duration(minReadySeconds) * time.Second, true
	}
	return max(0, since.Add(time.Duration(minReadySeconds)*time.Second).Sub(now)), true
}

// Done reports whether the pod has succeeded or failed.
func Done(p *corev1.Pod) bool { return TerminalPhase(p.Status.Phase) }

// TerminalPhase reports whether a phase is Succeeded or Failed.
func TerminalPhase(p corev1.PodPhase) bool { return p == corev1.PodSucceeded || p == corev1.PodFailed }

// Active reports whether the pod is neither done nor being deleted.
func Active(p *corev1.Pod) bool { return !Done(p) && p.DeletionTimestamp == nil }

// Terminating reports whether the pod is being deleted and still runs.
func Terminating(p *corev1.Pod) bool { return !Done(p) && p.DeletionTimestamp != nil }

// Images returns the images of all containers and image volumes of a pod.
func Images(pod *corev1.Pod) []string {
	var out []string
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			out = append(out, list[i].Image)
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		out = append(out, pod.Spec.EphemeralContainers[i].Image)
	}
	for i := range pod.Spec.Volumes {
		if v := pod.Spec.Volumes[i].Image; v != nil {
			out = append(out, v.Reference)
		}
	}
	return out
}
