package assignment

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/wherry-project/wherry/internal/api"
)

// selection selects fields of an encoded message: the whole field if its own selection
// is nil, else parts of it.
type selection map[part]selection

// part is a field, or only the entry of a map that has the key.
type part struct {
	number protowire.Number
	key    string
}

// everything selects all fields of a Kubernetes object except metadata.managedFields.
func everything(object reflect.Type) selection {
	s := fieldsOf(object)
	number, meta := field(object, "metadata")
	s[part{number: number}] = fieldsOf(meta)
	managed, _ := field(meta, "managedFields")
	delete(s[part{number: number}], part{number: managed})
	return s
}

// fieldsOf selects all fields of a message.
func fieldsOf(t reflect.Type) selection {
	s := selection{}
	for i := range t.NumField() {
		if number, ok := numberOf(t.Field(i)); ok {
			s[part{number: number}] = nil
		}
	}
	return s
}

// pick selects fields by their paths, such as status.addresses or metadata.annotations[KEY]. It panics if there is no such
// field.
func pick(object reflect.Type, paths []string) selection {
	s := selection{}
	for _, path := range paths {
		at := s
		t := object
		path, key, _ := strings.Cut(strings.TrimSuffix(path, "]"), "[")
		for {
			name, rest, more := strings.Cut(path, ".")
			number, of := field(t, name)
			if !more {
				at[part{number, key}] = nil
				break
			}
			inner := part{number: number}
			if at[inner] == nil {
				at[inner] = selection{}
			}
			at = at[inner]
			t = of
			path = rest
		}
	}
	return s
}

// field returns the number of a field with the given name in JSON, and the type of its messages.
func field(t reflect.Type, name string) (protowire.Number, reflect.Type) {
	for i := range t.NumField() {
		f := t.Field(i)
		if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); tag != name {
			continue
		}
		if number, ok := numberOf(f); ok {
			of := f.Type
			for of.Kind() == reflect.Pointer || of.Kind() == reflect.Slice {
				of = of.Elem()
			}
			return number, of
		}
	}
	panic(fmt.Sprintf("%s has no field %q", t, name))
}

func numberOf(f reflect.StructField) (protowire.Number, bool) {
	parts := strings.Split(f.Tag.Get("protobuf"), ",")
	if len(parts) < 2 {
		return 0, false
	}
	n, err := strconv.ParseInt(parts[1], 10, 32)
	return protowire.Number(n), err == nil
}

// of returns the selected parts of a record's message, or the whole message if it is malformed: the
// node then reports the decoding error.
func (s selection) of(r *api.Record) []byte {
	message := r.Full()
	if out, ok := s.appendTo(nil, message); ok {
		return out
	}
	return message
}

// appendTo appends the selected parts of a message to out. It reports false if the message is
// malformed.
func (s selection) appendTo(out, message []byte) ([]byte, bool) {
	for len(message) > 0 {
		number, kind, tag := protowire.ConsumeTag(message)
		if tag < 0 {
			return nil, false
		}
		value := protowire.ConsumeFieldValue(number, kind, message[tag:])
		if value < 0 {
			return nil, false
		}
		encoded := message[:tag+value]
		message = message[tag+value:]
		inner, ok := s[part{number: number}]
		isSelectedEntry := !ok && kind == protowire.BytesType && s.hasEntry(number, encoded[tag:])
		if !ok && !isSelectedEntry {
			continue
		}
		if inner == nil || kind != protowire.BytesType {
			out = append(out, encoded...)
			continue
		}
		content, _ := protowire.ConsumeBytes(encoded[tag:])
		start := len(out)
		out, ok = inner.appendTo(out, content)
		if !ok {
			return nil, false
		}
		head := protowire.AppendVarint(protowire.AppendTag(make([]byte, 0, 16), number, kind), uint64(len(out)-start))
		out = slices.Insert(out, start, head...)
	}
	return out, true
}

// hasEntry reports whether a field's encoded value is a selected entry of a map. An entry is a message that begins with its key.
func (s selection) hasEntry(number protowire.Number, value []byte) bool {
	entry, _ := protowire.ConsumeBytes(value)
	_, _, tag := protowire.ConsumeTag(entry)
	if tag < 0 {
		return false
	}
	key, _ := protowire.ConsumeBytes(entry[tag:])
	_, ok := s[part{number, string(key)}]
	return ok
}
