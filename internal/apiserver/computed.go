package apiserver

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Computed serves a kind that is not stored (api.Kind.Computed) by computing its
// objects on request. If a function is nil, its verb is answered with "method not
// allowed"; the kind's Verbs should not list that verb. The server calls the
// functions after authorization and takes ownership of the objects that they
// return.
type Computed struct {
	// Create handles a posted object. The server has checked its kind and set its
	// namespace. Create may modify and return it.
	Create func(ctx context.Context, u api.User, t api.Target, obj api.Object, o api.WriteOptions) (api.Object, error)
	// AnswersStatus means that the response to a create is a Status instead of the
	// object.
	AnswersStatus bool
	// Get returns one object, or an apierr NotFound error.
	Get func(ctx context.Context, u api.User, t api.Target) (api.Object, error)
	// List returns the objects of t.Namespace, or of all namespaces if that is
	// empty, in any order. The server applies the selection to the result; List
	// may use it to do less work.
	List func(ctx context.Context, u api.User, t api.Target, sel api.Selection) ([]api.Object, error)
}

// Converted returns the handler that reads the objects of c in another version. c must have Get and List.
func (c Computed) Converted(convert func(api.Object) api.Object) Computed {
	return Computed{
		Get: func(ctx context.Context, u api.User, t api.Target) (api.Object, error) {
			obj, err := c.Get(ctx, u, t)
			if err != nil {
				return nil, err
			}
			return convert(obj), nil
		},
		List: func(ctx context.Context, u api.User, t api.Target, sel api.Selection) ([]api.Object, error) {
			all, err := c.List(ctx, u, t, sel)
			for i, obj := range all {
				all[i] = convert(obj)
			}
			return all, err
		},
	}
}

// computedSet serves the kinds that are not stored.
type computedSet struct {
	handlers map[string]Computed // by resource and group
	reader   *storeReader
}

// computedOf returns the handler of a kind that is not stored.
func (s *computedSet) computedOf(k *api.Kind) (Computed, error) {
	v, ok := s.handlers[k.KeyResource()]
	if !ok {
		return v, apierr.Unavailable("%s are not served by this server", k.KeyResource())
	}
	return v, nil
}

// createComputed handles the creation of a kind that is not stored.
func (s *computedSet) createComputed(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, obj api.Object, o api.WriteOptions,
) (api.Value, error) {
	v, err := s.computedOf(k)
	if err != nil {
		return api.Value{}, err
	}
	if v.Create == nil {
		return api.Value{}, apierr.MethodNotAllowed(k.KeyResource(), "create")
	}
	if err := patch.CheckValues(k, obj); err != nil {
		return api.Value{}, err
	}
	if k.Default != nil {
		k.Default(obj)
	}
	if k.Validate != nil {
		if errs := k.Validate(obj); len(errs) > 0 {
			return api.Value{}, apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), errs)
		}
	}
	out, err := v.Create(ctx, u, t, obj, o)
	if err == nil && v.AnswersStatus {
		return api.Value{Object: created()}, nil
	}
	return computedValue(k, out, err)
}

func (s *computedSet) getComputed(ctx context.Context, u api.User, k *api.Kind, t api.Target) (api.Value, error) {
	v, err := s.computedOf(k)
	if err != nil {
		return api.Value{}, err
	}
	if v.Get == nil {
		return api.Value{}, apierr.MethodNotAllowed(k.KeyResource(), "get")
	}
	out, err := v.Get(ctx, u, t)
	return computedValue(k, out, err)
}

func computedValue(k *api.Kind, obj api.Object, err error) (api.Value, error) {
	if err != nil {
		return api.Value{}, err
	}
	obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	return api.Value{Object: obj}, nil
}

// listComputed lists a kind that is not stored: always the complete list, without
// a revision.
func (s *computedSet) listComputed(ctx context.Context, u api.User, k *api.Kind, t api.Target, o api.ListOptions) (*api.Page, error) {
	if err := checkList(o); err != nil {
		return nil, err
	}
	v, err := s.computedOf(k)
	if err != nil {
		return nil, err
	}
	if v.List == nil {
		return nil, apierr.MethodNotAllowed(k.KeyResource(), "list")
	}
	sel, err := s.reader.selection(ctx, k, t, o.Selection)
	if err != nil {
		return nil, err
	}
	objects, err := v.List(ctx, u, t, o.Selection)
	if err != nil {
		return nil, err
	}
	p := &api.Page{Kind: k}
	for _, obj := range objects {
		r, err := k.Record(obj)
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", k.KeyResource(), err)
		}
		if sel.matches(r) {
			p.Records = append(p.Records, r)
		}
	}
	slices.SortFunc(p.Records, func(a, b *api.Record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return p, nil
}
