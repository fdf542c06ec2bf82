package patch

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/structured-merge-diff/v6/value"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxQuantity keeps stored quantities cheap to print, and their canonical forms and sums within what package quantities accepts.
const maxQuantity = 1e100

// CheckValues returns an apierr Invalid error if obj has a value without a valid JSON form, which mainly protobuf bodies can
// contain. The field manager panics on such a value, and a stored one would break every JSON list of the kind.
// It also refuses values that are nested too deeply, because clients could not decode such a list.
func CheckValues(k *api.Kind, obj api.Object) error {
	path, problem := badObjectValue(obj)
	if problem == "" {
		return nil
	}
	return apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), field.ErrorList{
		field.Invalid(field.NewPath(strings.TrimPrefix(path, ".")), field.OmitValueType{}, problem),
	})
}

// badObjectValue is badValue for an object. It checks only the depth of the object's own field sets: the field manager
// replaces malformed sets.
func badObjectValue(obj api.Object) (path, problem string) {
	own := obj.GetManagedFields()
	for i, entry := range own {
		if entry.Time != nil && badTime(entry.Time.Time) != "" {
			return fmt.Sprintf("metadata.managedFields[%d].time", i), badTime(entry.Time.Time)
		}
		if textDeeperThan(entry.FieldsV1.GetRawBytes(), maxFieldSetDepth) {
			return fmt.Sprintf("metadata.managedFields[%d].fieldsV1", i), depthProblem(maxFieldSetDepth)
		}
	}
	if custom, ok := obj.(*api.Dynamic); ok {
		for name, content := range custom.Content {
			if contentDeeperThan(content, maxDepth) {
				return name, depthProblem(maxDepth)
			}
		}
	}
	obj.SetManagedFields(nil)
	defer obj.SetManagedFields(own)
	return badValue(reflect.ValueOf(obj), 0)
}

// badValue returns the path of a value in v that has no valid JSON form, and the reason. The reason is empty if all values are valid.
// depth is the number of structs around v.
func badValue(v reflect.Value, depth int) (path, problem string) {
	switch v.Kind() {
	case reflect.Pointer:
		return badValue(v.Elem(), depth)
	case reflect.Struct:
		return badStruct(v, depth)
	case reflect.Float64:
		if math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0) {
			return "", "must be a finite number"
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			break
		}
		for i := range v.Len() {
			path, problem = badValue(v.Index(i), depth)
			if problem != "" {
				return fmt.Sprintf("[%d]%s", i, path), problem
			}
		}
	case reflect.Map:
		if v.Len() == 0 || v.Type().Elem().Kind() != reflect.Struct {
			break
		}
		for entries := v.MapRange(); entries.Next(); {
			path, problem = badValue(entries.Value(), depth)
			if problem != "" {
				return fmt.Sprintf("[%s]%s", entries.Key(), path), problem
			}
		}
	}
	return "", ""
}

func badStruct(v reflect.Value, depth int) (path, problem string) {
	if depth > maxDepth {
		return "", depthProblem(maxDepth)
	}
	switch v.Type() {
	case reflect.TypeFor[metav1.Time](), reflect.TypeFor[metav1.MicroTime]():
		at, _ := reflect.TypeAssert[time.Time](v.Field(0))
		return "", badTime(at)
	case reflect.TypeFor[resource.Quantity]():
		if q, _ := reflect.TypeAssert[resource.Quantity](v); math.Abs(q.AsApproximateFloat64()) > maxQuantity {
			return "", "must be between -1e100 and 1e100"
		}
		return "", ""
	case reflect.TypeFor[intstr.IntOrString]():
		if n, _ := reflect.TypeAssert[intstr.IntOrString](v); n.Type != intstr.Int && n.Type != intstr.String {
			return "", fmt.Sprintf("type must be 0 (integer) or 1 (string), not %d", n.Type)
		}
		return "", ""
	case reflect.TypeFor[runtime.RawExtension](), reflect.TypeFor[metav1.FieldsV1](), reflect.TypeFor[apiextensionsv1.JSON]():
		return "", badJSON(v)
	}
	for i := range v.NumField() {
		if f := v.Field(i); f.CanInterface() {
			path, problem = badValue(f, depth+1)
			if problem != "" {
				name, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
				return strings.TrimSuffix("."+name, ".") + path, problem // an embedded struct has no name
			}
		}
	}
	return "", ""
}

func badTime(at time.Time) string {
	if year := at.UTC().Year(); year < 0 || year > 9999 {
		return "must be in the years 0 to 9999"
	}
	return ""
}

// badJSON checks a value that holds JSON text. The field manager is stricter than the encoder, except about trailing text.
func badJSON(v reflect.Value) string {
	limit := maxDepth
	if v.Type() == reflect.TypeFor[metav1.FieldsV1]() {
		limit = maxFieldSetDepth
	}
	text, err := json.Marshal(v.Interface())
	if textDeeperThan(text, limit) {
		return depthProblem(limit)
	}
	if !utf8.Valid(text) { // the encoder passes the text on, and strict clients could not decode any list with it
		return "must be valid UTF-8"
	}
	if err == nil {
		_, err = value.TypeReflectEntryOf(v.Type()).ToUnstructured(v)
	}
	if err != nil {
		return "must be valid JSON, without leading space and without numbers beyond the range of a float64"
	}
	return ""
}
