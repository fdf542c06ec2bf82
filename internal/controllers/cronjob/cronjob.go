// Package cronjob creates Jobs on a repeating schedule, and deletes the oldest
// finished Jobs.
package cronjob

import (
	"context"
	"errors"
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("cronjob").
	Allow("update", "batch", "cronjobs/status").
	Allow("create delete", "batch", "jobs").
	Events("cronjob-controller")

const (
	resource = "cronjobs.batch"
	jobs     = "jobs.batch"
	workers  = 4
)

// kind has no selector: a cron job does not adopt jobs.
var kind = workload.Kind[*batchv1.CronJob]{
	GroupVersionKind: batchv1.SchemeGroupVersion.WithKind("CronJob"), Resource: resource,
	Selector: func(*batchv1.CronJob) *metav1.LabelSelector { return nil },
}

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events}
	return reconcile.Controller{
		Name: Identity.Name, Workers: workers, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: resource}, kind.Children(jobs)},
	}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	cj, err := store.Get[*batchv1.CronJob](s, api.Key{Resource: resource, Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil // deleted; the garbage collector deletes its jobs
	} else if err != nil {
		return 0, err
	}
	owned, err := store.Owned[*batchv1.Job](s, cj.Namespace, string(cj.UID), jobs)
	if err != nil {
		return 0, err
	}
	var mine []*batchv1.Job
	for _, j := range owned {
		if metav1.IsControlledBy(j, cj) {
			mine = append(mine, j)
		}
	}
	do := plan(state{cron: cj, jobs: mine, now: time.Now()})
	return do.requeueAfter, c.do(ctx, cj, do)
}

// do executes a plan. It writes the status first: a finished job may be deleted
// only after the status records its scheduled time.
func (c *controller) do(ctx context.Context, cj *batchv1.CronJob, do actions) error {
	next := cj.DeepCopy()
	next.Status = do.status
	if err := workload.Report(ctx, c.write, cj, next); err != nil {
		return err
	}
	for _, e := range do.events {
		c.events.Event(cj, e.kind, e.reason, e.message)
	}
	for _, j := range do.replace {
		if err := c.delete(ctx, cj, j); err != nil {
			return err
		}
	}
	if do.create != nil {
		if err := c.create(ctx, cj, do.create); err != nil {
			return err
		}
	}
	for _, j := range do.expired {
		if err := c.delete(ctx, cj, j); err != nil {
			return err
		}
	}
	return nil
}

func (c *controller) create(ctx context.Context, cj *batchv1.CronJob, j *batchv1.Job) error {
	name := j.Name
	_, err := c.write.Create(ctx, j)
	switch {
	case err == nil:
		c.events.Event(cj, corev1.EventTypeNormal, "SuccessfulCreate", "Created job "+name)
		return nil
	case errors.Is(err, apierr.ErrAlreadyExists), reconcile.TerminatingNamespace(err):
		return nil // the name is taken, or no run is needed
	}
	c.events.Event(cj, corev1.EventTypeWarning, "FailedCreate", fmt.Sprintf("Error creating job: %v", err))
	return fmt.Errorf("create job %s: %w", name, err)
}

// delete deletes a job with its pods.
func (c *controller) delete(ctx context.Context, cj *batchv1.CronJob, j *batchv1.Job) error {
	policy := metav1.DeletePropagationBackground
	err := c.write.Delete(ctx, api.Key{Resource: jobs, Namespace: j.Namespace, Name: j.Name},
		metav1.DeleteOptions{PropagationPolicy: &policy, Preconditions: metav1.NewUIDPreconditions(string(j.UID))})
	if errors.Is(err, apierr.ErrNotFound) {
		return nil
	} else if err != nil {
		c.events.Event(cj, corev1.EventTypeWarning, "FailedDelete", fmt.Sprintf("Deleted job: %v", err))
		return fmt.Errorf("delete job %s: %w", j.Name, err)
	}
	c.events.Event(cj, corev1.EventTypeNormal, "SuccessfulDelete", "Deleted job "+j.Name)
	return nil
}
