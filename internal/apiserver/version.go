package apiserver

import (
	"context"

	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// A request may use another version of a kind than the storage version
// (api.Kind.As). The request is authorized for the group that it names. Inside the
// server, all objects have the storage version, and only managedFields record
// the request version. The functions in this file convert objects at the
// boundary.

// stored converts an object of a request to the storage version, after the
// validation that is specific to the request version. old is nil for a new
// object.
func stored(ctx context.Context, k *api.Kind, obj, old api.Object) (api.Object, error) {
	if k.As == nil {
		return obj, nil
	}
	if k.Schema != nil { // validated later, as part of admission
		k.Default(obj)
		return k.ToStored(ctx, obj)
	}
	var errs field.ErrorList
	if old == nil && k.Validate != nil {
		errs = k.Validate(obj)
	}
	if old != nil && k.ValidateUpdate != nil {
		was, err := k.FromStored(ctx, old)
		if err != nil {
			return nil, err
		}
		errs = append(errs, k.ValidateUpdate(obj, was)...)
	}
	if len(errs) > 0 {
		return nil, apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), errs)
	}
	return k.ToStored(ctx, obj)
}

// toRequestVersion converts a value to the request version.
func (s *Server) toRequestVersion(ctx context.Context, k *api.Kind, v api.Value, err error) (api.Value, error) {
	if err != nil {
		return v, err
	}
	if k.As == nil && v.Record == nil {
		return v, nil
	}
	if v.Record != nil {
		shown, err := s.codec.View(ctx, k, v.Record)
		if err != nil {
			return api.Value{}, err
		}
		v.Record = shown[0]
		if k.As != nil {
			v.Object = nil
		}
		return v, nil
	}
	if obj, ok := v.Object.(api.Object); ok {
		v.Object, err = k.FromStored(ctx, obj)
	}
	return v, err
}

// shownStream converts the events of a watch to the request version.
type shownStream struct {
	api.Stream
	kind  *api.Kind
	codec *api.Codec
}

// Next implements api.Stream.
func (s shownStream) Next(ctx context.Context) ([]api.WatchEvent, error) {
	events, err := s.Stream.Next(ctx)
	if err != nil {
		return nil, err
	}
	var records []*api.Record
	for _, e := range events {
		if e.Record != nil {
			records = append(records, e.Record)
		}
	}
	kind := s.kind
	// The definition of a custom resource may have changed since the watch began.
	if latest, ok := s.codec.Kinds().ByGVK(kind.GVK()); ok {
		kind = latest
	}
	shown, err := s.codec.View(ctx, kind, records...)
	if err != nil {
		return nil, err
	}
	for i := range events {
		if events[i].Record != nil {
			events[i].Record = shown[0]
			shown = shown[1:]
		}
	}
	return events, nil
}

// storedSelection translates the field names of a validated selector to the
// storage version.
func storedSelection(k *api.Kind, sel fields.Selector) (fields.Selector, error) {
	if k.As == nil || sel == nil {
		return sel, nil
	}
	return sel.Transform(func(name, value string) (string, string, error) {
		if to, ok := k.As.Labels[name]; ok {
			return to, value, nil
		}
		return name, value, nil
	})
}
