package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/owner"
	"github.com/wherry-project/wherry/internal/store"
)

// Claim returns the candidates that controller, an object of kind k, owns and selects. It adopts
// matching orphans, and releases owned objects that no longer match.
func Claim[T, C api.Object](ctx context.Context, w reconcile.Writer, k Kind[T], controller T, candidates []C) ([]C, error) {
	selector, err := metav1.LabelSelectorAsSelector(k.Selector(controller))
	if err != nil {
		return nil, fmt.Errorf("read the selector: %w", err)
	}
	claim := owner.Of(controller, selector, candidates)
	mine := claim.Mine
	for _, was := range claim.Adopt {
		o := was.DeepCopyObject().(C)
		o.SetOwnerReferences(append(o.GetOwnerReferences(), owner.Ref(controller, k.GroupVersionKind)))
		k.track(o)
		obj, err := w.Update(ctx, o)
		if errors.Is(err, apierr.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("adopt %s: %w", was.GetName(), err)
		}
		mine = append(mine, obj.(C))
	}
	for _, was := range claim.Release {
		o := was.DeepCopyObject().(C)
		owner.Drop(o, controller.GetUID())
		k.untrack(o)
		if _, err := w.Update(ctx, o); err != nil && !errors.Is(err, apierr.ErrNotFound) {
			return nil, fmt.Errorf("release %s: %w", was.GetName(), err)
		}
	}
	return mine, nil
}

// CheckSelects returns an error if a controller does not select an object that it is about to create. It would release that
// object and create another, without end. Validation covers only the template's labels, to which controllers add their own.
func (k Kind[T]) CheckSelects(controller T, child api.Object) error {
	if !labelselector.Matches(k.Selector(controller), child.GetLabels()) {
		return errors.New("spec.selector does not match the labels that the controller adds to the template; select by other labels")
	}
	return nil
}

// track adds the kind's finalizer, if it has one.
func (k Kind[T]) track(o api.Object) {
	if f := o.GetFinalizers(); k.Finalizer != "" && !slices.Contains(f, k.Finalizer) {
		o.SetFinalizers(append(f, k.Finalizer))
	}
}

// untrack removes the kind's finalizer.
func (k Kind[T]) untrack(o api.Object) {
	o.SetFinalizers(slices.DeleteFunc(o.GetFinalizers(), func(f string) bool { return f == k.Finalizer }))
}

// Children returns an input for the dependents of the kind in one resource. A change triggers the
// dependent's former and new controller or, for an orphan, the objects that select the orphan.
func (k Kind[T]) Children(resource string) reconcile.Input {
	return reconcile.Input{Resource: resource, Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
		if s.Count(k.Resource, e.Key().Namespace) == 0 {
			return nil // spares decoding; an object that is created later is reconciled for its own event
		}
		var keys []reconcile.Key
		for _, r := range []*api.Record{e.New, e.Old} {
			if r == nil {
				continue
			}
			child, err := store.Decode[api.Object](s, r)
			if err != nil {
				continue // an object that cannot be decoded has no owner
			}
			if ref := metav1.GetControllerOfNoCopy(child); ref != nil {
				key := reconcile.Key{Namespace: r.Namespace, Name: ref.Name}
				if ref.Kind == k.Kind && !slices.Contains(keys, key) {
					keys = append(keys, key)
				}
			} else if r == e.New && child.GetDeletionTimestamp() == nil && len(child.GetLabels()) > 0 {
				keys = append(keys, k.selecting(s, child)...)
			}
		}
		return keys
	}}
}

// selecting returns the objects whose selector matches an orphan.
func (k Kind[T]) selecting(s *store.Snapshot, orphan api.Object) []reconcile.Key {
	return k.Where(s, orphan.GetNamespace(), func(obj T) bool { return labelselector.Matches(k.Selector(obj), orphan.GetLabels()) })
}

// Where returns the objects of the kind that match accepts; an empty namespace means all namespaces.
func (k Kind[T]) Where(s *store.Snapshot, namespace string, match func(T) bool) []reconcile.Key {
	var keys []reconcile.Key
	for r := range s.Scan(k.Resource, namespace, api.Key{}) {
		if obj, err := store.Decode[T](s, r); err == nil && match(obj) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

// Pods that refer to a missing object of these resources are refused.
const (
	accounts   = "serviceaccounts"
	priorities = "priorityclasses.scheduling.k8s.io"
	runtimes   = "runtimeclasses.node.k8s.io"
)

// references returns the inputs for the objects that a template names. Creating such an object
// immediately retries the workloads whose pods were refused without it.
func (k Kind[T]) references() []reconcile.Input {
	keys := func(e store.Event, s *store.Snapshot) []reconcile.Key {
		if e.New == nil || e.Old != nil {
			return nil
		}
		named, err := store.Decode[api.Object](s, e.New)
		if err != nil || time.Since(named.GetCreationTimestamp().Time) > 10*time.Minute {
			return nil // part of the initial list, after which all objects are reconciled anyway
		}
		return k.Where(s, e.New.Namespace, func(obj T) bool { return refers(&k.Template(obj).Spec, e.New.Key) })
	}
	return []reconcile.Input{{Resource: accounts, Keys: keys}, {Resource: priorities, Keys: keys}, {Resource: runtimes, Keys: keys}}
}

// refers reports whether a pod refers to an object of one of the resources above.
func refers(p *corev1.PodSpec, key api.Key) bool {
	switch key.Resource {
	case accounts:
		return p.ServiceAccountName == key.Name
	case priorities:
		return p.PriorityClassName == key.Name
	case runtimes:
		return p.RuntimeClassName != nil && *p.RuntimeClassName == key.Name
	}
	return false
}
