// Package patch applies patches to objects: JSON patch, merge patch, strategic
// merge patch, and server-side apply, for which it maintains managed fields.
// Errors have Kubernetes' texts and a kind of apierr.
package patch

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

const (
	// maxOperations bounds the number of operations in a JSON patch, as in
	// Kubernetes.
	maxOperations = 10000
	// maxCopied bounds by how many bytes the copy operations of a JSON patch may
	// enlarge an object.
	maxCopied = 3 << 20
	// maxShiftedItems bounds the insertions and removals by index in a JSON patch, times the items that a list can have.
	// The library copies the list each time.
	maxShiftedItems = 100_000_000
)

// boundCopies sets the library's limit, which is a global variable.
var boundCopies = sync.OnceFunc(func() { jsonpatch.AccumulatedCopySizeLimit = maxCopied })

// Patch returns a copy of current with a JSON, merge or strategic merge patch
// applied. Both objects have the version of k, even if it is not the storage
// version. validation is one of the api.Validate constants.
func (f *Fields) Patch(k *api.Kind, current api.Object, pt types.PatchType, patch []byte, validation string) (api.Object, []string, error) {
	if k.Schema != nil && pt == types.StrategicMergePatchType { // a strategic merge needs the struct tags of a Go type
		return nil, nil,
			apierr.UnsupportedMediaType("the body of the request was in an unknown format - accepted media types include: %s, %s, %s",
				types.JSONPatchType, types.MergePatchType, types.ApplyPatchType)
	}
	obj := k.New()
	warnings, err := patchInto(obj, current, pt, patch, validation)
	if err != nil {
		return nil, nil, err
	}
	if got := obj.GetObjectKind().GroupVersionKind(); got != k.GVK() {
		return nil, nil, apierr.BadRequest("the patch changes apiVersion or kind from %s, %s to %s, %s",
			k.APIVersion(), k.Kind, got.GroupVersion(), got.Kind)
	}
	return obj, warnings, nil
}

// Operations stores in obj, which must be empty, the result of a JSON patch of current. Unknown fields are
// dropped.
func Operations(obj, current runtime.Object, patch []byte) error {
	_, err := patchInto(obj, current, types.JSONPatchType, patch, api.ValidateIgnore)
	return err
}

// patchInto stores the patched current in obj, which must be empty.
func patchInto(obj, current runtime.Object, pt types.PatchType, patch []byte, validation string) ([]string, error) {
	switch pt {
	case types.StrategicMergePatchType:
		return strategic(obj, current, patch, validation)
	case types.JSONPatchType, types.MergePatchType:
	default:
		return nil,
			apierr.UnsupportedMediaType("the body of the request was in an unknown format - accepted media types include: %s, %s, %s, %s",
				types.JSONPatchType, types.MergePatchType, types.StrategicMergePatchType, types.ApplyPatchType)
	}
	before, err := json.Marshal(current)
	if err != nil {
		return nil, fmt.Errorf("encode the object to patch: %w", err)
	}
	after, found, err := patchJSON(before, pt, patch)
	if err != nil {
		return nil, err
	}
	more, err := api.UnmarshalStrict(after, obj)
	if err != nil {
		return nil, invalid(string(after), err)
	}
	warnings, err := api.Strictness(append(found, more...), validation)
	if err != nil {
		return nil, invalid(string(after), err)
	}
	return warnings, nil
}

// patchJSON patches a JSON document. It also returns strict-decoding errors in
// the patch.
func patchJSON(doc []byte, pt types.PatchType, patch []byte) (after []byte, found []error, err error) {
	if pt == types.JSONPatchType {
		after, err = operations(doc, patch)
		return after, nil, err
	}
	var v map[string]any
	if found, err = safejson.UnmarshalStrict(patch, &v); err != nil {
		return nil, nil, apierr.BadRequest("error decoding patch: %w", err)
	}
	if limit := patchLevels(len(doc) + len(patch)); textDeeperThan(patch, limit) {
		return nil, nil, patchTooDeep(limit)
	}
	after, err = jsonpatch.MergePatch(doc, patch)
	if err != nil {
		return nil, nil, apierr.BadRequest("%w", err)
	}
	return after, found, nil
}

// operations applies a JSON patch.
func operations(doc, patch []byte) ([]byte, error) {
	boundCopies()
	// Each copy operation would read the white space in a value again, which maxCopied does not count.
	var compact bytes.Buffer
	if err := json.Compact(&compact, patch); err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	ops, err := jsonpatch.DecodePatch(compact.Bytes())
	if err != nil {
		return nil, apierr.BadRequest("%w", err)
	}
	if len(ops) > maxOperations {
		return nil, apierr.TooLarge("The allowed maximum operations in a JSON patch is %d, got %d", maxOperations, len(ops))
	}
	if err := checkOperations(ops, len(doc)+len(patch)); err != nil {
		return nil, err
	}
	items := bytes.Count(doc, []byte(",")) + bytes.Count(patch, []byte(","))
	if shifts(ops)*int64(items) > maxShiftedItems {
		return nil, apierr.TooLarge("at this size, a JSON patch cannot insert or remove so many list items; update the object instead")
	}
	after, err := ops.Apply(doc)
	if err != nil {
		return nil, unprocessable(err)
	}
	return after, nil
}

// shifts counts the insertions and removals at what may be an index of a list.
func shifts(ops jsonpatch.Patch) int64 {
	var n int64
	for _, op := range ops {
		if kind := op.Kind(); kind == "test" || kind == "replace" {
			continue
		}
		path, _ := op.Path() // the library reports a missing path
		from, _ := op.From()
		for _, p := range []string{path, from} {
			if _, err := strconv.Atoi(p[strings.LastIndex(p, "/")+1:]); err == nil {
				n++
			}
		}
	}
	return n
}

// invalid returns the error for a patched object that is not valid for its kind.
func invalid(value string, why error) error {
	return apierr.Invalid("", "", field.ErrorList{field.Invalid(field.NewPath("patch"), value, why.Error())})
}

// unprocessable returns the error for a well-formed patch that cannot be
// applied.
func unprocessable(why error) error {
	e := apierrors.NewGenericServerResponse(http.StatusUnprocessableEntity, "", schema.GroupResource{}, "", why.Error(), 0, false)
	return apierr.FromStatus(e.Status())
}
