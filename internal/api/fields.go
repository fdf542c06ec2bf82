package api

import (
	"maps"
	"slices"
	"unique"

	"google.golang.org/protobuf/encoding/protowire"
)

// Fields holds the values of an object's field selectors. It is immutable, and the zero value has no fields. A pod's fields take a
// sixth of the memory of a map, because all records of a kind share the names.
type Fields struct {
	// names and values are lists of strings in the same order. Each string follows its length, which is a varint.
	names  unique.Handle[string]
	values string
}

// NewFields returns the fields of a map.
func NewFields(m map[string]string) Fields {
	if len(m) == 0 {
		return Fields{}
	}
	sorted := slices.AppendSeq(make([]string, 0, 16), maps.Keys(m))
	slices.Sort(sorted)
	b := make([]byte, 0, 512)
	for _, name := range sorted {
		b = protowire.AppendString(protowire.AppendString(b, name), m[name])
	}
	f, _ := DecodeFields(b)
	return f
}

// DecodeFields decodes the output of AppendTo, and reports whether it is well-formed. The caller may reuse b afterwards.
func DecodeFields(b []byte) (Fields, bool) {
	if len(b) == 0 {
		return Fields{}, true
	}
	names := make([]byte, 0, 256)
	values := make([]byte, 0, 256)
	for len(b) > 0 {
		name, n := protowire.ConsumeBytes(b)
		value, m := protowire.ConsumeBytes(b[max(n, 0):])
		if n < 0 || m < 0 {
			return Fields{}, false
		}
		names = protowire.AppendBytes(names, name)
		values = protowire.AppendBytes(values, value)
		b = b[n+m:]
	}
	return Fields{unique.Make(string(names)), string(values)}, true
}

// AppendTo appends each name and its value to b, sorted by name. Each string follows its length, which is a varint.
func (f Fields) AppendTo(b []byte) []byte {
	f.all(func(name, value string) bool {
		b = protowire.AppendString(protowire.AppendString(b, name), value)
		return true
	})
	return b
}

// Get returns the value of a field, or "" if the field does not exist.
func (f Fields) Get(name string) string {
	value, _ := f.Lookup(name)
	return value
}

// Lookup returns the value of a field, and reports whether the field exists.
func (f Fields) Lookup(name string) (string, bool) {
	for n, value := range f.all {
		if n == name {
			return value, true
		}
	}
	return "", false
}

func (f Fields) all(yield func(name, value string) bool) {
	if f.values == "" {
		return
	}
	for names, values := f.names.Value(), f.values; names != ""; {
		var name, value string
		name, names = cutString(names)
		value, values = cutString(values)
		if !yield(name, value) {
			return
		}
	}
}

// cutString returns the first string of a well-formed list, and the rest of the list.
func cutString(list string) (first, rest string) {
	for i, length := 0, 0; ; i++ {
		length |= int(list[i]&0x7f) << (7 * i)
		if list[i] < 0x80 {
			return list[i+1:][:length], list[i+1+length:]
		}
	}
}
