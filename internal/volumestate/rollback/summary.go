package rollback

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// Unprotected returns why a failed update of the workload's template would not return by itself, together with the data that
// its pods write. It returns "" for a protected workload. services are of the workload's namespace.
func (w Workload) Unprotected(lookup Lookup, services []*corev1.Service) string {
	first, _, _ := w.Ordinals()
	written, err := w.Writes(w.Template, first)
	writesData := len(written) > 0 || err != nil // the error names a writable volume that is no claim
	switch {
	case !podspec.WaitsForReadiness(&w.Template.Spec):
		return "it has no readiness probe"
	case !w.WithData() && writesData:
		return "it writes data, and lacks the annotation " + podspec.AutoRollback + ": " + podspec.WithData
	case !w.NeedsRecord():
		return "it lacks the annotation " + podspec.AutoRollback
	case RecordOf(w).Current == "":
		return "no revision has been Ready yet"
	case !w.WithData():
		return ""
	}
	return w.DataUnprotected(lookup, services)
}

// DataUnprotected is the part of Unprotected that does not depend on the workload's request for rollbacks.
func (w Workload) DataUnprotected(lookup Lookup, services []*corev1.Service) string {
	if err := w.CheckVolumes(lookup); err != nil {
		return err.Error()
	}
	if way := w.exposure(w.Template.Labels, &w.Template.Spec, services); way != "" {
		return "clients reach its pods before they are Ready, through " + way
	}
	return ""
}

// Rollout is the state of the rollout of a workload's template.
type Rollout string

// The states of a rollout.
const (
	InProgress Rollout = "InProgress"
	Complete   Rollout = "Complete"
	// RolledBack means that the last update was undone. It lasts until another update begins.
	RolledBack Rollout = "RolledBack"
	// Failed means that the rollout needs a person.
	Failed Rollout = "Failed"
)

// Rollout returns the state of the workload's rollout.
func (w Workload) Rollout() Rollout {
	r := RecordOf(w)
	u := r.Update
	observed, done, timedOut := w.progress()
	_, restored := podspec.LastRollback(w)
	switch {
	case !observed || w.AwaitsRecord():
		return InProgress
	case u != nil && u.needsPerson():
		return Failed
	case r.Delay != nil:
		return Failed
	case u != nil:
		return InProgress
	case r.Rejected():
		return RolledBack
	case timedOut && !r.Pinned: // the first revision has failed, or the restored revision
		return Failed
	case !done:
		return InProgress
	case restored != "":
		return RolledBack
	default:
		return Complete
	}
}

// StatusAwaitsDeadline reports whether the workload's status has a progress deadline, and does not show that it was missed.
func (w Workload) StatusAwaitsDeadline() bool {
	observed, _, timedOut := w.progress()
	return w.set == nil && !(observed && timedOut)
}

// progress reads the status: whether it is of the present spec, shows a complete rollout, and shows a missed deadline.
func (w Workload) progress() (observed, done, timedOut bool) {
	if w.set != nil {
		s := &w.set.Status
		done = int(s.Replicas) == w.Replicas && s.UpdatedReplicas == s.Replicas && s.AvailableReplicas == s.Replicas
		return s.ObservedGeneration >= w.set.Generation, done, false
	}
	d := w.Object.(*appsv1.Deployment)
	s := &d.Status
	for _, c := range s.Conditions {
		if c.Type == appsv1.DeploymentProgressing {
			timedOut = c.Reason == "ProgressDeadlineExceeded"
		}
	}
	done = int(s.Replicas) == w.Replicas && s.UpdatedReplicas == s.Replicas && s.AvailableReplicas == s.Replicas
	return s.ObservedGeneration >= d.Generation, done, timedOut
}
