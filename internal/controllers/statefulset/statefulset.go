// Package statefulset maintains the pods of StatefulSets. Each pod has an ordinal, from which its
// name, host name and claims are derived, so that its successor continues with the same identity and
// data. Pods are created, updated and deleted in the order of their ordinals.
package statefulset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("statefulset").
	Allow("update", "apps", "statefulsets/status").
	Allow("create update delete", "apps", "controllerrevisions").
	Allow("create update delete", "", "pods").
	Allow("create update", "", "persistentvolumeclaims").
	Events("statefulset-controller")

const (
	sets   = "statefulsets.apps"
	claims = "persistentvolumeclaims"
)

type sync = workload.Sync[*appsv1.StatefulSet]

var kind = workload.Kind[*appsv1.StatefulSet]{
	GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("StatefulSet"), Resource: sets,
	Selector: func(set *appsv1.StatefulSet) *metav1.LabelSelector { return set.Spec.Selector },
	Template: func(set *appsv1.StatefulSet) *corev1.PodTemplateSpec { return &set.Spec.Template },
	Claims:   func(set *appsv1.StatefulSet, p *corev1.Pod) bool { return ordinal(set, p) >= 0 },
	Message:  message,
}

// message returns the text of an Event about a pod.
func message(set *appsv1.StatefulSet, verb, pod string, err error) string {
	switch {
	case err == nil:
		return fmt.Sprintf("%s Pod %s in StatefulSet %s successful", verb, pod, set.Name)
	case errors.Is(err, apierr.ErrAlreadyExists):
		return "" // usually a pod of a deleted StatefulSet, which ends soon
	}
	return fmt.Sprintf("%s Pod %s in StatefulSet %s failed error: %v", verb, pod, set.Name, err)
}

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events}
	out := kind.Controller(Identity.Name, w, events, c.sync)
	out.Inputs = append(out.Inputs, reconcile.Input{Resource: claims, Keys: ofClaim})
	return out
}

// ofClaim returns the StatefulSets whose claim was changed or deleted, because a pod may be
// waiting for the claim.
func ofClaim(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.Old == nil {
		return nil
	}
	var keys []reconcile.Key
	for r := range s.Scan(sets, e.Old.Namespace, api.Key{}) {
		set, err := store.Decode[*appsv1.StatefulSet](s, r)
		if err == nil && slices.ContainsFunc(set.Spec.VolumeClaimTemplates, func(t corev1.PersistentVolumeClaim) bool {
			return strings.HasPrefix(e.Old.Name, claimName(&t, set.Name)+"-")
		}) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

func (c *controller) sync(ctx context.Context, s *sync) (time.Duration, error) {
	if w, _ := rollback.Of(s.Object); w.AwaitsRecord() {
		return 0, nil
	}
	now, history, err := read(ctx, s)
	if reconcile.TerminatingNamespace(err) {
		return 0, nil // a terminating namespace needs no pods
	} else if err != nil {
		return 0, err
	}
	place := func(p *corev1.Pod) string { return now.update.name + "/" + p.Name }
	now.wait = map[string]time.Duration{}
	for _, p := range s.Pods {
		if p.Status.Phase == corev1.PodFailed {
			now.wait[p.Name] = s.ReplaceIn(place(p))
		}
	}
	next := plan(now)
	for _, p := range next.remove {
		if p.Status.Phase == corev1.PodFailed {
			s.Replaced(place(p))
		}
	}
	err = c.do(ctx, s, next)
	now.pods = s.Pods
	now.now = time.Now()
	set := s.Object.DeepCopy()
	status, requeueAfter := now.status()
	set.Status = status
	requeueAfter = reconcile.Sooner(requeueAfter, next.requeueAfter)
	needed := append(now.record.Revisions(), now.current.name)
	return requeueAfter, errors.Join(err, s.Report(ctx, set), s.Truncate(ctx, history, *set.Spec.RevisionHistoryLimit, needed...))
}

// read returns the state for a plan, and the history of the template. The history of an object that is
// being deleted is not touched.
func read(ctx context.Context, s *sync) (state, []*appsv1.ControllerRevision, error) {
	old := s.Object.Status
	out := state{
		set: s.Object, pods: s.Pods, now: time.Now(), collisions: ptr.Deref(old.CollisionCount, 0),
		current: revision{name: old.CurrentRevision}, update: revision{name: old.UpdateRevision},
		record: rollback.RecordOf(s.Object), recorded: map[string]*corev1.PodTemplateSpec{},
		claim: func(name string) *corev1.PersistentVolumeClaim {
			c, _ := s.Snapshot.Lookup(api.Key{Resource: claims, Namespace: s.Object.Namespace, Name: name}).(*corev1.PersistentVolumeClaim)
			return c
		},
	}
	if s.Object.DeletionTimestamp != nil {
		return out, nil, nil
	}
	history, collisions, err := s.History(ctx, &out.collisions)
	if err != nil {
		return state{}, nil, err
	}
	out.collisions = *collisions
	out.update = revision{history[len(history)-1].Name, &s.Object.Spec.Template}
	out.current = out.update
	for _, r := range history {
		if r.Name != old.CurrentRevision && !slices.Contains(out.record.Revisions(), r.Name) {
			continue
		}
		t, err := rollback.RevisionTemplate(r)
		if err != nil {
			return state{}, nil, err
		}
		out.recorded[r.Name] = t
		if r.Name == old.CurrentRevision {
			out.current = revision{r.Name, t}
		}
	}
	return out, history, nil
}

// do executes a plan. The owners of claims are changed before pods are deleted, because a pod's
// claims may have to be deleted with the pod.
func (c *controller) do(ctx context.Context, s *sync, do actions) error {
	for _, claim := range do.claims {
		if _, err := c.write.Update(ctx, claim); err != nil && !errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("update the owners of claim %s: %w", claim.Name, err)
		}
	}
	var errs []error
	for _, p := range do.waiting {
		errs = append(errs, c.provide(ctx, s, p))
	}
	for _, p := range do.correct {
		errs = append(errs, c.correct(ctx, s.Object, p))
	}
	pod := func(i int) *corev1.Pod { return newPod(s.Object, do.create[i].revision, do.create[i].ordinal) }
	provide := func(ctx context.Context, p *corev1.Pod) error { return c.provide(ctx, s, p) }
	errs = append(errs, s.Delete(ctx, do.remove), s.Create(ctx, len(do.create), pod, provide))
	return errors.Join(errs...)
}

// provide creates the missing claims of a pod. It stops at the first refusal: the pod cannot start anyway, and hundreds of refusals
// for each pod would occupy the worker.
func (c *controller) provide(ctx context.Context, s *sync, p *corev1.Pod) error {
	for i := range s.Object.Spec.VolumeClaimTemplates {
		claim := newClaim(s.Object, &s.Object.Spec.VolumeClaimTemplates[i], p)
		if _, exists := s.Snapshot.Get(api.Key{Resource: claims, Namespace: claim.Namespace, Name: claim.Name}); exists {
			continue
		}
		switch _, err := c.write.Create(ctx, claim); {
		case errors.Is(err, apierr.ErrAlreadyExists):
		case err != nil:
			c.events.Event(s.Object, corev1.EventTypeWarning, "FailedCreate",
				fmt.Sprintf("create Claim %s for Pod %s in StatefulSet %s failed error: %v", claim.Name, p.Name, s.Object.Name, err))
			return fmt.Errorf("failed to create PVC %s: %w", claim.Name, err)
		default:
			c.events.Event(s.Object, corev1.EventTypeNormal, "SuccessfulCreate",
				fmt.Sprintf("create Claim %s Pod %s in StatefulSet %s success", claim.Name, p.Name, s.Object.Name))
		}
	}
	return nil
}

// correct writes a pod whose labels or volumes did not match its identity.
func (c *controller) correct(ctx context.Context, set *appsv1.StatefulSet, p *corev1.Pod) error {
	_, err := c.write.Update(ctx, p)
	switch {
	case errors.Is(err, apierr.ErrNotFound), errors.Is(err, apierr.ErrConflict):
		return err
	case err != nil:
		c.events.Event(set, corev1.EventTypeWarning, "FailedUpdate", message(set, "update", p.Name, err))
		return fmt.Errorf("update pod %s: %w", p.Name, err)
	}
	c.events.Event(set, corev1.EventTypeNormal, "SuccessfulUpdate", message(set, "update", p.Name, nil))
	return nil
}
