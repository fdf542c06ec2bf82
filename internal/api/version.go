package api

import (
	"context"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Conversion makes a kind another version of a stored kind, or the same kind in another group. Such
// a kind has only the rules that are specific to its version: on a write, its Validate and
// ValidateUpdate check the object as the client sent it. Then the object is converted, and the
// stored kind's defaulting, admission and validation follow. Default, OnCreate, OnUpdate, OnStatus,
// SpecOf, Grace and Fields are nil, except for custom resources. Without Columns, the kind uses the stored kind's columns.
type Conversion struct {
	// Of is the stored kind. It is in the same table, and its As is nil.
	Of schema.GroupKind
	// ToStored and FromStored convert objects to the other version. They preserve all their data and do not modify
	// their arguments, but the results may share parts with them. The caller sets TypeMeta. They may call a
	// conversion webhook.
	ToStored, FromStored func(ctx context.Context, objs []Object) ([]Object, error)
	// Labels maps each of FieldNames to the stored kind's name for it.
	Labels map[string]string
}

// Converts returns a Conversion for functions with concrete Go types, without Labels.
func Converts[V, S Object](of schema.GroupKind, to func(V) S, from func(S) V) *Conversion {
	return &Conversion{Of: of, ToStored: eachOf(to), FromStored: eachOf(from)}
}

func eachOf[A, B Object](convert func(A) B) func(context.Context, []Object) ([]Object, error) {
	return func(_ context.Context, objs []Object) ([]Object, error) {
		out := make([]Object, len(objs))
		for i, obj := range objs {
			out[i] = convert(obj.(A))
		}
		return out, nil
	}
}

// Stored returns the kind in the storage version: k itself unless As is set.
func (k *Kind) Stored() *Kind {
	if k.stored != nil {
		return k.stored
	}
	return k
}

// WriteRules returns the kind whose rules separate spec and status in a write of k. Each version of a custom resource
// has its own rules, since only some versions may have /status.
func (k *Kind) WriteRules() *Kind {
	if k.Schema != nil {
		return k
	}
	return k.Stored()
}

// ToStored converts an object of this kind to the stored kind. The result may share parts with obj.
func (k *Kind) ToStored(ctx context.Context, obj Object) (Object, error) {
	if k.As == nil {
		return obj, nil
	}
	out, err := k.As.ToStored(ctx, []Object{obj})
	if err != nil {
		return nil, err
	}
	out[0].GetObjectKind().SetGroupVersionKind(k.Stored().GVK())
	return out[0], nil
}

// FromStored converts an object of the stored kind to this kind. The result may share parts with
// obj.
func (k *Kind) FromStored(ctx context.Context, obj Object) (Object, error) {
	out, err := k.AllFromStored(ctx, []Object{obj})
	if err != nil {
		return nil, err
	}
	return out[0], nil
}

// AllFromStored converts several objects as FromStored does, with at most one request to another server.
func (k *Kind) AllFromStored(ctx context.Context, objs []Object) ([]Object, error) {
	if k.As == nil {
		return objs, nil
	}
	out, err := k.As.FromStored(ctx, objs)
	if err != nil {
		return nil, err
	}
	for _, obj := range out {
		obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	}
	return out, nil
}

// ViewAtOnce bounds the objects that are decoded and converted at the same time.
const ViewAtOnce = 500

// View converts stored records to kind k, which is a version of the records' kind. The keys of the
// results specify k, so that they are decoded as such; they must not be put into a store.
func (c *Codec) View(ctx context.Context, k *Kind, records ...*Record) ([]*Record, error) {
	for _, r := range records {
		if err := r.Readable(); err != nil {
			return nil, err
		}
	}
	switch {
	case k.As != nil:
		return c.converted(ctx, k, records)
	case k.Schema != nil:
		return withVersion(k, records), nil
	}
	return records, nil
}

// withVersion returns copies of records whose keys specify the version of k. The storage version of a custom resource
// can change before the records are decoded.
func withVersion(k *Kind, records []*Record) []*Record {
	resource := k.versionKey()
	out := make([]*Record, len(records))
	for i, r := range records {
		shown := *r
		shown.Resource = resource
		out[i] = &shown
	}
	return out
}

// converted implements View for a kind that is not the storage version.
func (c *Codec) converted(ctx context.Context, k *Kind, records []*Record) ([]*Record, error) {
	out := make([]*Record, 0, len(records))
	for some := range slices.Chunk(records, ViewAtOnce) {
		objs := make([]Object, len(some))
		for i, r := range some {
			var err error
			if objs[i], err = c.DecodeAs(k.Stored(), r); err != nil {
				return nil, err
			}
		}
		shown, err := k.AllFromStored(ctx, objs)
		if err != nil {
			return nil, err
		}
		for i, r := range some {
			shown[i].SetResourceVersion("") // safe: this is never the shared object itself
			b, err := shown[i].Marshal()
			if err != nil {
				return nil, fmt.Errorf("encode %s as %s: %w", r.Key, k.GVK(), err)
			}
			out = append(out, &Record{Key: k.Key(r.Namespace, r.Name), UID: r.UID, Revision: r.Revision, Bytes: b, Index: r.Index})
		}
	}
	return out, nil
}
