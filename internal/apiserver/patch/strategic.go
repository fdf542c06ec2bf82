package patch

import (
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/mergepatch"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// strategic stores current, patched with a strategic merge patch, in obj. The
// tags of obj's Go type determine how lists are merged.
func strategic(obj, current runtime.Object, patch []byte, validation string) (warnings []string, err error) {
	before, err := runtime.DefaultUnstructuredConverter.ToUnstructured(current)
	if err != nil {
		return nil, fmt.Errorf("convert the object to patch: %w", err)
	}
	changes := map[string]any{}
	found, err := kjson.UnmarshalStrict(patch, &changes)
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	shown := fmt.Sprintf("%+v", changes) // before the merge modifies it
	after, err := merge(before, changes, obj)
	if err != nil {
		return nil, err
	}
	if err := api.CheckQuantities(after, obj); err != nil {
		return nil, invalid(shown, err)
	}
	err = runtime.DefaultUnstructuredConverter.FromUnstructuredWithValidation(after, obj, validation != api.ValidateIgnore)
	if strict, ok := runtime.AsStrictDecodingError(err); ok {
		found = append(found, strict.Errors()...)
	} else if err != nil {
		return nil, invalid(shown, err)
	}
	warnings, err = api.Strictness(found, validation)
	if err != nil {
		return nil, invalid(shown, err)
	}
	return warnings, nil
}

// merge calls the library, which panics on some patches whose values do not have
// the types that the struct tags imply.
func merge(before, changes map[string]any, schema runtime.Object) (after map[string]any, err error) {
	defer func() {
		if p := recover(); p != nil {
			after = nil
			err = apierr.BadRequest("the strategic merge patch does not fit the object: %v", p)
		}
	}()
	after, err = strategicpatch.StrategicMergeMapPatch(before, changes, schema)
	switch {
	case err == nil:
		return after, nil
	case errors.Is(err, mergepatch.ErrNoListOfLists):
		return nil, unprocessable(err)
	}
	return nil, apierr.BadRequest("%w", err)
}
