package apiserver

import (
	"context"
	"errors"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/admission/dynamic"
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
			warned, err := s.admitBody(ctx, u, k, t, admission.Create, obj, o)
			if err != nil {
				return api.Value{}, err
			}
			v, err := handle(ctx, u, k, t, obj, o)
			v.Warnings = append(v.Warnings, warned...)
			return v, err
		}
		return api.Value{}, errMethod()
	}
	object, err := typed(k, obj)
	if err != nil {
		return api.Value{}, err
	}
	if err := placeIn(k, t, object); err != nil {
		return api.Value{}, err
	}
	// The request was authorized for the target's name, so the object must not get a generated name either.
	choosesName := object.GetName() != "" || object.GetGenerateName() != ""
	if t.Name != "" && choosesName && t.Name != object.GetName() {
		return api.Value{}, errNames(object.GetName(), t.Name)
	}
	if k.Computed {
		return s.createUnstored(ctx, u, k, t, object, o)
	}
	if object, err = stored(ctx, k, object, nil); err != nil {
		return api.Value{}, err
	}
	v, err := s.writer.insert(ctx, u, k, object, o, false)
	return s.toRequestVersion(ctx, k, v, err)
}

// createUnstored admits and handles an object of a computed kind, such as a Binding.
func (s *Server) createUnstored(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, obj api.Object, o api.WriteOptions,
) (api.Value, error) {
	if dynamic.Exempt(k) { // access and token reviews need no snapshot for admission
		return s.computed.createComputed(ctx, u, k, t, obj, o)
	}
	t.Name = obj.GetName()
	warned, err := s.admitBody(ctx, u, k, t, admission.Create, obj, o)
	if err != nil {
		return api.Value{}, err
	}
	if obj.GetName() != t.Name { // policies were selected by the name before the mutation
		return api.Value{}, errNames(obj.GetName(), t.Name)
	}
	v, err := s.computed.createComputed(ctx, u, k, t, obj, o)
	v.Warnings = append(v.Warnings, warned...)
	return v, err
}

// insert stores a new object. given has the storage version; requested is the
// kind in the request version. applied means that given already has managed fields.
// All attempts use the same UID, and the same generated name unless that name is taken.
func (s *storeWriter) insert(
	ctx context.Context, u api.User, requested *api.Kind, given api.Object, o api.WriteOptions, applied bool,
) (v api.Value, err error) {
	k := requested.Stored()
	s.freshMeta(k, given)
	names := 0
	generated := given.GetName() == ""
	generateName(given)
	taken := func(key api.Key) error {
		names++
		if names >= maxNames {
			return apierr.NameTaken(k.KeyResource(), key.Name)
		}
		given.SetName("")
		generateName(given)
		return &store.CompareError{Key: key} // try the new name
	}
	r := s.request(u, requested, admission.Create, "", o)
	r.Options = createOptions(o)
	err = s.attempt(ctx, k.Key(given.GetNamespace(), given.GetName()), func(snap *store.Snapshot) (bool, error) {
		snap = assuming(snap, o)
		obj := given.DeepCopyObject().(api.Object)
		r.Object = obj
		r.Snapshot = snap
		var track func(api.Object) error
		if !applied {
			track = func(obj api.Object) error {
				if r.Node != "" { // a node chooses no owners, as in replace
					obj.SetManagedFields(nil)
				}
				return s.merge.Update(requested, nil, obj, manager(u, o), "")
			}
		}
		changes, err := s.prepare(ctx, r, nil, track)
		if err != nil {
			return false, err
		}
		if !applied && given.GetResourceVersion() != "" { // after admission, as in Kubernetes: a policy's refusal comes first
			return false, apierr.BadRequest("resourceVersion should not be set on objects to be created")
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
		if err := checkRoom(r.Node, record); err != nil {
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

// freshMeta sets the metadata of a new object that only the server may set.
func (s *storeWriter) freshMeta(k *api.Kind, obj api.Object) {
	obj.SetUID(uuid.NewUUID())
	obj.SetCreationTimestamp(timestamp(s.now()))
	obj.SetDeletionTimestamp(nil)
	obj.SetDeletionGracePeriodSeconds(nil)
	obj.SetSelfLink("")
	obj.SetGeneration(0)
	if k.SpecOf != nil {
		obj.SetGeneration(1)
	}
}

// generateName sets a random name if the object has only metadata.generateName.
func generateName(obj api.Object) {
	if prefix := obj.GetGenerateName(); obj.GetName() == "" && prefix != "" {
		obj.SetName(prefix[:min(len(prefix), 58)] + rand.String(5))
	}
}
