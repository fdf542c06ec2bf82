package grpcapi

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/quantities"
)

// Limits of the search for the value that does not decode. Bytes count too, because each probe repeats the keys above its value.
const (
	maxProbes     = 20_000
	maxProbeBytes = 8 << 20
)

// decodeStrictly refuses unknown fields and wrong values, for which server-side apply would report an internal error.
func decodeStrictly(k *api.Kind, text []byte) (api.Object, error) {
	obj := k.New()
	unknown, err := api.UnmarshalStrict(text, obj)
	if err != nil {
		return nil, badValue(k, text, err)
	}
	if len(unknown) == 0 {
		return obj, nil
	}
	if at, ok := errors.AsType[kjson.FieldError](unknown[0]); ok {
		return nil, apierr.BadField(at.FieldPath(), "unknown field; `wherry explain %s` lists the fields", k.KeyResource())
	}
	return nil, apierr.BadRequest("%w", unknown[0])
}

// badValue returns the error for a document that does not decode, with the path of the value. The decoder's errors have no
// path, or one without keys and indexes, so badValue decodes the parts of the document one by one.
func badValue(k *api.Kind, text []byte, err error) error {
	var content any
	if kjson.UnmarshalCaseSensitivePreserveInts(text, &content) != nil {
		return apierr.BadRequest("%w", err)
	}
	s := &valueSearch{kind: k}
	path, found := s.descend(content, func(part any) any { return part }, err)
	if path == "" {
		return apierr.BadRequest("%w", err)
	}
	return apierr.BadField(strings.TrimPrefix(path, "."), "%s", explainValue(found))
}

type valueSearch struct {
	kind   *api.Kind
	probes int
	bytes  int
}

// probe decodes a document.
func (s *valueSearch) probe(document any) error {
	s.probes++
	text, err := json.Marshal(document)
	s.bytes += len(text)
	if err == nil {
		_, err = api.UnmarshalStrict(text, s.kind.New())
	}
	return err
}

// descend returns the path of the part of value that causes err, and the error for that part. embed returns a document that has
// only its argument, in the place of value.
func (s *valueSearch) descend(value any, embed func(any) any, err error) (string, error) {
	type part struct {
		path  string
		value any
		embed func(any) any
	}
	var parts []part
	var empty any
	switch container := value.(type) {
	case map[string]any:
		empty = map[string]any{}
		for _, key := range slices.Sorted(maps.Keys(container)) {
			parts = append(parts, part{"." + key, container[key], func(v any) any { return embed(map[string]any{key: v}) }})
		}
	case []any:
		empty = []any{}
		for i, item := range container[:min(len(container), maxProbes)] { // the search would end before further items
			parts = append(parts, part{fmt.Sprintf("[%d]", i), item, func(v any) any { return embed([]any{v}) }})
		}
	}
	if len(parts) == 0 || s.probe(embed(empty)) != nil { // the value itself has the wrong type
		return "", err
	}
	for _, p := range parts {
		if s.probes >= maxProbes || s.bytes >= maxProbeBytes {
			break
		}
		if partErr := s.probe(p.embed(p.value)); partErr != nil {
			rest, found := s.descend(p.value, p.embed, partErr)
			return p.path + rest, found
		}
	}
	return "", err
}

// explainValue says what is wrong with a value. It does not quote the value, which may be secret.
func explainValue(err error) string {
	_, notBase64 := errors.AsType[base64.CorruptInputError](err)
	mismatch, wrongType := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case errors.Is(err, quantities.ErrExponent):
		return quantities.ErrExponent.Error()
	case errors.Is(err, resource.ErrFormatWrong), errors.Is(err, resource.ErrSuffix), errors.Is(err, resource.ErrNumeric):
		return "must be a quantity, such as 500m, 64Mi or 2Gi"
	case notBase64:
		return "must be base64; a Secret takes plain text in stringData"
	case !wrongType:
		return err.Error()
	}
	switch mismatch.Type.Kind() {
	case reflect.String:
		return "must be a string: put it in quotes"
	case reflect.Bool:
		return "must be true or false, without quotes"
	case reflect.Int32, reflect.Int64:
		return "must be an integer, without quotes"
	case reflect.Slice:
		return "must be a list"
	case reflect.Struct, reflect.Map:
		return "must be an object"
	default:
		return err.Error()
	}
}
