package job

import (
	"context"
	"errors"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// tracked reports whether a pod must be counted before it may be deleted.
func tracked(p *corev1.Pod) bool { return slices.Contains(p.Finalizers, batchv1.JobTrackingFinalizer) }

// Orphans returns the controller that removes the finalizer from pods that no job
// will count, because their job is finished or deleted. Such pods could otherwise
// never be deleted.
func Orphans(w reconcile.Writer) reconcile.Controller {
	return reconcile.Controller{
		Name: "pods without a job", Workers: 4,
		Inputs: []reconcile.Input{{Resource: "pods", Keys: pods}, {Resource: resource, Keys: podsOfFinished}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			p, err := store.Get[*corev1.Pod](s, api.Key{Resource: "pods", Namespace: key.Namespace, Name: key.Name})
			if err == nil && tracked(p) {
				var waits bool
				if waits, err = counted(s, p); err == nil && !waits {
					p = p.DeepCopy()
					p.Finalizers = slices.DeleteFunc(p.Finalizers, func(f string) bool { return f == batchv1.JobTrackingFinalizer })
					_, err = w.Update(ctx, p)
				}
			}
			if errors.Is(err, apierr.ErrNotFound) {
				return 0, nil
			}
			return 0, err
		},
	}
}

// pods returns the key of a changed pod that has the job's tracking finalizer.
func pods(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New == nil {
		return nil
	}
	if p, err := store.Decode[*corev1.Pod](s, e.New); err != nil || !tracked(p) {
		return nil
	}
	return []reconcile.Key{reconcile.KeyOf(e.New)}
}

// podsOfFinished returns the pods of a job that is finished or deleted.
func podsOfFinished(e store.Event, s *store.Snapshot) []reconcile.Key {
	last := e.New
	if last == nil {
		last = e.Old
	} else if j, err := store.Decode[*batchv1.Job](s, last); err != nil || batch.Finished(j) == nil {
		return nil
	}
	var keys []reconcile.Key
	for r := range s.OwnedBy(last.Namespace, last.UID, "pods") {
		keys = append(keys, reconcile.KeyOf(r))
	}
	return keys
}

// counted reports whether the pod's controller will remove the finalizer.
func counted(s *store.Snapshot, p *corev1.Pod) (bool, error) {
	ref := metav1.GetControllerOfNoCopy(p)
	if ref == nil {
		return false, nil
	}
	if ref.Kind != kind.Kind || ref.APIVersion != kind.GroupVersion().String() {
		return true, nil
	}
	j, err := store.Get[*batchv1.Job](s, api.Key{Resource: resource, Namespace: p.Namespace, Name: ref.Name})
	if err != nil || j.UID != ref.UID {
		return false, apierr.IgnoreNotFound(err)
	}
	return managedElsewhere(j) || batch.Finished(j) == nil, nil
}
