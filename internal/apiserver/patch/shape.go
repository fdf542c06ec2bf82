package patch

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/structured-merge-diff/v6/value"

	"github.com/wherry-project/wherry/internal/api"
)

// The limits of the cache of shapes. A full cache is cleared.
const (
	maxShapes   = 256
	maxSetBytes = 8 << 10
)

// shapes caches the managed fields of new objects by their shape, which pods of one template have in common, for example.
//
// An object's shape is all that decides which fields its creator owns: which fields and map keys exist, which values differ from
// those of an empty object, and the complete items of lists, since items are identified by their values.
type shapes struct {
	mu      sync.Mutex
	entries map[shapeKey]*metav1.ManagedFieldsEntry // nil if the creator owns no field
}

type shapeKey struct {
	kind                 *api.Kind
	manager, subresource string
	shape                [sha256.Size]byte
}

// track sets the managed fields of a new object that has a Go type and no managed fields. It calls compute, which must set
// them, only for an unknown shape.
func (s *shapes) track(k *api.Kind, obj api.Object, manager, subresource string, compute func() error) error {
	v := reflect.ValueOf(obj).Elem()
	shape, ok := appendShape(make([]byte, 0, 1024), v, value.TypeReflectEntryOf(v.Type()), false)
	if !ok {
		return compute()
	}
	key := shapeKey{k, manager, subresource, sha256.Sum256(shape)}
	s.mu.Lock()
	entry, known := s.entries[key]
	s.mu.Unlock()
	if known {
		if entry != nil {
			now := []metav1.ManagedFieldsEntry{*entry.DeepCopy()}
			now[0].Time.Time = time.Now().UTC()
			obj.SetManagedFields(now)
		}
		return nil
	}
	if err := compute(); err != nil {
		return err
	}
	if all := obj.GetManagedFields(); len(all) > 0 {
		if all[0].FieldsV1.Size() > maxSetBytes {
			return nil
		}
		entry = all[0].DeepCopy()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.entries == nil || len(s.entries) == maxShapes {
		s.entries = map[shapeKey]*metav1.ManagedFieldsEntry{}
	}
	s.entries[key] = entry
	return nil
}

// appendShape appends the shape of a value, whose type the library describes as t. It reports false for a value that has
// no shape. exact includes all scalars. Different shapes of one type never have the same encoding.
func appendShape(b []byte, v reflect.Value, t *value.TypeReflectCacheEntry, exact bool) (_ []byte, ok bool) {
	switch kind := v.Kind(); {
	case kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice:
		if v.IsNil() {
			return append(b, 0), true
		}
		b = append(b, 1)
	case kind == reflect.Interface:
		return nil, false
	}
	switch kind := v.Kind(); {
	case kind == reflect.Pointer:
		return appendShape(b, v.Elem(), value.TypeReflectEntryOf(v.Type().Elem()), exact)
	case !exact && isTime(v.Type()):
		at, _ := reflect.TypeAssert[time.Time](v.Field(0))
		return appendBool(b, at.IsZero()), true
	case t.CanConvertToUnstructured():
		if v.CanAddr() {
			v = v.Addr()
		}
		text, err := json.Marshal(v.Interface())
		return appendText(b, text), err == nil
	case kind == reflect.Struct:
		for _, f := range t.OrderedFields() {
			field := f.GetFrom(v)
			if f.CanOmit(field) {
				b = append(b, 0)
				continue
			}
			b, ok = appendShape(append(b, 1), field, f.TypeEntry, exact)
			if !ok {
				return nil, false
			}
		}
		return b, true
	case kind == reflect.Map:
		return appendMapShape(b, v, exact)
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		b = binary.AppendUvarint(b, uint64(v.Len()))
		t = value.TypeReflectEntryOf(v.Type().Elem())
		for i := range v.Len() {
			b, ok = appendShape(b, v.Index(i), t, true)
			if !ok {
				return nil, false
			}
		}
		return b, true
	case kind == reflect.Slice && !exact:
		return appendBool(b, v.Len() == 0), true
	case kind == reflect.Slice:
		return appendText(b, v.Bytes()), true
	case !exact || kind == reflect.Bool:
		return appendBool(b, v.IsZero()), true
	case kind == reflect.String:
		return appendText(b, v.String()), true
	case v.CanInt():
		return binary.AppendVarint(b, v.Int()), true
	}
	return nil, false
}

func isTime(t reflect.Type) bool {
	return t == reflect.TypeFor[metav1.Time]() || t == reflect.TypeFor[metav1.MicroTime]()
}

func appendMapShape(b []byte, v reflect.Value, exact bool) (_ []byte, ok bool) {
	keys := v.MapKeys()
	t := value.TypeReflectEntryOf(v.Type().Elem())
	slices.SortFunc(keys, func(x, y reflect.Value) int { return strings.Compare(x.String(), y.String()) })
	b = binary.AppendUvarint(b, uint64(len(keys)))
	for _, key := range keys {
		b, ok = appendShape(appendText(b, key.String()), v.MapIndex(key), t, exact)
		if !ok {
			return nil, false
		}
	}
	return b, true
}

func appendBool(b []byte, is bool) []byte {
	if is {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendText[T string | []byte](b []byte, text T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}
