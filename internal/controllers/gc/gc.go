// Package gc deletes objects whose owners no longer exist, and completes
// deletions with the policies Foreground and Orphan, which wait for dependents.
//
// https://kubernetes.io/docs/concepts/architecture/garbage-collection/
//
// An owner must be cluster-scoped or in the namespace of its dependent. An owner
// in another namespace counts as absent. A cluster-scoped object cannot have a
// namespaced owner: such a reference is invalid, and the object is kept. An
// Event on the object reports either case.
package gc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("generic-garbage-collector").
	Allow("update delete", "*", "*").
	Events("garbage-collector-controller")

const workers = 8

type controller struct {
	write  reconcile.Writer
	events reconcile.Recorder
}

// New returns the controller.
func New(w reconcile.Writer, events reconcile.Recorder) reconcile.Controller {
	c := &controller{w, events}
	return reconcile.Controller{Name: Identity.Name, Workers: workers, Inputs: []reconcile.Input{{Keys: concerned}}, Reconcile: c.reconcile}
}

// key converts the key of an object of any kind to a reconcile.Key.
func key(k api.Key) reconcile.Key {
	return reconcile.Key{Namespace: k.Namespace, Name: k.Resource + "/" + k.Name}
}

func unkey(k reconcile.Key) api.Key {
	resource, name, _ := strings.Cut(k.Name, "/")
	return api.Key{Resource: resource, Namespace: k.Namespace, Name: name}
}

// concerned returns the objects that a change may have turned into garbage, and
// the objects whose deletion the change may unblock.
func concerned(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.Key().Resource == "events" { // Events have neither owners nor dependents
		return nil
	}
	var keys []reconcile.Key
	fresh := e.Old == nil || e.New == nil || e.Old.UID != e.New.UID
	moved := fresh || !slices.Equal(e.Old.Index.Owners, e.New.Index.Owners)
	deleting := e.New != nil && e.New.Index.Deleting
	hasNewOwners := moved && e.New != nil && len(e.New.Index.Owners) > 0
	if deleting || hasNewOwners {
		keys = append(keys, key(e.New.Key))
	}
	wasDeleting := !fresh && e.Old.Index.Deleting
	begun := deleting && !wasDeleting
	if e.New == nil || begun {
		for r := range s.OwnedBy("", uid(e), "") {
			keys = append(keys, key(r.Key))
		}
	}
	hadOwners := e.Old != nil && len(e.Old.Index.Owners) > 0
	mayUnblockOwners := moved || deleting
	if hadOwners && mayUnblockOwners {
		obj, err := s.Codec().Decode(e.Old)
		if err != nil {
			return keys // its kind is not served
		}
		for _, ref := range obj.GetOwnerReferences() {
			k, isServed := ownerKey(s, ref, e.Old.Namespace)
			if owner, exists := s.Get(k); isServed && exists { // the name of a missing owner can be as long as an object
				keys = append(keys, key(owner.Key))
			}
		}
	}
	return keys
}

// ownerKey returns the key of the owner in a reference, and false if its kind is
// not served.
func ownerKey(s *store.Snapshot, ref metav1.OwnerReference, namespace string) (api.Key, bool) {
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return api.Key{}, false
	}
	k, ok := s.Codec().Kinds().ByGVK(gv.WithKind(ref.Kind))
	if !ok {
		return api.Key{}, false
	}
	if !k.Namespaced {
		namespace = ""
	}
	return k.Stored().Key(namespace, ref.Name), true
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, k reconcile.Key) (time.Duration, error) {
	r, ok := s.Get(unkey(k))
	if !ok {
		return 0, nil
	}
	shared, err := s.Codec().Decode(r)
	if err != nil {
		return 0, err
	}
	v := view{Snapshot: s, inForeground: map[string]bool{}}
	if shared.GetDeletionTimestamp() != nil {
		return 0, apierr.IgnoreNotFound(c.finish(ctx, v, r, shared))
	}
	return 0, apierr.IgnoreNotFound(c.collect(ctx, v, r, shared))
}

// view is the state for one reconciliation.
type view struct {
	*store.Snapshot
	// inForeground has the results of foreground by UID, because thousands of references can name the same large owner.
	inForeground map[string]bool
}

// verdict classifies the owners of an object. wrong is the subset of absent that
// exists in another namespace.
type verdict struct {
	solid, absent, waiting, wrong []metav1.OwnerReference
	// impossible means that the object is cluster-scoped but has a namespaced
	// owner. Such an object is kept.
	impossible bool
}

// checkOwners looks up the owners by uid. An owner whose kind is not served counts as
// existing, because its state is unknown.
func checkOwners(s view, obj api.Object) verdict {
	var v verdict
	for _, ref := range obj.GetOwnerReferences() {
		k, ok := ownerKey(s.Snapshot, ref, obj.GetNamespace())
		if !ok {
			v.solid = append(v.solid, ref)
			continue
		}
		v.impossible = v.impossible || misplaced(s, k.Resource, obj)
		owner, there := s.Get(k)
		switch {
		case !there || owner.UID != string(ref.UID):
			v.absent = append(v.absent, ref)
			if elsewhere(s, k, string(ref.UID)) {
				v.wrong = append(v.wrong, ref)
			}
		case owner.Index.Deleting && foreground(s, owner):
			v.waiting = append(v.waiting, ref)
		default:
			v.solid = append(v.solid, ref)
		}
	}
	return v
}

// misplaced reports whether obj is cluster-scoped although its owner's resource is namespaced.
func misplaced(s view, resource string, obj api.Object) bool {
	k, ok := s.Codec().Kinds().ByKey(resource)
	return ok && k.Namespaced && obj.GetNamespace() == ""
}

// elsewhere reports whether an owner with this name and uid exists in a
// namespace other than k's.
func elsewhere(s view, k api.Key, uid string) bool {
	if kind, ok := s.Codec().Kinds().ByKey(k.Resource); !ok || !kind.Namespaced {
		return false
	}
	for ns := range s.Scan("namespaces", "", api.Key{}) {
		k.Namespace = ns.Name
		if r, there := s.Get(k); there && r.UID == uid {
			return true
		}
	}
	return false
}

// recordInvalidOwners records an Event for each owner that is in another
// namespace.
func (c *controller) recordInvalidOwners(obj api.Object, wrong []metav1.OwnerReference) {
	for _, ref := range wrong {
		c.events.Event(obj, corev1.EventTypeWarning, "OwnerRefInvalidNamespace", fmt.Sprintf(
			"ownerRef [%s/%s, namespace: %s, name: %s, uid: %s] does not exist in namespace %q",
			ref.APIVersion, ref.Kind, obj.GetNamespace(), ref.Name, ref.UID, obj.GetNamespace()))
	}
}

// foreground reports whether the deletion of an object waits for its dependents.
func foreground(s view, r *api.Record) bool {
	waits, known := s.inForeground[r.UID]
	if !known {
		obj, err := s.Codec().Decode(r)
		waits = err == nil && slices.Contains(obj.GetFinalizers(), metav1.FinalizerDeleteDependents)
		s.inForeground[r.UID] = waits
	}
	return waits
}

// collect deletes an object if all its owners are gone, and otherwise removes
// the references to deleted owners.
func (c *controller) collect(ctx context.Context, s view, r *api.Record, obj api.Object) error {
	v := checkOwners(s, obj)
	c.recordInvalidOwners(obj, v.wrong)
	if v.impossible || len(v.absent)+len(v.waiting) == 0 {
		return nil
	}
	if len(v.solid) > 0 {
		next := obj.DeepCopyObject().(api.Object)
		next.SetOwnerReferences(v.solid)
		_, err := c.write.Update(ctx, next)
		return err
	}
	if len(v.waiting) > 0 && circular(s, r) {
		if err := c.unblock(ctx, obj); err != nil {
			return err
		}
	}
	policy := metav1.DeletePropagationBackground
	switch f := obj.GetFinalizers(); {
	case len(v.waiting) > 0 && blockers(s, r):
		policy = metav1.DeletePropagationForeground
	case slices.Contains(f, metav1.FinalizerOrphanDependents):
		policy = metav1.DeletePropagationOrphan
	case slices.Contains(f, metav1.FinalizerDeleteDependents):
		policy = metav1.DeletePropagationForeground
	}
	return c.write.Delete(ctx, r.Key, metav1.DeleteOptions{PropagationPolicy: &policy, Preconditions: metav1.NewUIDPreconditions(r.UID)})
}

// blockers reports whether an object has dependents.
func blockers(s view, owner *api.Record) bool {
	for range s.OwnedBy(owner.Namespace, owner.UID, "") {
		return true
	}
	return false
}

// circular reports whether a dependent of the object is itself waiting for its
// dependents, which may include the object.
func circular(s view, owner *api.Record) bool {
	for r := range s.OwnedBy(owner.Namespace, owner.UID, "") {
		if r.Index.Deleting && foreground(s, r) {
			return true
		}
	}
	return false
}

// unblock clears blockOwnerDeletion in the object's owner references. Otherwise
// the object and its owners would wait for each other forever.
func (c *controller) unblock(ctx context.Context, obj api.Object) error {
	next := obj.DeepCopyObject().(api.Object)
	refs := next.GetOwnerReferences()
	no := false
	for i := range refs {
		refs[i].BlockOwnerDeletion = &no
	}
	next.SetOwnerReferences(refs)
	_, err := c.write.Update(ctx, next)
	return err
}

// finish continues a deletion that waits for dependents.
func (c *controller) finish(ctx context.Context, s view, r *api.Record, obj api.Object) error {
	switch f := obj.GetFinalizers(); {
	case slices.Contains(f, metav1.FinalizerOrphanDependents):
		for d := range s.OwnedBy(r.Namespace, r.UID, "") {
			if err := apierr.IgnoreNotFound(c.disown(ctx, s, d, r.UID)); err != nil {
				return fmt.Errorf("orphan %s: %w", d.Key, err)
			}
		}
		return c.release(ctx, obj, metav1.FinalizerOrphanDependents)
	case slices.Contains(f, metav1.FinalizerDeleteDependents):
		held, err := c.dependents(ctx, s, r)
		if held || err != nil {
			return err // the dependents' deletion triggers another round
		}
		return c.release(ctx, obj, metav1.FinalizerDeleteDependents)
	}
	return nil
}

// dependents deletes the dependents of an object in foreground deletion, and
// reports whether any of them still blocks the deletion.
func (c *controller) dependents(ctx context.Context, s view, owner *api.Record) (held bool, err error) {
	for r := range s.OwnedBy(owner.Namespace, owner.UID, "") {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		obj, err := s.Codec().Decode(r)
		if err != nil {
			return false, err
		}
		for _, ref := range obj.GetOwnerReferences() {
			if string(ref.UID) == owner.UID && ptr.Deref(ref.BlockOwnerDeletion, false) {
				held = true
			}
		}
		if !r.Index.Deleting {
			if err := apierr.IgnoreNotFound(c.collect(ctx, s, r, obj)); err != nil {
				return held, fmt.Errorf("delete dependent %s: %w", r.Key, err)
			}
		}
	}
	return held, nil
}

// disown removes the reference to an owner.
func (c *controller) disown(ctx context.Context, s view, r *api.Record, owner string) error {
	obj, err := s.Codec().Decode(r)
	if err != nil {
		return err
	}
	next := obj.DeepCopyObject().(api.Object)
	next.SetOwnerReferences(slices.DeleteFunc(next.GetOwnerReferences(), func(ref metav1.OwnerReference) bool {
		return string(ref.UID) == owner
	}))
	_, err = c.write.Update(ctx, next)
	return err
}

// release removes a finalizer.
func (c *controller) release(ctx context.Context, obj api.Object, finalizer string) error {
	next := obj.DeepCopyObject().(api.Object)
	next.SetFinalizers(slices.DeleteFunc(next.GetFinalizers(), func(f string) bool { return f == finalizer }))
	_, err := c.write.Update(ctx, next)
	return err
}

func uid(e store.Event) string {
	if e.New != nil {
		return e.New.UID
	}
	return e.Old.UID
}
