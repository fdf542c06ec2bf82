package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
)

// Burst bounds the pods that one call creates or deletes.
const Burst = 500

// Failure is the error of Create and Delete if a pod was refused. An Event has reported it.
type Failure struct {
	// Reason is FailedCreate or FailedDelete, as in Kubernetes' conditions and Events.
	Reason string
	// Err joins the errors of all pods that were refused.
	Err error
}

func (f *Failure) Error() string { return f.Err.Error() }

func (f *Failure) Unwrap() error { return f.Err }

// Message describes the first of the errors.
func (f *Failure) Message() string { return first(f.Err).Error() }

func first(err error) error {
	if all, ok := err.(interface{ Unwrap() []error }); ok && len(all.Unwrap()) > 0 {
		return first(all.Unwrap()[0])
	}
	return err
}

// NewPod returns a pod from the object's template, with a generated name and the object as its
// controller.
func (s *Sync[T]) NewPod() *corev1.Pod { return s.kind.Pod(s.Object, s.kind.Template(s.Object)) }

// Pod returns a pod from a template, with a generated name and the object as its controller.
func (k Kind[T]) Pod(obj T, t *corev1.PodTemplateSpec) *corev1.Pod {
	t = t.DeepCopy()
	p := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: obj.GetNamespace(), GenerateName: obj.GetName() + "-",
			Labels: t.Labels, Annotations: t.Annotations, Finalizers: t.Finalizers,
			OwnerReferences: []metav1.OwnerReference{owner.Ref(obj, k.GroupVersionKind)},
		},
		Spec: t.Spec,
	}
	k.track(p)
	return p
}

// Create creates the pods that pod returns for 0 to n-1, in batches of doubling size, so that an
// invalid template causes few attempts. It stops after the first batch with an error, which is a
// *Failure. One call creates at most 500 pods; the next reconciliation, which they trigger, creates
// more. before is called for each pod before it is created; an error counts as the refusal of the pod.
func (s *Sync[T]) Create(
	ctx context.Context, n int, pod func(i int) *corev1.Pod, before ...func(context.Context, *corev1.Pod) error,
) error {
	n = min(n, Burst)
	var mu sync.Mutex
	var err error
	var refused string
	for next, size := 0, 1; next < n && err == nil; size *= 2 {
		batch := min(size, n-next)
		reconcile.Each(ctx, batch, func(i int) {
			p := pod(next + i)
			obj, createErr := s.create(ctx, p, before)
			mu.Lock()
			defer mu.Unlock()
			if createErr != nil {
				err = errors.Join(err, createErr)
				refused = cmp.Or(refused, p.Name)
				return
			}
			s.Pods = append(s.Pods, obj.(*corev1.Pod))
			s.event(creation, obj.GetName(), nil)
		})
		next += batch
	}
	if err == nil || reconcile.TerminatingNamespace(err) {
		return nil // a terminating namespace needs no pods
	}
	return s.failed(creation, refused, err)
}

func (s *Sync[T]) create(ctx context.Context, p *corev1.Pod, before []func(context.Context, *corev1.Pod) error) (api.Object, error) {
	if err := s.kind.CheckSelects(s.Object, p); err != nil {
		return nil, err
	}
	for _, f := range before {
		if err := f(ctx, p); err != nil {
			return nil, err
		}
	}
	return s.write.Create(ctx, p)
}

// Delete deletes pods concurrently. The error is a *Failure. One call deletes at most 500 pods; the
// next reconciliation, which they trigger, deletes more.
func (s *Sync[T]) Delete(ctx context.Context, pods []*corev1.Pod) error {
	pods = pods[:min(len(pods), Burst)]
	var mu sync.Mutex
	var err error
	deleted := map[types.UID]bool{}
	gone := map[types.UID]bool{}
	var refused string
	reconcile.Each(ctx, len(pods), func(i int) {
		p := pods[i]
		deleteErr := s.write.Delete(ctx, api.Key{Resource: "pods", Namespace: p.Namespace, Name: p.Name},
			metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(p.UID))})
		mu.Lock()
		defer mu.Unlock()
		switch {
		case errors.Is(deleteErr, apierr.ErrNotFound):
			gone[p.UID] = true
			return
		case deleteErr != nil:
			err = errors.Join(err, deleteErr)
			refused = cmp.Or(refused, p.Name)
			return
		}
		deleted[p.UID] = true
		s.event(deletion, p.Name, nil)
	})
	var left []*corev1.Pod
	for _, p := range s.Pods {
		if deleted[p.UID] {
			p = terminating(p)
		}
		if p != nil && !gone[p.UID] {
			left = append(left, p)
		}
	}
	s.Pods = left
	if err != nil {
		return s.failed(deletion, refused, err)
	}
	return nil
}

// Untrack removes the kind's finalizer from pods concurrently. It fails for a pod that has changed
// since it was read. One call changes at most 500 pods; the next reconciliation, which they trigger,
// changes more.
func (s *Sync[T]) Untrack(ctx context.Context, pods []*corev1.Pod) error {
	pods = pods[:min(len(pods), Burst)]
	var mu sync.Mutex
	var err error
	after := map[types.UID]*corev1.Pod{}
	reconcile.Each(ctx, len(pods), func(i int) {
		p := pods[i].DeepCopy()
		s.kind.untrack(p)
		if len(p.Finalizers) == len(pods[i].Finalizers) {
			return
		}
		obj, updateErr := s.write.Update(ctx, p)
		mu.Lock()
		defer mu.Unlock()
		if updateErr == nil {
			after[p.UID] = obj.(*corev1.Pod)
		} else if !errors.Is(updateErr, apierr.ErrNotFound) {
			err = errors.Join(err, fmt.Errorf("remove the finalizer of pod %s: %w", p.Name, updateErr))
		}
	})
	for i, p := range s.Pods {
		if next := after[p.UID]; next != nil {
			s.Pods[i] = next
		}
	}
	return err
}

// terminating returns a copy of a deleted pod with its deletion timestamp set. It returns nil if the
// pod has neither a node nor finalizers, and so is removed at once.
func terminating(p *corev1.Pod) *corev1.Pod {
	if p.Spec.NodeName == "" && len(p.Finalizers) == 0 {
		return nil
	}
	p = p.DeepCopy()
	p.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	return p
}

// action holds the Event texts for creating or deleting a pod.
type action struct{ name, done, failed string }

var (
	creation = action{"Create", "Created pod: ", "Error creating: "}
	deletion = action{"Delete", "Deleted pod: ", "Error deleting: "}
)

// failed returns the *Failure of an action. pod is the first pod that was refused.
func (s *Sync[T]) failed(a action, pod string, err error) error {
	s.event(a, pod, first(err))
	return &Failure{Reason: "Failed" + a.name, Err: err}
}

// event records an Event about a pod that was created or deleted or, if err is not nil, was refused.
func (s *Sync[T]) event(a action, pod string, err error) {
	kind := corev1.EventTypeNormal
	reason := "Successful" + a.name
	text := a.done + pod
	if err != nil {
		kind = corev1.EventTypeWarning
		reason = "Failed" + a.name
		text = a.failed + err.Error()
	}
	if s.kind.Message != nil {
		text = s.kind.Message(s.Object, strings.ToLower(a.name), pod, err)
	}
	if text != "" {
		s.events.Event(s.Object, kind, reason, text)
	}
}
