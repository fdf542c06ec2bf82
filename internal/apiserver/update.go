package apiserver

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
	"github.com/wherry-project/wherry/internal/store"
)

// write describes a change of an existing object. The change is computed again
// on each try.
type write struct {
	target  api.Target
	options api.WriteOptions
	// change computes the new object from old, which is shared and must not be
	// modified. A resourceVersion or uid in the result must match that of old.
	change func(old api.Object) (api.Object, []string, error)
	// applied means that change records the managed fields itself. Otherwise the
	// server records them for the subresource manages or, if manages is empty, for
	// the target's subresource.
	applied bool
	manages string
	// patch means that the client sends a patch.
	patch bool
	// scale means that the client writes the object as a Scale.
	scale bool
	// brief means that the server has reduced a node's status to the minimum, so checkRoom does not apply.
	brief bool
	// absent returns the object to create if none exists. If absent is nil, the
	// result is a 404.
	absent func() (api.Object, error)
}

// Update implements api.Resources.
func (s *Server) Update(ctx context.Context, u api.User, t api.Target, obj runtime.Object, o api.WriteOptions) (api.Value, error) {
	k, err := s.authorizedKind(u, t, "update")
	if err != nil {
		return api.Value{}, err
	}
	if err := checkUpdate(o); err != nil {
		return api.Value{}, err
	}
	if t.Subresource == "scale" {
		return s.scaler.updateScale(ctx, u, k, t, obj, o)
	}
	object, err := typed(k, obj)
	if err != nil {
		return api.Value{}, err
	}
	if err := placeIn(k, t, object); err != nil {
		return api.Value{}, err
	}
	if object.GetName() == "" {
		return api.Value{}, apierr.BadRequest("name must be provided")
	}
	if object.GetName() != t.Name {
		return api.Value{}, errNames(object.GetName(), t.Name)
	}
	w := write{target: t, options: o, change: func(old api.Object) (api.Object, []string, error) {
		obj, err := stored(ctx, k, object.DeepCopyObject().(api.Object), old)
		return obj, nil, err
	}}
	if k.CreateOnUpdate && t.Subresource == "" {
		w.absent = func() (api.Object, error) { return s.put(ctx, u, k, t, object) }
	}
	v, err := s.writer.modify(ctx, u, k, w)
	return s.toRequestVersion(ctx, k, v, err)
}

// put returns the object to create for an update of a missing object, if the
// kind allows that.
func (s *Server) put(ctx context.Context, u api.User, k *api.Kind, t api.Target, object api.Object) (api.Object, error) {
	if err := s.Authorize(u, t, "create"); err != nil {
		return nil, err
	}
	if uid := object.GetUID(); uid != "" {
		return nil, apierr.Conflict(k.KeyResource(), t.Name,
			//nolint:staticcheck // Kubernetes' text
			fmt.Errorf("Precondition failed: UID in precondition: %v, UID in object meta: ", uid))
	}
	obj := object.DeepCopyObject().(api.Object)
	obj.SetResourceVersion("")
	return stored(ctx, k, obj, nil)
}

// Patch implements api.Resources.
func (s *Server) Patch(
	ctx context.Context, u api.User, t api.Target, pt types.PatchType, body []byte, o api.WriteOptions,
) (api.Value, error) {
	k, err := s.authorizedKind(u, t, "patch")
	if err != nil {
		return api.Value{}, err
	}
	if err := checkPatch(o, pt); err != nil {
		return api.Value{}, err
	}
	var repeated []string
	if pt == types.ApplyPatchType {
		// An apply also owns the fields that it merely repeats, so a node could keep a label that an administrator withdraws.
		if nodeOf(u) != "" && k.KeyResource() != "csinodes.storage.k8s.io" {
			return api.Value{}, apierr.Forbidden(k.KeyResource(), t.Name, errors.New("a node may apply only its CSINode"))
		}
		if err := safeyaml.Check(body); err != nil { // several decoders read the patch
			return api.Value{}, apierr.BadRequest("error decoding YAML: %w", err)
		}
		if repeated, err = patch.Repeated(body, o.FieldValidation); err != nil {
			return api.Value{}, err
		}
	}
	v, err := s.patch(ctx, u, k, t, pt, body, o)
	v.Warnings = append(repeated, v.Warnings...)
	return v, err
}

func (s *Server) patch(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, pt types.PatchType, body []byte, o api.WriteOptions,
) (api.Value, error) {
	if t.Subresource == "scale" {
		return s.scaler.patchScale(ctx, u, k, t, pt, body, o)
	}
	w := write{target: t, options: o, applied: pt == types.ApplyPatchType, change: func(old api.Object) (api.Object, []string, error) {
		return s.patched(ctx, k, old, t, pt, body, o)
	}}
	w.patch = true
	if pt == types.ApplyPatchType && t.Subresource == "" {
		w.absent = func() (api.Object, error) {
			if err := s.Authorize(u, t, "create"); err != nil {
				return nil, err
			}
			obj, err := s.merge.New(k, t.Namespace, t.Name, body, o)
			if err == nil {
				err = sameName(t, obj)
			}
			if err != nil {
				return nil, err
			}
			return checked(ctx, k, obj, nil)
		}
	}
	v, err := s.writer.modify(ctx, u, k, w)
	return s.toRequestVersion(ctx, k, v, err)
}

// sameName checks that a patched object still has the name and namespace of the
// URL.
func sameName(t api.Target, obj api.Object) error {
	if obj.GetName() != t.Name {
		return errNames(obj.GetName(), t.Name)
	}
	if obj.GetNamespace() != t.Namespace {
		return apierr.BadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	return nil
}

// patched applies a patch to old. If the patch does not set a resourceVersion,
// the result keeps that of old, so that the server can retry after a
// conflict.
func (s *Server) patched(
	ctx context.Context, k *api.Kind, old api.Object, t api.Target, pt types.PatchType, body []byte, o api.WriteOptions,
) (obj api.Object, warnings []string, err error) {
	if pt == types.ApplyPatchType {
		live := old
		if o.AdoptClientSide {
			if live, err = patch.AdoptClientSide(old, o.FieldManager); err != nil {
				return nil, nil, err
			}
		}
		if obj, err = s.merge.Apply(k, live, body, o.FieldManager, t.Subresource, o.Force); err == nil {
			obj, err = checked(ctx, k, obj, old)
		}
	} else if obj, err = k.FromStored(ctx, old); err == nil {
		if obj, warnings, err = s.merge.Patch(k, obj, pt, body, o.FieldValidation); err == nil {
			obj, err = stored(ctx, k, obj, old)
		}
	}
	if err != nil {
		return nil, nil, err
	}
	return obj, warnings, sameName(t, obj)
}

// checked validates the result of a server-side apply by the rules of the request
// version. obj has the storage version.
func checked(ctx context.Context, k *api.Kind, obj, old api.Object) (api.Object, error) {
	if k.As == nil {
		return obj, nil
	}
	shown, err := k.FromStored(ctx, obj)
	if err != nil {
		return nil, err
	}
	return stored(ctx, k, shown, old)
}

// modify changes an object and retries on conflict. requested is the kind in the
// request version; the object is read, changed and returned in the storage
// version.
func (s *storeWriter) modify(ctx context.Context, u api.User, requested *api.Kind, w write) (v api.Value, err error) {
	k := requested.Stored()
	key := k.Key(w.target.Namespace, w.target.Name)
	asked := s.request(u, requested, admission.Update, w.target.Subresource, w.options)
	asked.Options = updateOptions(w.options)
	asked.Scale = w.scale
	asked.Patch = w.patch
	err = s.attempt(ctx, key, func(snap *store.Snapshot) (bool, error) {
		snap = assuming(snap, w.options)
		r, ok := snap.Get(key)
		if !ok && w.absent == nil {
			return false, apierr.NotFound(k.KeyResource(), key.Name)
		}
		if !ok {
			obj, err := w.absent()
			if err != nil {
				return false, err
			}
			v, err = s.insert(ctx, u, requested, obj, w.options, w.applied)
			if errors.Is(err, apierr.ErrAlreadyExists) {
				err = &store.CompareError{Key: key} // created concurrently: change that object instead
			}
			v.Created = err == nil
			return true, err
		}
		old, err := s.codec.DecodeAs(k, r)
		if err != nil {
			return false, err
		}
		obj, decoded, err := w.change(old)
		if err != nil {
			return false, err
		}
		var settled bool
		asked.Object = obj
		asked.Old = old
		asked.Snapshot = snap
		v, settled, err = s.replace(ctx, asked, requested, r, w)
		if len(decoded) > 0 {
			v.Warnings = append(decoded, v.Warnings...)
		}
		return settled, err
	})
	if err != nil {
		return api.Value{}, err
	}
	return v, nil
}

// replace replaces asked.Old, whose record is r, with asked.Object.
func (s *storeWriter) replace(
	ctx context.Context, asked *admission.Request, requested *api.Kind, r *api.Record, w write,
) (api.Value, bool, error) {
	k := asked.Kind
	obj := asked.Object
	old := asked.Old
	sub := w.target.Subresource
	o := w.options
	rules := requested.WriteRules()
	way, _ := rules.Subresource(sub)
	if err := preconditions(k, r, old, obj, sub); err != nil {
		return api.Value{}, false, err
	}
	restore := func(obj api.Object) { rules.Restore(obj, old, sub) }
	var track func(api.Object) error
	if !w.applied {
		track = func(obj api.Object) error {
			if asked.Node != "" { // the owners decide which fields the next apply of another user removes, such as a taint
				obj.SetManagedFields(slices.Clone(old.GetManagedFields()))
			}
			return s.merge.Update(requested, old, obj, manager(asked.User, o), cmp.Or(w.manages, sub))
		}
	}
	changes, err := s.prepare(ctx, asked, restore, track)
	if err != nil {
		return api.Value{}, false, err
	}
	if rules.SpecOf != nil && !way.ByServer && !equality.Semantic.DeepEqual(rules.SpecOf(obj), rules.SpecOf(old)) {
		obj.SetGeneration(old.GetGeneration() + 1)
	}
	// Admission may have undone the only change, which the managed fields have already recorded.
	hasNewTimes := sub == "" && !reflect.DeepEqual(old.GetManagedFields(), obj.GetManagedFields())
	if w.applied || hasNewTimes {
		patch.KeepTimes(old, obj)
	}
	next, err := fitRecord(asked, r, w)
	if err != nil {
		return api.Value{}, false, err
	}
	warned := append(warnings(requested, obj, old, sub), asked.Warnings...)
	if bytes.Equal(next.Full(), r.Full()) && len(changes) == 0 {
		return api.Value{Record: r, Unchanged: true, Warnings: warned}, false, nil
	}
	if o.DryRun { // nothing is written, so the revision does not change
		obj.SetResourceVersion(r.ResourceVersion())
	}
	if releasable(k, obj) {
		v, err := s.remove(ctx, asked, obj, next, r, o)
		v.Warnings = warned
		return v, err == nil, err
	}
	changes = append(changes, store.Change{Op: store.Put, If: store.Cond{Revision: r.Revision}, Key: r.Key, Record: next})
	v, err := s.commit(ctx, k, obj, next, changes, o)
	v.Warnings = warned
	v.Unchanged = w.applied && onlyGainsOwners(old, obj)
	return v, err == nil, err
}

// onlyGainsOwners reports whether obj differs from old only by having managed fields. The first apply of a bare Namespace
// owns no field, so the second apply records "before-first-apply", as in Kubernetes.
func onlyGainsOwners(old, obj api.Object) bool {
	if len(old.GetManagedFields()) > 0 {
		return false
	}
	bare := obj.DeepCopyObject().(api.Object)
	bare.SetManagedFields(nil)
	bare.SetResourceVersion(old.GetResourceVersion())
	return equality.Semantic.DeepEqual(old, bare)
}

// warnings returns the warnings that a writer gets about an object and its kind.
func warnings(requested *api.Kind, obj, old api.Object, sub string) []string {
	var out []string
	if requested.Deprecated != "" {
		out = []string{requested.Deprecated}
	}
	if sub == "" {
		out = append(out, requested.Stored().Warnings(obj, old)...)
	}
	return out
}

// preconditions checks the resourceVersion and uid in obj, if they are set.
func preconditions(k *api.Kind, r *api.Record, old, obj api.Object, sub string) error {
	rv, err := strconv.ParseUint(cmp.Or(obj.GetResourceVersion(), "0"), 10, 64)
	refused := field.NewPath("metadata", "resourceVersion")
	writesObject := sub == "" || sub == "status" // other subresources may be written without a revision
	switch {
	case err != nil:
		return apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), field.ErrorList{
			field.Invalid(refused, obj.GetResourceVersion(), "must be a decimal number")})
	case rv == 0 && k.NeedsRevision && writesObject:
		return apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), field.ErrorList{
			field.Invalid(refused, rv, "must be specified for an update")})
	case rv != 0 && rv != r.Revision:
		return apierr.Conflict(k.KeyResource(), r.Name, nil)
	}
	if uid := obj.GetUID(); uid != "" && uid != old.GetUID() {
		//nolint:staticcheck // Kubernetes' text
		return apierr.Conflict(k.KeyResource(), r.Name, fmt.Errorf("Precondition failed: UID in precondition: %v, UID in object meta: %v",
			uid, old.GetUID()))
	}
	return nil
}
