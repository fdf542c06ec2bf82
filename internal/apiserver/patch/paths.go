package patch

import (
	"errors"
	"fmt"
	"slices"

	smdschema "sigs.k8s.io/structured-merge-diff/v6/schema"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxPathBytes limits the paths of all values of an object together. The library spells out the whole path, with the keys
// of maps and lists, for each value that has the wrong type or a conflict.
// A definition of 1.5 MB without descriptions can need half of the limit.
const maxPathBytes = 64 << 20

// checkPaths applies maxPathBytes to decoded JSON, which need not match its type. It also refuses maps and lists
// as the keys of a list's items: the library compares keys before it checks their type, and reads a whole map each time.
func checkPaths(t typed.ParseableType, content map[string]any) error {
	m := pathMeter{schema: t.Schema}
	m.add(t.TypeRef, content, 0)
	if m.total > maxPathBytes {
		return errors.New("the keys of maps and lists are too long for the number of fields below them")
	}
	return m.badKey
}

// pathMeter sums the lengths of paths, until they exceed maxPathBytes.
type pathMeter struct {
	schema *smdschema.Schema
	total  int64
	badKey error
}

// add counts a value whose path has the given length, and all values within it.
func (m *pathMeter) add(ref smdschema.TypeRef, content any, length int) {
	m.total += int64(length)
	if m.total > maxPathBytes || m.badKey != nil {
		return
	}
	atom, _ := m.schema.Resolve(ref) // the library reports an unknown type
	switch content := content.(type) {
	case map[string]any:
		for name, entry := range content {
			m.add(entryType(atom.Map, name), entry, length+len(".")+len(name))
		}
	case []any:
		if atom.List == nil {
			return // one error for the whole list
		}
		for _, item := range content {
			if err := m.checkKeys(atom.List, item); err != nil {
				m.badKey = err
				return
			}
			m.add(atom.List.ElementType, item, length+len("[0]")+keyLength(atom.List.Keys, item))
		}
	}
}

// checkKeys returns an error if a key of a list's item, or the default that replaces it, is not a scalar.
func (m *pathMeter) checkKeys(list *smdschema.List, item any) error {
	entries, _ := item.(map[string]any)
	atom, _ := m.schema.Resolve(list.ElementType)
	for _, key := range list.Keys {
		content, given := entries[key]
		if !given && atom.Map != nil {
			f, _ := atom.Map.FindField(key)
			content = f.Default
		}
		switch content.(type) {
		case map[string]any, []any:
			return fmt.Errorf("field %q identifies the items of a list and must be a scalar", key)
		}
	}
	return nil
}

// entryType returns the type of an entry of a map, or the zero type if the schema does not expect the entry.
func entryType(t *smdschema.Map, name string) smdschema.TypeRef {
	if t == nil {
		return smdschema.TypeRef{}
	}
	if f, ok := t.FindField(name); ok {
		return f.Type
	}
	return t.ElementType
}

// keyLength estimates the printed length of the keys of a list's item.
func keyLength(keys []string, item any) int {
	entries, _ := item.(map[string]any)
	length := 0
	for _, key := range keys {
		length += len(key) + len(fmt.Sprintf("=%#v", entries[key]))
	}
	return length
}

// firstErrors shortens the library's list of errors before its text is made, which would be copied and escaped several times.
func firstErrors(v *typed.TypedValue, err error) (*typed.TypedValue, error) {
	if all, ok := errors.AsType[typed.ValidationErrors](err); ok {
		return v, typed.ValidationErrors(slices.Clone(apierr.First(all)))
	}
	return v, err
}
