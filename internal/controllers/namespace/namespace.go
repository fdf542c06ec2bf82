// Package namespace deletes the contents of terminating namespaces: first the
// pods, and then everything else. Then it removes the namespace's finalizer.
package namespace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("namespace").
	Allow("list delete deletecollection", "*", "*").
	Allow("update", "", "namespaces/status namespaces/finalize")

// recheckInterval is the longest time between two checks of a namespace that waits
// for its contents to be removed.
const recheckInterval = 15 * time.Second

// Aggregated deletes the objects that aggregated API servers store in a
// namespace, and returns the number of objects found per resource.
type Aggregated func(ctx context.Context, namespace string) (map[string]int, error)

type controller struct {
	write      reconcile.Writer
	aggregated Aggregated
}

// New returns the controller.
func New(w reconcile.Writer, aggregated Aggregated) reconcile.Controller {
	c := &controller{w, aggregated}
	in := []reconcile.Input{{Resource: "namespaces", Keys: func(e store.Event, _ *store.Snapshot) []reconcile.Key {
		if e.New == nil || !e.New.Index.Deleting {
			return nil
		}
		return []reconcile.Key{{Name: e.New.Name}}
	}}, {Keys: gone}}
	return reconcile.Controller{Name: Identity.Name, Workers: 4, Inputs: in, Reconcile: c.reconcile}
}

// gone returns the namespace of a deleted object if that namespace is
// terminating.
func gone(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New != nil || e.Old.Namespace == "" {
		return nil
	}
	ns, ok := s.Get(api.Key{Resource: "namespaces", Name: e.Old.Namespace})
	if !ok || !ns.Index.Deleting {
		return nil
	}
	return []reconcile.Key{{Name: ns.Name}}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	ns, err := store.Get[*corev1.Namespace](s, api.Key{Resource: "namespaces", Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	if ns.DeletionTimestamp == nil || !slices.Contains(ns.Spec.Finalizers, corev1.FinalizerKubernetes) {
		return 0, nil
	}
	left := content(s, ns.Name)
	failed := reconcile.DeleteAll(ctx, c.write, next(left))
	var remote map[string]int
	if len(left["pods"]) == 0 {
		remote, err = c.aggregated(ctx, ns.Name)
		failed = errors.Join(failed, err)
	}
	var unavailable error // of an aggregated API
	if errors.Is(err, apierr.ErrUnavailable) {
		unavailable = err
	}
	if len(left)+len(remote) == 0 && failed == nil {
		free := ns.DeepCopy()
		free.Spec.Finalizers = slices.DeleteFunc(free.Spec.Finalizers, func(f corev1.FinalizerName) bool {
			return f == corev1.FinalizerKubernetes
		})
		_, err := c.write.UpdateSubresource(ctx, free, "finalize")
		return 0, ignore(err)
	}
	return recheckInterval, errors.Join(failed, c.report(ctx, s.Codec(), ns, left, remote, failed, unavailable))
}

// ignore drops errors that mean that the object was deleted or changed
// concurrently.
func ignore(err error) error {
	if errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrConflict) {
		return nil
	}
	return err
}

// content returns the remaining objects of a namespace by resource.
func content(s *store.Snapshot, namespace string) map[string][]*api.Record {
	left := map[string][]*api.Record{}
	for _, k := range s.Codec().Kinds().Stored() {
		if !k.Namespaced || k.KeyResource() == "events" {
			continue
		}
		for r := range s.Scan(k.KeyResource(), namespace, api.Key{}) {
			left[k.KeyResource()] = append(left[k.KeyResource()], r)
		}
	}
	if len(left) > 0 {
		return left
	}
	// Events are deleted last, because they report on the other objects.
	for r := range s.Scan("events", namespace, api.Key{}) {
		left["events"] = append(left["events"], r)
	}
	return left
}

// next returns the objects that may be deleted now: the pods or, if there are
// none, everything else.
func next(left map[string][]*api.Record) []*api.Record {
	if pods := left["pods"]; len(pods) > 0 {
		return pods
	}
	var out []*api.Record
	for _, list := range left {
		out = append(out, list...)
	}
	return out
}

// report updates the namespace conditions that show what the deletion is waiting
// for.
func (c *controller) report(ctx context.Context, codec *api.Codec, ns *corev1.Namespace, left map[string][]*api.Record,
	remote map[string]int, failed, unavailable error,
) error {
	var remaining []string
	for resource, list := range left {
		remaining = append(remaining, fmt.Sprintf("%s has %d resource instances", resource, len(list)))
	}
	for resource, n := range remote {
		remaining = append(remaining, fmt.Sprintf("%s has %d resource instances", resource, n))
	}
	sort.Strings(remaining)
	waits := held(codec, left)
	want := ns.DeepCopy()
	if unavailable != nil {
		set(want, corev1.NamespaceDeletionDiscoveryFailure, true, "DiscoveryFailed",
			"Discovery failed for some groups: "+unavailable.Error())
	} else {
		set(want, corev1.NamespaceDeletionDiscoveryFailure, false, "ResourcesDiscovered", "All resources successfully discovered")
	}
	if len(remaining) > 0 {
		set(want, corev1.NamespaceContentRemaining, true, "SomeResourcesRemain",
			"Some resources are remaining: "+strings.Join(remaining, ", "))
	} else {
		set(want, corev1.NamespaceContentRemaining, false, "ContentRemoved", "All content successfully removed")
	}
	if len(waits) > 0 {
		set(want, corev1.NamespaceFinalizersRemaining, true, "SomeFinalizersRemain",
			"Some content in the namespace has finalizers remaining: "+strings.Join(waits, ", "))
	} else {
		set(want, corev1.NamespaceFinalizersRemaining, false, "ContentHasNoFinalizers", "All content-preserving finalizers finished")
	}
	if failed != nil {
		set(want, corev1.NamespaceDeletionContentFailure, true, "ContentDeletionFailed", failed.Error())
	} else {
		set(want, corev1.NamespaceDeletionContentFailure, false, "ContentDeleted",
			"All content successfully deleted, may be waiting on finalization")
	}
	if equality.Semantic.DeepEqual(want.Status, ns.Status) {
		return nil
	}
	_, err := c.write.UpdateStatus(ctx, want)
	return ignore(err)
}

// maxFinalizers limits the finalizers that a condition names, because each object can have its own.
const maxFinalizers = 20

// held counts the deleted objects that wait for each finalizer.
func held(codec *api.Codec, left map[string][]*api.Record) []string {
	count := map[string]int{}
	for _, list := range left {
		for _, r := range list {
			if !r.Index.Deleting {
				continue
			}
			obj, err := codec.Decode(r)
			if err != nil {
				continue // its kind is not served
			}
			for _, f := range obj.GetFinalizers() {
				count[f]++
			}
		}
	}
	var out []string
	for f, n := range count {
		out = append(out, fmt.Sprintf("%s in %d resource instances", f, n))
	}
	sort.Strings(out)
	if more := len(out) - maxFinalizers; more > 0 {
		out = append(out[:maxFinalizers], fmt.Sprintf("and %d more finalizers", more))
	}
	return out
}

func set(ns *corev1.Namespace, t corev1.NamespaceConditionType, ok bool, reason, message string) {
	status := corev1.ConditionFalse
	if ok {
		status = corev1.ConditionTrue
	}
	c := corev1.NamespaceCondition{Type: t, Status: status, Reason: reason, Message: message,
		LastTransitionTime: metav1.Time{Time: time.Now().Truncate(time.Second)}}
	for i, old := range ns.Status.Conditions {
		if old.Type == t {
			if old.Status == status {
				c.LastTransitionTime = old.LastTransitionTime
			}
			ns.Status.Conditions[i] = c
			return
		}
	}
	ns.Status.Conditions = append(ns.Status.Conditions, c)
}
