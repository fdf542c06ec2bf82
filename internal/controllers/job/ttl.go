package job

import (
	"context"
	"errors"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// CleanerIdentity declares the controller that Cleaner returns.
var CleanerIdentity = reconcile.NewIdentity("ttl-after-finished").Allow("delete", "batch", "jobs")

// Cleaner returns the controller that deletes finished jobs, with their pods,
// after ttlSecondsAfterFinished.
func Cleaner(w reconcile.Writer) reconcile.Controller {
	var dates wallclock.Dates
	return reconcile.Controller{
		Name: CleanerIdentity.Name, Inputs: []reconcile.Input{{Resource: resource}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, k reconcile.Key) (time.Duration, error) {
			key := api.Key{Resource: resource, Namespace: k.Namespace, Name: k.Name}
			j, err := store.Get[*batchv1.Job](s, key)
			if errors.Is(err, apierr.ErrNotFound) {
				return 0, nil
			} else if err != nil {
				return 0, err
			}
			left, ok := life(j, &dates, time.Now())
			if !ok || left > 0 {
				return left, nil
			}
			policy := metav1.DeletePropagationForeground
			// With the resourceVersion, the delete fails if the time to live has changed.
			unchanged := &metav1.Preconditions{UID: new(j.UID), ResourceVersion: new(j.ResourceVersion)}
			err = w.Delete(ctx, key, metav1.DeleteOptions{PropagationPolicy: &policy, Preconditions: unchanged})
			if errors.Is(err, apierr.ErrNotFound) {
				return 0, nil
			}
			return 0, err
		},
	}
}

// life returns how much longer a job is kept. ok is false if it does not expire.
func life(j *batchv1.Job, dates *wallclock.Dates, now time.Time) (left time.Duration, ok bool) {
	end := batch.Finished(j)
	if end == nil || j.Spec.TTLSecondsAfterFinished == nil || j.DeletionTimestamp != nil {
		return 0, false
	}
	ended := dates.Past(string(j.UID), end.LastTransitionTime.Time, now)
	return max(0, ended.Add(time.Duration(*j.Spec.TTLSecondsAfterFinished)*time.Second).Sub(now)), true
}
