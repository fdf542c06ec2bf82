package statefulset

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// status returns the set's new status, and the time until it changes without an event: when the next
// pod has been ready for minReadySeconds (0 means never). Pods that are terminating count until they
// are gone, but have no revision.
func (s *state) status() (appsv1.StatefulSetStatus, time.Duration) {
	requeueAfter := time.Duration(0)
	out := appsv1.StatefulSetStatus{
		ObservedGeneration: s.set.Generation, CurrentRevision: s.current.name, UpdateRevision: s.update.name, CollisionCount: &s.collisions,
		Conditions: slices.Clone(s.set.Status.Conditions),
	}
	for _, p := range s.pods {
		out.Replicas++
		if p.DeletionTimestamp == nil {
			r := p.Labels[appsv1.ControllerRevisionHashLabelKey]
			if r == s.current.name {
				out.CurrentReplicas++
			}
			if r == s.update.name {
				out.UpdatedReplicas++
			}
		}
		left, ready := podstate.AvailableIn(p, s.set.Spec.MinReadySeconds, s.now)
		switch {
		case !ready || p.Status.Phase != corev1.PodRunning:
			continue
		case left == 0:
			out.AvailableReplicas++
		case requeueAfter == 0 || left < requeueAfter:
			requeueAfter = left
		}
		out.ReadyReplicas++
	}
	want := *s.set.Spec.Replicas
	updateComplete := out.Replicas == want && out.UpdatedReplicas == want && out.ReadyReplicas == want
	if updateComplete && s.set.Spec.UpdateStrategy.Type == appsv1.RollingUpdateStatefulSetStrategyType {
		out.CurrentRevision = out.UpdateRevision
		out.CurrentReplicas = out.UpdatedReplicas
	}
	return out, requeueAfter
}
