package workload

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seconds"
	"github.com/wherry-project/wherry/internal/reconcile"
)

// Disrupter is the Writer of a controller that evicts pods; apiserver.Direct implements it.
type Disrupter interface {
	reconcile.Writer
	Disrupt(ctx context.Context, pod *corev1.Pod, reason, message string) error
}

// ToleratedUntil returns when the tolerations stop covering the taints; limited is false if they cover the taints forever. An
// untolerated taint ends the time at once. Otherwise the shortest tolerationSeconds applies.
func ToleratedUntil(tolerations []corev1.Toleration, taints []corev1.Taint, now time.Time) (at time.Time, limited bool) {
	for i := range taints {
		added := now
		if t := taints[i].TimeAdded; t != nil {
			added = t.Time
		}
		matched := false
		for _, tol := range tolerations {
			if !placement.Tolerates(&tol, &taints[i]) {
				continue
			}
			matched = true
			if tol.TolerationSeconds == nil {
				continue
			}
			end := added.Add(seconds.Duration(max(*tol.TolerationSeconds, 0)))
			if !limited || end.Before(at) {
				at = end
				limited = true
			}
		}
		if !matched {
			return now, true
		}
	}
	return at, limited
}

// ForceDelete deletes a pod without waiting for its node. It first marks an unfinished pod as failed, because a Job that counts
// the pod waits for a terminal phase. why, if not empty, becomes the message of the condition DisruptionTarget.
func ForceDelete(ctx context.Context, w reconcile.Writer, p *corev1.Pod, why string) error {
	if !podstate.Done(p) {
		next := p.DeepCopy()
		next.Status.Phase = corev1.PodFailed
		if why != "" {
			podstate.SetDisrupted(next, "DeletionByPodGC", why, time.Now())
		}
		if _, err := w.UpdateStatus(ctx, next); err != nil {
			return apierr.IgnoreNotFound(err)
		}
	}
	o := metav1.DeleteOptions{GracePeriodSeconds: new(int64(0)), Preconditions: metav1.NewUIDPreconditions(string(p.UID))}
	return apierr.IgnoreNotFound(w.Delete(ctx, api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name}, o))
}
