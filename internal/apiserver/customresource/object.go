package customresource

import (
	"errors"
	"fmt"
	"maps"

	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
)

// Prune implements api.Pruner.
func (v *version) Prune(content map[string]any) (removed []string, err error) {
	s, err := v.schema()
	if err != nil {
		return nil, err
	}
	if roomAfterPaths(maxPathBytes, content, 0) < 0 {
		return nil, errors.New("the keys of maps are too long for the number of fields below them, or an object has too many controllers")
	}
	return s.prune(content, false)
}

// prune removes unknown fields, and null values that the schema does not allow. In embedded objects,
// invalid metadata is an error unless drop is set.
func (s *schema) prune(content map[string]any, drop bool) (removed []string, err error) {
	removed = pruning.PruneWithOptions(content, s.structural, true, structuralschema.UnknownFieldPathOptions{TrackUnknownFieldPaths: !drop})
	defaulting.PruneNonNullableNullsWithoutDefaults(content, s.structural)
	invalid, more := objectmeta.CoerceWithOptions(nil, content, s.structural, false, objectmeta.CoerceOptions{
		DropInvalidFields: drop, ReturnUnknownFieldPaths: !drop,
	})
	if invalid != nil {
		return nil, invalid
	}
	return append(removed, more...), nil
}

// setDefaults implements api.Kind.Default.
func (v *version) setDefaults(obj api.Object) {
	d := obj.(*api.Dynamic)
	s, err := v.schema()
	if err != nil || !s.defaultsFit(d.Content) {
		return // validation reports the error later
	}
	if d.Content == nil {
		d.Content = map[string]any{}
	}
	defaulting.Default(d.Content, s.structural)
}

// read implements api.Kind.OnDecode: the schema may have changed since the object was stored.
func (v *version) read(obj api.Object) {
	d := obj.(*api.Dynamic)
	s, err := v.schema()
	if err != nil {
		return // the object is returned as it was stored
	}
	_, _ = s.prune(d.Content, true) // invalid metadata is dropped, so there is no error
	v.setDefaults(d)
}

// clearStatus implements api.Kind.OnCreate for versions with /status.
func clearStatus(obj api.Object) { delete(obj.(*api.Dynamic).Content, "status") }

// keepStatus implements api.Kind.OnUpdate for versions with /status.
func keepStatus(obj, old api.Object) { copyStatus(obj.(*api.Dynamic), old.(*api.Dynamic)) }

// onlyStatus implements api.Kind.OnStatus.
func onlyStatus(obj, old api.Object) {
	d := obj.(*api.Dynamic)
	next := &api.Dynamic{Content: runtime.DeepCopyJSON(old.(*api.Dynamic).Content)}
	copyStatus(next, d)
	d.Content = next.Content
}

func copyStatus(to, from *api.Dynamic) {
	status, ok := from.Content["status"]
	if !ok {
		delete(to.Content, "status")
		return
	}
	if to.Content == nil {
		to.Content = map[string]any{}
	}
	to.Content["status"] = runtime.DeepCopyJSONValue(status)
}

// withoutStatus implements api.Kind.SpecOf for versions with /status.
func withoutStatus(obj api.Object) any {
	content := maps.Clone(obj.(*api.Dynamic).Content)
	delete(content, "status")
	return content
}

// everything implements api.Kind.SpecOf for versions without /status.
func everything(obj api.Object) any { return obj.(*api.Dynamic).Content }

// valueAt returns the value at a path, and an error if it is of another type.
func valueAt[T any](content map[string]any, path []string) (value T, err error) {
	var at any = content
	for _, name := range path {
		inside, ok := at.(map[string]any)
		if !ok && at != nil {
			return value, fmt.Errorf("the parent of %s is not an object", name)
		}
		at = inside[name]
	}
	if at == nil {
		return value, nil
	}
	value, ok := at.(T)
	if !ok {
		return value, fmt.Errorf("value is a %T, not a %T", at, value)
	}
	return value, nil
}
