package rollback

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Watching reports whether an obstacle could still change the course of the record's update.
func (r Record) Watching() bool {
	if !r.Data || r.Update == nil {
		return false
	}
	return r.Update.Obstacle == "" && r.Update.Phase != Reverting // the first obstacle stays, and a revert has no way back
}

// Obstacle returns why a pod forbids an automatic revert of an update, or "". services are of the workload's namespace.
func (w Workload) Obstacle(u *Update, pod *corev1.Pod, services []*corev1.Service, lookup Lookup) string {
	if pod.Spec.NodeName == "" || podstate.Done(pod) {
		return ""
	}
	if !w.Updated(u, pod, lookup) {
		if claim := u.ClaimOf(pod); claim != "" {
			return fmt.Sprintf("pod %s has used claim %s since the snapshot", pod.Name, claim)
		}
		if _, own := w.PlaceOf(pod, lookup); !own && w.followsTagInProject() && len(u.Started) > 0 {
			return fmt.Sprintf("container %s could reach the new version", pod.Name)
		}
		return ""
	}
	if podstate.Ready(pod) {
		return fmt.Sprintf("pod %s of the new revision was Ready", pod.Name)
	}
	if way := w.exposure(pod.Labels, &pod.Spec, services); way != "" {
		return fmt.Sprintf("clients could reach pod %s through %s", pod.Name, way)
	}
	return ""
}

// Updated reports whether a pod is one of the new pods of an update.
func (w Workload) Updated(u *Update, pod *corev1.Pod, lookup Lookup) bool {
	place, own := w.PlaceOf(pod, lookup)
	return own && place.Revision != u.From && slices.Contains(u.Started, place.Ordinal)
}

// ClaimOf returns a claim of a pod of which the update has a snapshot, or "".
func (u *Update) ClaimOf(pod *corev1.Pod) string {
	for _, use := range claims.OfPod(pod) {
		if slices.ContainsFunc(u.Volumes, func(v Volume) bool { return v.Claim == use.Claim && v.Snapshot != "" }) {
			return use.Claim
		}
	}
	return ""
}

// exposure returns the way by which clients reach a pod that is not Ready, or "".
func (w Workload) exposure(podLabels labels.Set, spec *corev1.PodSpec, services []*corev1.Service) string {
	if podspec.ReachableUnready(spec) {
		return "the host's network or ports"
	}
	for _, s := range services {
		if w.followsTagInProject() && s.Name == w.GetName() && s.Spec.ClusterIP == corev1.ClusterIPNone {
			continue // the name serves only the project's other pods, and each of them is an obstacle itself
		}
		if s.Spec.PublishNotReadyAddresses && len(s.Spec.Selector) > 0 && labels.SelectorFromSet(s.Spec.Selector).Matches(podLabels) {
			return "the Service " + s.Name + ", which has publishNotReadyAddresses"
		}
	}
	return ""
}

// CheckStart returns why the workload's record forbids a pod to get a node now.
func (w Workload) CheckStart(r Record, pod *corev1.Pod, lookup Lookup) error {
	if !r.Data || !r.Pinned {
		return nil
	}
	if place, own := w.PlaceOf(pod, lookup); own && place.Revision != r.Runs(place.Ordinal) {
		return fmt.Errorf("the data of %s are not ready for revision %s: `wherry status` says why", w, place.Revision)
	}
	if u := r.Update; u != nil && u.Undoing() && u.ClaimOf(pod) != "" {
		return fmt.Errorf("claim %s is returning to its snapshot with %s: the pod can start afterwards", u.ClaimOf(pod), w)
	}
	return nil
}

// followsTagInProject reports whether the workload is a Compose service with automatic updates. Such a service rolls back with
// data only if it shares no network with other projects.
func (w Workload) followsTagInProject() bool {
	return w.GetLabels()[projects.ProjectLabel] != "" && autoupdate.Requested(w)
}
