// Package workload contains what the controllers of pods share. A controller describes its Kind and
// brings one object at a time to its desired state. The package finds the object's pods, creates and
// deletes pods, and keeps the history of the template:
//
//	func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
//		return kind.Controller(Name, w, events, func(ctx context.Context, s *workload.Sync[*appsv1.ReplicaSet]) (time.Duration, error) {
//			return 0, s.Scale(ctx, int(*s.Object.Spec.Replicas))
//		})
//	}
//
// Kubernetes' controllers remember which of their own writes they expect to see, because their
// caches lag behind. Here that is not necessary: a write returns after this replica has applied it,
// and an object is reconciled again only after that, from a new snapshot.
package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/store"
)

// workers is how many objects of a kind are reconciled concurrently.
const workers = 4

// Kind describes a kind whose objects control other objects, which they select by labels.
type Kind[T api.Object] struct {
	// GroupVersionKind is recorded in the owner references.
	schema.GroupVersionKind
	// Resource is the resource as in api.Key.
	Resource string
	Selector func(T) *metav1.LabelSelector
	// Template returns the template of the pods, for kinds that create pods.
	Template func(T) *corev1.PodTemplateSpec
	// Claims reports whether an object may adopt and release a pod; nil means that it may claim all
	// pods.
	Claims func(T, *corev1.Pod) bool
	// Finalizer, if not empty, is added to each controlled object that is created or adopted, and removed when
	// that object is released. Untrack also removes it.
	Finalizer string
	// Message returns the text of the Event about a pod that was created or deleted or, if err is not
	// nil, was refused; an empty text means no Event. verb is create or delete. nil means the texts of
	// most kinds.
	Message func(obj T, verb, pod string, err error) string
}

// Sync is one reconciliation of an object.
type Sync[T api.Object] struct {
	// Object is shared and read-only.
	Object   T
	Snapshot *store.Snapshot
	// Pods holds the pods that Object controls and selects, including finished and
	// terminating pods. They are read-only. Create and Delete update the list.
	Pods []*corev1.Pod

	kind     Kind[T]
	write    reconcile.Writer
	events   reconcile.Recorder
	failures *failures
	// resume is when Scale may replace failed pods; 0 means that it does not wait.
	resume time.Duration
}

// Controller returns a controller that calls sync for each object of the kind that changes, or whose
// pods change. A positive delay from sync schedules another call.
func (k Kind[T]) Controller(
	name string, w reconcile.Writer, events reconcile.Recorder, sync func(context.Context, *Sync[T]) (time.Duration, error),
) reconcile.Controller {
	failed := &failures{last: map[site]*failure{}}
	return reconcile.Controller{
		Name: name, Workers: workers,
		Inputs: append([]reconcile.Input{{Resource: k.Resource}, k.Children("pods")}, k.references()...),
		Reconcile: func(ctx context.Context, snap *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			obj, err := store.Get[T](snap, api.Key{Resource: k.Resource, Namespace: key.Namespace, Name: key.Name})
			if errors.Is(err, apierr.ErrNotFound) {
				return 0, nil // deleted; the garbage collector deletes its pods
			} else if err != nil {
				return 0, err
			}
			s := &Sync[T]{Object: obj, Snapshot: snap, kind: k, write: w, events: events, failures: failed}
			if err := s.claim(ctx); err != nil {
				return 0, err
			}
			return sync(ctx, s)
		},
	}
}

// claim sets s.Pods. It adopts and releases pods.
func (s *Sync[T]) claim(ctx context.Context) error {
	selector, err := metav1.LabelSelectorAsSelector(s.kind.Selector(s.Object))
	if err != nil {
		return fmt.Errorf("read the selector: %w", err)
	}
	all, err := store.Owned[*corev1.Pod](s.Snapshot, s.Object.GetNamespace(), string(s.Object.GetUID()), "pods")
	if err != nil {
		return err
	}
	for r := range s.Snapshot.Scan("pods", s.Object.GetNamespace(), api.Key{}) {
		if len(r.Index.Owners) > 0 || r.Index.Deleting || !selector.Matches(labels.Set(r.Index.Labels)) {
			continue
		}
		p, err := store.Decode[*corev1.Pod](s.Snapshot, r)
		if err != nil {
			return err
		}
		all = append(all, p)
	}
	claimed := all
	others := []*corev1.Pod(nil)
	if s.kind.Claims != nil {
		claimed, others = split(all, func(p *corev1.Pod) bool { return s.kind.Claims(s.Object, p) })
	}
	if s.Pods, err = Claim(ctx, s.write, s.kind, s.Object, claimed); err != nil {
		return err
	}
	s.Pods = append(s.Pods, owner.Of(s.Object, selector, others).Mine...)
	return nil
}

func split(pods []*corev1.Pod, first func(*corev1.Pod) bool) (yes, no []*corev1.Pod) {
	for _, p := range pods {
		if first(p) {
			yes = append(yes, p)
		} else {
			no = append(no, p)
		}
	}
	return yes, no
}

// Active returns the pods that are neither done nor terminating.
func (s *Sync[T]) Active() []*corev1.Pod {
	active, _ := split(s.Pods, podstate.Active)
	return active
}

// Report writes the status of next if it differs from that of the object.
func (s *Sync[T]) Report(ctx context.Context, next T) error {
	return Report(ctx, s.write, s.Object, next)
}

// Report writes the status of next, a changed copy of old, unless the two are equal.
func Report[T api.Object](ctx context.Context, w reconcile.Writer, old, next T) error {
	if equality.Semantic.DeepEqual(old, next) {
		return nil
	}
	next.SetResourceVersion("") // the controller is the only writer of the status
	if _, err := w.UpdateStatus(ctx, next); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return fmt.Errorf("write the status: %w", err)
	}
	return nil
}
