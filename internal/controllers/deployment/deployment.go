// Package deployment rolls out Deployments. It creates a ReplicaSet for each
// template, moves replicas from the old ReplicaSets to the new ReplicaSet
// within the bounds of the strategy, and reports the progress in the status.
package deployment

import (
	"context"
	"errors"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("deployment").
	Allow("update", "apps", "deployments/status").
	Allow("update", "apps", "deployments").
	Allow("create update delete", "apps", "replicasets").
	Events("deployment-controller")

const (
	resource = "deployments.apps"
	sets     = "replicasets.apps"
	workers  = 4
)

var kind = workload.Kind[*appsv1.Deployment]{
	GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("Deployment"), Resource: resource,
	Selector: func(d *appsv1.Deployment) *metav1.LabelSelector { return d.Spec.Selector },
}

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
	hold   time.Duration
	dates  wallclock.Dates
}

// New returns the controller. A rolling update pauses for hold after its first step.
func New(w reconcile.Writer, events reconcile.Recorder, hold time.Duration) reconcile.Controller {
	c := &controller{write: w, events: events, hold: hold}
	return reconcile.Controller{
		Name: Identity.Name, Workers: workers, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: resource}, kind.Children(sets), {Resource: "pods", Keys: ofPod}},
	}
}

// ofPod returns the deployment with the strategy Recreate that waits for the pod
// to terminate, if any.
func ofPod(e store.Event, s *store.Snapshot) []reconcile.Key {
	last := e.New
	if last == nil {
		last = e.Old
	} else if !podstate.TerminalPhase(corev1.PodPhase(last.Index.Fields.Get("status.phase"))) {
		return nil
	}
	pod, err := store.Decode[*corev1.Pod](s, last)
	if err != nil {
		return nil
	}
	ref := metav1.GetControllerOfNoCopy(pod)
	if ref == nil || ref.Kind != "ReplicaSet" {
		return nil
	}
	rs, err := store.Get[*appsv1.ReplicaSet](s, api.Key{Resource: sets, Namespace: pod.Namespace, Name: ref.Name})
	if err != nil {
		return nil
	}
	if ref := metav1.GetControllerOfNoCopy(rs); ref != nil && ref.Kind == "Deployment" {
		return []reconcile.Key{{Namespace: rs.Namespace, Name: ref.Name}}
	}
	return nil
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	d, err := store.Get[*appsv1.Deployment](s, api.Key{Resource: resource, Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil // deleted; the garbage collector deletes its ReplicaSets
	} else if err != nil {
		return 0, err
	}
	if w, _ := rollback.Of(d); w.AwaitsRecord() {
		return 0, nil
	}
	all, err := store.List[*appsv1.ReplicaSet](s, sets, d.Namespace)
	if err != nil {
		return 0, err
	}
	mine, err := workload.Claim(ctx, c.write, kind, d, all)
	if err != nil {
		return 0, err
	}
	do, err := plan(state{deployment: d, sets: mine, now: time.Now(), dates: &c.dates, hold: c.hold,
		pods: func(rs *appsv1.ReplicaSet) ([]*corev1.Pod, error) {
			return store.Owned[*corev1.Pod](s, rs.Namespace, string(rs.UID), "pods")
		}})
	if err != nil {
		return 0, err
	}
	return do.requeueAfter, c.do(ctx, s, d, do)
}

// do executes a plan: first the changes of ReplicaSets, then the status.
func (c *controller) do(ctx context.Context, s *store.Snapshot, d *appsv1.Deployment, do actions) error {
	if do.create != nil {
		if done, err := c.create(ctx, s, d, do); done || err != nil {
			return err
		}
	}
	for _, rs := range do.update {
		if _, err := c.write.Update(ctx, rs); err != nil {
			return fmt.Errorf("update ReplicaSet %s: %w", rs.Name, err)
		}
	}
	for _, scaling := range do.scaled {
		way := "up"
		if scaling.to < scaling.from {
			way = "down"
		}
		c.events.Event(d, corev1.EventTypeNormal, "ScalingReplicaSet", fmt.Sprintf("Scaled %s replica set %s from %d to %d",
			way, scaling.set, scaling.from, scaling.to))
	}
	for _, rs := range do.remove {
		o := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(rs.UID))}
		if err := c.write.Delete(ctx, api.Key{Resource: sets, Namespace: rs.Namespace, Name: rs.Name}, o); err != nil &&
			!errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("delete old ReplicaSet %s: %w", rs.Name, err)
		}
	}
	if do.annotations != nil {
		out := d.DeepCopy()
		out.Annotations = do.annotations
		if _, err := c.write.Update(ctx, out); err != nil {
			return fmt.Errorf("write the revision: %w", err)
		}
	}
	return c.report(ctx, d, do.status)
}

func (c *controller) report(ctx context.Context, d *appsv1.Deployment, status appsv1.DeploymentStatus) error {
	next := d.DeepCopy()
	next.Status = status
	return workload.Report(ctx, c.write, d, next)
}

// create creates the new ReplicaSet. It returns done if this round must end, for
// example because a ReplicaSet with another template has the name and the next
// name must be tried.
func (c *controller) create(ctx context.Context, s *store.Snapshot, d *appsv1.Deployment, do actions) (done bool, err error) {
	err = kind.CheckSelects(d, do.create)
	if err == nil {
		_, err = c.write.Create(ctx, do.create.DeepCopy())
	}
	switch {
	case err == nil:
		return false, nil
	case errors.Is(err, apierr.ErrAlreadyExists):
		has, get := store.Get[*appsv1.ReplicaSet](s, api.Key{Resource: sets, Namespace: d.Namespace, Name: do.create.Name})
		if get != nil {
			return true, err // created since the snapshot: retry
		}
		if metav1.IsControlledBy(has, d) && sameTemplate(&has.Spec.Template, &d.Spec.Template) {
			return true, err // created concurrently: retry
		}
		status := *d.Status.DeepCopy()
		n := int32(1)
		if status.CollisionCount != nil {
			n = *status.CollisionCount + 1
		}
		status.CollisionCount = &n
		return true, c.report(ctx, d, status)
	case reconcile.TerminatingNamespace(err):
		return true, nil // a terminating namespace needs no rollout
	}
	message := fmt.Sprintf("Failed to create new replica set %q: %v", do.create.Name, err)
	c.events.Event(d, corev1.EventTypeWarning, reasonNotMade, message)
	status := *d.Status.DeepCopy()
	if tracksProgress(d) {
		set(&status, newCondition(time.Now(), appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonNotMade, message))
	}
	return true, errors.Join(fmt.Errorf("create a ReplicaSet: %w", err), c.report(ctx, d, status))
}
