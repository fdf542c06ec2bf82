package admission

import (
	"context"
	"reflect"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
)

// call caches the input and the result of a Plugin.Call.
type call struct {
	object, old api.Object
	result      api.Object
	warnings    []string
	annotations map[string]string
	err         error
}

// call runs p.Call, or repeats its last result if p would get the same request as in the last attempt.
//
// The server makes further attempts on its own: after a conflict, and to confirm a result from a
// possibly stale replica against current data. Like Kubernetes, it calls other servers again only if
// the stored object has changed in the meantime, because their answer may depend on it. If only
// something else changed, such as the namespace or the address of a Service, a client's request leads
// to one call.
func (r *Request) call(ctx context.Context, p Plugin) error {
	last, ok := r.calls[p.Name]
	if !ok && p.Wanted != nil && !p.Wanted(r) {
		return nil
	}
	warnings := r.Warnings
	annotations := r.Annotations
	if !ok || !same(last.object, r.Object) || !same(last.old, r.Old) {
		last = call{object: clone(r.Object), old: r.Old}
		r.Warnings = nil
		r.Annotations = nil
		last.err = p.Call(ctx, r)
		last.result = clone(r.Object)
		last.warnings = r.Warnings
		last.annotations = r.Annotations
		if r.calls == nil {
			r.calls = map[string]call{}
		}
		r.calls[p.Name] = last
	} else if r.Object != nil {
		reflect.ValueOf(r.Object).Elem().Set(reflect.ValueOf(clone(last.result)).Elem())
	}
	r.Warnings = append(warnings, last.warnings...)
	r.Annotations = annotations
	for key, value := range last.annotations {
		r.Annotate(key, value)
	}
	return last.err
}

// same reports whether two objects differ at most in their managed fields, which contain the time of
// the attempt.
func same(a, b api.Object) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	a = clone(a)
	b = clone(b)
	a.SetManagedFields(nil)
	b.SetManagedFields(nil)
	return equality.Semantic.DeepEqual(a, b)
}

func clone(obj api.Object) api.Object {
	if obj == nil {
		return nil
	}
	return obj.DeepCopyObject().(api.Object)
}
