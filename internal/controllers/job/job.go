// Package job runs the pods of Jobs until enough of them have succeeded, or too
// many have failed.
//
// Each pod has a finalizer, so that it cannot disappear before it is counted. The
// status first lists a pod that has ended as uncounted; then the finalizer is
// removed; after that the pod moves from the list to the counters. So each pod is
// counted exactly once, wherever the controller stops.
package job

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("job").
	Allow("update", "batch", "jobs/status").
	Allow("create update delete", "", "pods").
	Events("job-controller")

const resource = "jobs.batch"

var kind = workload.Kind[*batchv1.Job]{
	GroupVersionKind: batchv1.SchemeGroupVersion.WithKind("Job"), Resource: resource,
	Selector:  func(j *batchv1.Job) *metav1.LabelSelector { return j.Spec.Selector },
	Template:  func(j *batchv1.Job) *corev1.PodTemplateSpec { return &j.Spec.Template },
	Finalizer: batchv1.JobTrackingFinalizer,
}

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	// history maps the reconcile.Key of a running job to its past.
	history sync.Map
	dates   wallclock.Dates
}

// past is the in-memory failure history of a job, which is needed because failed
// pods can be deleted. A new leader rebuilds the history from the remaining pods.
type past struct {
	uid      types.UID
	failures failures
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{write: w, events: events}
	out := kind.Controller(Identity.Name, w, events, c.sync)
	run := out.Reconcile
	out.Reconcile = func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
		j, err := store.Get[*batchv1.Job](s, api.Key{Resource: resource, Namespace: key.Namespace, Name: key.Name})
		settled := err == nil && !counts(j)
		if errors.Is(err, apierr.ErrNotFound) || settled {
			c.history.Delete(key)
			return 0, nil
		} else if err != nil {
			return 0, err
		}
		return run(ctx, s, key)
	}
	return out
}

// counts reports whether this controller counts the job's pods: the job is not
// finished, and no other controller manages it.
func counts(j *batchv1.Job) bool { return batch.Finished(j) == nil && !managedElsewhere(j) }

func managedElsewhere(j *batchv1.Job) bool {
	return j.Spec.ManagedBy != nil && *j.Spec.ManagedBy != batchv1.JobControllerName
}

func (c *controller) sync(ctx context.Context, s *workload.Sync[*batchv1.Job]) (time.Duration, error) {
	j := s.Object
	key := reconcile.Key{Namespace: j.Namespace, Name: j.Name}
	do := plan(state{job: j, pods: s.Pods, before: c.failures(key, s), now: time.Now(), dates: &c.dates})
	err := c.change(ctx, s, do)
	next := j.DeepCopy()
	next.Status = do.status
	countPods(&next.Status, s.Pods)
	if !equality.Semantic.DeepEqual(j, next) {
		// The resourceVersion is kept: a write that is based on an older status would
		// lose pods.
		if _, refused := c.write.UpdateStatus(ctx, next); refused != nil {
			return do.requeueAfter, errors.Join(err, fmt.Errorf("write the status: %w", refused))
		}
	}
	c.history.Store(key, past{j.UID, do.failures})
	for _, e := range do.events {
		c.events.Event(j, e.kind, e.reason, e.message)
	}
	return do.requeueAfter, errors.Join(err, s.Untrack(ctx, do.counted))
}

// failures returns the job's failures that are already counted.
func (c *controller) failures(key reconcile.Key, s *workload.Sync[*batchv1.Job]) failures {
	if v, ok := c.history.Load(key); ok && v.(past).uid == s.Object.UID {
		return v.(past).failures
	}
	var ended []*corev1.Pod
	for _, p := range s.Pods {
		if podstate.Done(p) && !tracked(p) {
			ended = append(ended, p)
		}
	}
	return failures{}.after(s.Object, ended)
}

// change deletes and creates pods.
func (c *controller) change(ctx context.Context, s *workload.Sync[*batchv1.Job], do actions) error {
	if err := s.Untrack(ctx, do.discard); err != nil {
		return err
	}
	if err := s.Delete(ctx, slices.Concat(do.discard, do.kill)); err != nil {
		return err
	}
	return s.Create(ctx, len(do.create), func(i int) *corev1.Pod {
		p := s.NewPod()
		if indexed(&s.Object.Spec) {
			do.create[i].complete(s.Object, p)
		}
		return p
	})
}

// countPods sets the numbers of pods that have not ended.
func countPods(s *batchv1.JobStatus, pods []*corev1.Pod) {
	s.Active = 0
	ready := int32(0)
	terminating := int32(0)
	for _, p := range pods {
		switch {
		case podstate.Terminating(p):
			terminating++
		case podstate.Active(p):
			s.Active++
			if podstate.Ready(p) {
				ready++
			}
		}
	}
	s.Ready = &ready
	s.Terminating = &terminating
}
