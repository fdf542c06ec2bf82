package patch

import (
	"encoding/json"
	"errors"
	"fmt"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/mergepatch"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/quantities"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// strategic stores current, patched with a strategic merge patch, in obj. The
// tags of obj's Go type determine how lists are merged.
func strategic(obj, current runtime.Object, patch []byte, validation string) (warnings []string, err error) {
	if err := safejson.CheckItems(patch); err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	before, err := runtime.DefaultUnstructuredConverter.ToUnstructured(current)
	if err != nil {
		return nil, fmt.Errorf("convert the object to patch: %w", err)
	}
	changes := map[string]any{}
	found, err := safejson.UnmarshalStrict(patch, &changes)
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	shown := fmt.Sprintf("%+v", changes) // before the merge modifies it
	suspect := hasLongExponent(changes)
	after, err := merge(before, changes, obj)
	if err != nil {
		return nil, err
	}
	// The stored object has been checked. A UID such as 1e234567-… must not change the error of a patch.
	if suspect {
		if err := api.CheckContent(after, obj); err != nil {
			return nil, invalid(shown, err)
		}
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
	tags, err := strategicpatch.NewPatchMetaFromStruct(schema)
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	var meter mergeMeter
	if err := meter.addMaps(tags, operands{live: []any{before}, patches: []any{changes}}); err != nil {
		return nil, err
	}
	after, err = strategicpatch.StrategicMergeMapPatch(before, changes, schema)
	switch {
	case err == nil:
		return after, nil
	case errors.Is(err, mergepatch.ErrNoListOfLists):
		return nil, unprocessable(err)
	}
	return nil, apierr.BadRequest("%w", err)
}

// hasLongExponent reports whether any text in a patch may be a quantity with a long exponent.
func hasLongExponent(changes map[string]any) bool {
	text, err := json.Marshal(changes) // without the escapes of the request
	return err != nil || quantities.CheckJSON(text, func([]byte) error { return quantities.ErrExponent }) != nil
}
