package apiserver

import (
	"context"
	"errors"
	"reflect"
	"strings"

	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// maxNames bounds how many names are generated for one object before the create
// fails.
const maxNames = 8

// Create implements api.Resources. It takes ownership of obj.
func (s *Server) Create(ctx context.Context, u api.User, t api.Target, obj runtime.Object, o api.WriteOptions) (api.Value, error) {
	k, err := s.authorizedKind(u, t, "create")
	if err != nil {
		return api.Value{}, err
	}
	if err := checkCreate(o); err != nil {
		return api.Value{}, err
	}
	if t.Subresource != "" {
		if handle, ok := s.posts[k.KeyResource()+"/"+t.Subresource]; ok {
			warned, err := s.review(ctx, u, k, t, admission.Create, obj, o)
			if err != nil {
				return api.Value{}, err
			}
			v, err := handle(ctx, u, k, t, obj, o)
			v.Warnings = append(v.Warnings, warned...)
			return v, err
		}
		return api.Value{}, errStream(k, t)
	}
	object, err := typed(k, obj)
	if err != nil {
		return api.Value{}, err
	}
	if err := placeIn(k, t, object); err != nil {
		return api.Value{}, err
	}
	if t.Name != "" && object.GetName() != "" && t.Name != object.GetName() {
		return api.Value{}, errNames(object.GetName(), t.Name)
	}
	if object.GetResourceVersion() != "" {
		return api.Value{}, apierr.BadRequest("resourceVersion should not be set on objects to be created")
	}
	if k.Computed {
		return s.createComputed(ctx, u, k, t, object, o)
	}
	if object, err = stored(ctx, k, object, nil); err != nil {
		return api.Value{}, err
	}
	v, err := s.insert(ctx, u, k, object, o, false)
	return s.toRequestVersion(ctx, k, v, err)
}

// insert stores a new object. given has the storage version; requested is the
// kind in the request version. An applied object already has its managed fields.
// insert sets the metadata of given once, so that every attempt is about the same
// object, until a generated name is taken.
func (s *Server) insert(
	ctx context.Context, u api.User, requested *api.Kind, given api.Object, o api.WriteOptions, applied bool,
) (v api.Value, err error) {
	k := requested.Stored()
	s.freshMeta(k, given)
	names, generated := 0, given.GetName() == ""
	generateName(given)
	taken := func(key api.Key) error {
		if names++; names >= maxNames {
			return apierr.NameTaken(k.KeyResource(), key.Name)
		}
		given.SetName("")
		generateName(given)
		return &store.CompareError{Key: key} // try the new name
	}
	r := s.request(u, requested, admission.Create, "", o)
	r.Options = createOptions(o)
	err = s.attempt(ctx, func(snap *store.Snapshot) (bool, error) {
		obj := given.DeepCopyObject().(api.Object)
		r.Object, r.Snapshot = obj, snap
		var track func(api.Object) error
		if !applied {
			track = func(obj api.Object) error { return s.merge.Update(requested, nil, obj, manager(u, o), "") }
		}
		changes, err := s.prepare(ctx, r, nil, track)
		if err != nil {
			return false, err
		}
		key := k.Key(obj.GetNamespace(), obj.GetName())
		if _, there := snap.Get(key); there && !generated {
			return false, apierr.AlreadyExists(k.KeyResource(), obj.GetName())
		} else if there {
			return false, taken(key)
		}
		record, err := k.Record(obj)
		if err != nil {
			return false, err
		}
		changes = append(changes, store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: key, Record: record})
		if k.Namespaced {
			changes = append(changes, sameNamespace(snap, obj.GetNamespace()))
		}
		if v, err = s.commit(ctx, k, obj, record, changes, o); err == nil {
			v.Warnings = append(warnings(requested, obj, nil, ""), r.Warnings...)
		}
		if lost := (*store.CompareError)(nil); generated && errors.As(err, &lost) && lost.Key == key {
			return true, taken(key)
		}
		return err == nil, err
	})
	return v, err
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
	if ok && reflect.TypeOf(object) == reflect.TypeOf(k.New()) && (k.Schema == nil || obj.GetObjectKind().GroupVersionKind() == k.GVK()) {
		return object, nil
	}
	return nil, errBody(obj, k.GVK())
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

// freshMeta sets the metadata of a new object that only the server may set.
func (s *Server) freshMeta(k *api.Kind, obj api.Object) {
	obj.SetUID(uuid.NewUUID())
	obj.SetCreationTimestamp(s.timestamp())
	obj.SetDeletionTimestamp(nil)
	obj.SetDeletionGracePeriodSeconds(nil)
	obj.SetSelfLink("")
	obj.SetGeneration(0)
	if k.SpecOf != nil {
		obj.SetGeneration(1)
	}
}

// generateName sets the name of an object that has only a prefix for it.
func generateName(obj api.Object) {
	if prefix := obj.GetGenerateName(); obj.GetName() == "" && prefix != "" {
		obj.SetName(prefix[:min(len(prefix), 58)] + rand.String(5))
	}
}

// request returns the admission request for a write. requested is the kind in the request version.
func (s *Server) request(u api.User, requested *api.Kind, op, sub string, o api.WriteOptions) *admission.Request {
	return &admission.Request{
		User: u, Node: nodeOf(u), Kind: requested.Stored(), Requested: requested, Operation: op, Subresource: sub, DryRun: o.DryRun,
		Authorize: func(t api.Target, verb string) error { return s.Authorize(u, t, verb) },
	}
}

// prepare defaults and admits r.Object. It returns the changes that must be
// committed together with it. If restore is not nil, it undoes changes that this
// kind of request must not make. If track is not nil, it records who set which
// field. As in Kubernetes, it runs after defaulting and before the server and
// admission add fields: otherwise a manager would own those too, and server-side
// apply would remove them later.
func (s *Server) prepare(
	ctx context.Context, r *admission.Request, restore func(api.Object), track func(api.Object) error,
) ([]store.Change, error) {
	k, obj := r.Kind, r.Object
	if restore != nil {
		restore(obj)
	}
	if k.Default != nil {
		k.Default(obj)
	}
	if track != nil {
		if err := track(obj); err != nil {
			return nil, err
		}
	}
	r.Settle = func(obj api.Object) {
		switch {
		case restore != nil:
			restore(obj)
		case k.OnCreate != nil:
			k.OnCreate(obj)
		}
		if k.Default != nil {
			k.Default(obj)
		}
	}
	if r.Operation == admission.Create && k.OnCreate != nil {
		r.Settle(obj)
	}
	return s.admitted(ctx, s.admit, r)
}

// admitted runs the plug-ins of a chain and passes their annotations to the audit log.
func (s *Server) admitted(ctx context.Context, c admission.Chain, r *admission.Request) ([]store.Change, error) {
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
	case o.FieldManager != "":
		return o.FieldManager
	case nodeOf(u) != "":
		return "kubelet"
	case u.Name == "system:kube-scheduler":
		return "kube-scheduler"
	case strings.HasPrefix(u.Name, "system:serviceaccount:kube-system:") && strings.HasSuffix(u.Name, "-controller"):
		return "kube-controller-manager"
	}
	return strings.ToValidUTF8(u.Name[:min(len(u.Name), metavalidation.FieldManagerMaxLength)], "")
}

// commit commits the changes, unless this is a dry run, and returns the object
// as stored.
func (s *Server) commit(
	ctx context.Context, k *api.Kind, obj api.Object, r *api.Record, changes []store.Change, o api.WriteOptions,
) (api.Value, error) {
	obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	if o.DryRun {
		return api.Value{Object: obj}, nil
	}
	revision, err := s.store.Commit(ctx, store.Command{Changes: changes})
	if err != nil {
		return api.Value{}, err
	}
	stored := *r
	stored.Revision = revision
	return api.Value{Record: &stored}, nil
}
