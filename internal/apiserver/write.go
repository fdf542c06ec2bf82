package apiserver

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/store"
)

// This file holds the steps that all writes share: attempt, request, prepare and commit.

// maxTries bounds how often a write is retried after a conflict. It is high
// enough for hundreds of concurrent writers of one object.
const maxTries = 300

// storeWriter admits and commits writes. Its callers authorize the request itself.
type storeWriter struct {
	store store.Store
	codec *api.Codec
	authz *authz.Authorizer
	admit admission.Chain
	merge *patch.Fields
	now   func() time.Time
	log   *slog.Logger
}

// attempt runs do on this replica's possibly stale state, and retries on conflict.
// do returns settled if it has committed: the store compared revisions, so the
// result is final. Any other result (an error, or nothing to write) may be due to
// stale state, so attempt repeats do on a linearizable snapshot.
// key is the object of the write: errors about other objects are marked as foreign.
// A panic of do fails the write, because controllers, sessions and deletions of collections write from goroutines of their own.
func (s *storeWriter) attempt(ctx context.Context, key api.Key, do func(snap *store.Snapshot) (settled bool, err error)) error {
	at := store.At{Level: store.Any}
	for try := range maxTries {
		if err := pause(ctx, try); err != nil {
			return err
		}
		snap, err := s.store.Snapshot(ctx, at)
		if unanswered(err) { // the same error as for a write that the store refuses
			return apierr.New(apierr.ErrTimeout, "nothing was written: %w", err)
		}
		if err != nil {
			return err
		}
		settled := true // a panic is not retried
		err = guard.Call(s.log, func() (err error) {
			settled, err = do(snap)
			return err
		})
		var lost *store.CompareError
		switch {
		case errors.As(err, &lost) && lost.Current > snap.Revision():
			at = store.At{Level: store.AtLeast, Revision: lost.Current}
		case errors.As(err, &lost):
			at = store.At{Level: store.Linearizable}
		case settled || at.Level == store.Linearizable || unanswered(err):
			return about(key, err)
		default:
			at = store.At{Level: store.Linearizable}
		}
	}
	return apierr.ServerTimeout("objects", "update", time.Second)
}

// assuming returns the state on which a write is based.
func assuming(snap *store.Snapshot, o api.WriteOptions) *store.Snapshot {
	if !o.DryRun || len(o.Assumed) == 0 {
		return snap
	}
	return snap.With(o.Assumed)
}

// about marks err as foreign if it is "not found", "already exists" or "conflict", and does not name the object with the key.
// A conflict of field managers names only fields, which are those of the object.
func about(key api.Key, err error) error {
	if !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrAlreadyExists) && !errors.Is(err, apierr.ErrConflict) {
		return err
	}
	if d := apierr.StatusOf(err).Details; d != nil {
		resource, _, _ := strings.Cut(schema.GroupResource{Group: d.Group, Resource: d.Kind}.String(), "/") // as in pods/binding
		namesObject := resource == key.Resource && d.Name == key.Name
		namesOnlyFields := d.Name == "" && len(d.Causes) > 0
		if namesObject || namesOnlyFields {
			return err
		}
	}
	return apierr.Foreign(err)
}

// pause waits between retries for a random time that grows with each try, so
// that many writers of one object do not all retry after each success.
func pause(ctx context.Context, try int) error {
	if try < 3 {
		return nil
	}
	t := time.NewTimer(rand.N(backoff.Delay(time.Millisecond, 32*time.Millisecond, try-2)))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// unanswered reports whether an error leaves the outcome open: the write may
// have been committed, and a retry could find its own result.
func unanswered(err error) bool {
	return errors.Is(err, apierr.ErrTimeout) || errors.Is(err, apierr.ErrUnavailable)
}

// request returns the admission request for a write. requested is the kind in the request version.
func (s *storeWriter) request(u api.User, requested *api.Kind, op, sub string, o api.WriteOptions) *admission.Request {
	return &admission.Request{
		User: u, Node: nodeOf(u), Kind: requested.Stored(), Requested: requested, Operation: op, Subresource: sub, DryRun: o.DryRun,
		Authorize: func(t api.Target, verb string) error {
			return s.authz.Authorize(authz.Attributes{User: u, Verb: verb, Target: t})
		},
	}
}

// prepare defaults and admits r.Object, and returns the changes that must be
// committed with the object. Both callbacks are optional. restore undoes edits that
// this kind of request must not make. track records the managed fields. As in
// Kubernetes, track runs after defaulting but before the server and admission add
// fields; otherwise the manager would own the added fields, and a later
// server-side apply would remove them.
func (s *storeWriter) prepare(
	ctx context.Context, r *admission.Request, restore func(api.Object), track func(api.Object) error,
) ([]store.Change, error) {
	k := r.Kind
	obj := r.Object
	if restore != nil {
		restore(obj)
	}
	if err := checkLengths(r); err != nil {
		return nil, err
	}
	if err := patch.CheckValues(k, obj); err != nil {
		return nil, err
	}
	if k.Default != nil {
		k.Default(obj)
	}
	if track != nil {
		if err := track(obj); err != nil {
			return nil, err
		}
	}
	onCreate := r.Requested.WriteRules().OnCreate
	r.Settle = func(obj api.Object) {
		switch {
		case restore != nil:
			restore(obj)
		case onCreate != nil:
			onCreate(obj)
		}
		if k.Default != nil {
			k.Default(obj)
		}
	}
	if r.Operation == admission.Create && onCreate != nil {
		r.Settle(obj)
	}
	return admitted(ctx, s.admit, r)
}

// admitted runs the plug-ins of a chain and passes their annotations to the audit log.
func admitted(ctx context.Context, c admission.Chain, r *admission.Request) ([]store.Change, error) {
	changes, err := c.Admit(ctx, r)
	for key, value := range r.Annotations {
		audit.FromContext(ctx).Annotate(key, value)
	}
	return changes, err
}

// nodeOf returns the name of the node that u authenticates as, or "" if u is not
// a node.
func nodeOf(u api.User) string {
	if name, ok := authz.NodeName(u); ok {
		return name
	}
	return ""
}

// manager returns the field manager for managedFields. Wherry's own components
// use the names of their Kubernetes counterparts.
func manager(u api.User, o api.WriteOptions) string {
	switch {
	case nodeOf(u) != "": // a node must not write in another manager's name
		return "kubelet"
	case o.FieldManager != "":
		return o.FieldManager
	case u.Name == "system:kube-scheduler":
		return "kube-scheduler"
	case strings.HasPrefix(u.Name, "system:serviceaccount:kube-system:") && strings.HasSuffix(u.Name, "-controller"):
		return "kube-controller-manager"
	}
	return strings.ToValidUTF8(u.Name[:min(len(u.Name), metavalidation.FieldManagerMaxLength)], "")
}

// commit commits the changes, unless this is a dry run, and returns the object
// as stored.
func (s *storeWriter) commit(
	ctx context.Context, k *api.Kind, obj api.Object, r *api.Record, changes []store.Change, o api.WriteOptions,
) (api.Value, error) {
	obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	if o.DryRun {
		return api.Value{Object: obj}, nil
	}
	revision, err := s.store.Commit(ctx, store.Command{Changes: changes, Priority: priority(obj, r.Key, changes)})
	if err != nil {
		return api.Value{}, err
	}
	stored := *r
	stored.Revision = revision
	return api.Value{Record: &stored}, nil
}

// priority returns the priority of a write on a full disk. The steps of a deletion come first. They include the release of a
// claim's volume. A Node's conditions tell what is wrong, but they change for as long as the disk stays full, and must
// leave room for deletions.
func priority(obj api.Object, key api.Key, changes []store.Change) store.Priority {
	volume, isVolume := obj.(*corev1.PersistentVolume)
	switch {
	case slices.ContainsFunc(changes, func(c store.Change) bool { return c.Key == key && c.If.Absent }):
		return store.PriorityCreate
	case obj.GetDeletionTimestamp() != nil, isVolume && volume.Status.Phase == corev1.VolumeReleased:
		return store.PriorityDelete
	case isVolume, key.Resource == "nodes":
		return store.PriorityStatus
	}
	return store.PriorityUpdate
}

// sameNamespace pins the namespace's revision: the commit fails if the namespace
// was deleted, or its deletion started, after admission. So the namespace
// controller never misses an object.
func sameNamespace(snap *store.Snapshot, name string) store.Change {
	c := store.Change{Op: store.Check, Key: api.Key{Resource: "namespaces", Name: name}}
	if r, ok := snap.Get(c.Key); ok {
		c.If.Revision = r.Revision
	}
	return c
}

// typed checks that a body has the kind that the path names.
func typed(k *api.Kind, obj runtime.Object) (api.Object, error) {
	object, ok := obj.(api.Object)
	if !ok || reflect.TypeOf(object) != reflect.TypeOf(k.New()) {
		return nil, errBody(obj, k.GVK())
	}
	// All custom resources have the same Go type, so only their apiVersion and kind tell them apart.
	if k.Schema != nil && obj.GetObjectKind().GroupVersionKind() != k.GVK() {
		return nil, errBody(obj, k.GVK())
	}
	return object, nil
}

// errBody returns the error for a body of the wrong kind.
func errBody(obj runtime.Object, want schema.GroupVersionKind) error {
	if obj != nil {
		if err := api.SameKind(obj.GetObjectKind().GroupVersionKind(), want); err != nil {
			return err
		}
	}
	return apierr.BadRequest("the object provided is unrecognized (must be of type %s)", want.Kind)
}

func errNames(body, url string) error {
	return apierr.BadRequest("the name of the object (%s) does not match the name on the URL (%s)", body, url)
}

// placeIn sets an object's namespace to that of the request.
func placeIn(k *api.Kind, t api.Target, obj api.Object) error {
	if !k.Namespaced {
		obj.SetNamespace("")
		return nil
	}
	if t.Namespace == "" {
		return apierr.BadRequest("an empty namespace may not be set during creation")
	}
	if ns := obj.GetNamespace(); ns != "" && ns != t.Namespace {
		return apierr.BadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	obj.SetNamespace(t.Namespace)
	return nil
}
