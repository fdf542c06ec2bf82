package render

import (
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// layout describes how the protobuf encoding of a Go type corresponds to its JSON. It is derived from the struct tags.
type layout struct {
	class class
	typ   reflect.Type
	// elem is the layout of the items of a list, or of the values of a map.
	elem *layout
	// members holds the fields of a struct in the order of its JSON.
	members []member
	// byNumber maps a protobuf field number to the index in members plus 1, or to 0 for an unknown field.
	byNumber []uint8
}

type class uint8

const (
	classString class = iota
	classBytes
	classBool
	classInt
	classList
	classMap
	classStruct
	classTime
	classFieldSet
	// classOpaque is a message that is decoded and passed to encoding/json.
	classOpaque
)

// member is a field of a struct.
type member struct {
	*layout
	// key is the quoted name and a colon. It is empty for an embedded struct.
	key                          string
	pointer, omitEmpty, omitZero bool
}

// protoMessage is implemented by pointers to the types that are protobuf messages.
type protoMessage interface{ Unmarshal([]byte) error }

// layouts holds the layouts that were derived so far.
type layouts map[reflect.Type]*layout

// of returns the layout of a type, or nil if the type is not supported.
func (all layouts) of(t reflect.Type) *layout {
	if l := all[t]; l != nil {
		return l
	}
	l := &layout{typ: t}
	isMessage := reflect.PointerTo(t).Implements(reflect.TypeFor[protoMessage]())
	ownJSON := reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]())
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[metav1.Time]():
		l.class = classTime
	case t == reflect.TypeFor[metav1.FieldsV1]():
		l.class = classFieldSet
	case isMessage:
		// Registered first, since a type may contain itself.
		l.class = classOpaque
		all[t] = l
		if kind == reflect.Struct && !ownJSON && all.addMembers(l) {
			l.class = classStruct
		}
	case ownJSON:
		return nil
	case kind == reflect.String:
		l.class = classString
	case kind == reflect.Bool:
		l.class = classBool
	case kind == reflect.Int32, kind == reflect.Int64:
		l.class = classInt
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		l.class = classBytes
	case kind == reflect.Slice, kind == reflect.Map && t.Key().Kind() == reflect.String:
		l.class = classList
		if kind == reflect.Map {
			l.class = classMap
		}
		l.elem = all.of(t.Elem())
		if l.elem == nil || l.elem.repeated() {
			return nil
		}
	default:
		return nil
	}
	all[t] = l
	return l
}

// addMembers adds the fields of a struct to its layout, and reports whether all are supported.
func (all layouts) addMembers(l *layout) bool {
	for f := range l.typ.Fields() {
		if f.Type == reflect.TypeFor[metav1.TypeMeta]() && f.Anonymous && f.Tag.Get("protobuf") == "" {
			continue // not stored, and omitted from the JSON if empty
		}
		m, ok := all.memberOf(f)
		_, tag, _ := strings.Cut(f.Tag.Get("protobuf"), ",")
		tag, _, _ = strings.Cut(tag, ",")
		number, err := strconv.ParseUint(tag, 10, 8)
		if !ok || err != nil {
			return false
		}
		l.members = append(l.members, m)
		l.byNumber = append(l.byNumber, make([]uint8, max(0, int(number)+1-len(l.byNumber)))...)
		l.byNumber[number] = uint8(len(l.members))
	}
	return true
}

// memberOf describes a field, and reports whether the field is supported.
func (all layouts) memberOf(f reflect.StructField) (m member, ok bool) {
	tag := strings.Split(f.Tag.Get("json"), ",")
	name := tag[0]
	options := tag[1:]
	t := f.Type
	m.pointer = t.Kind() == reflect.Pointer
	if m.pointer {
		t = t.Elem()
	}
	m.layout = all.of(t)
	if m.layout == nil || name == "-" || slices.Contains(options, "string") {
		return m, false
	}
	if name == "" {
		return m, f.Anonymous && m.class == classStruct && !m.pointer
	}
	m.key = strconv.Quote(name) + ":"
	omitEmpty := slices.Contains(options, "omitempty")
	omitZero := slices.Contains(options, "omitzero")
	if m.pointer {
		m.omitEmpty = omitEmpty
		return m, !omitZero && !m.repeated()
	}
	m.omitEmpty = omitEmpty && t.Kind() != reflect.Struct
	m.omitZero = omitZero
	// Only a time is known to be zero, and an opaque value is never known to be empty, without decoding it.
	zeroUnknown := omitZero && m.class != classTime
	emptyUnknown := m.omitEmpty && m.class == classOpaque
	return m, !zeroUnknown && !emptyUnknown
}

func (l *layout) repeated() bool { return l.class == classList || l.class == classMap }

// wireType returns the wire type of one value.
func (l *layout) wireType() protowire.Type {
	if l.class == classBool || l.class == classInt {
		return protowire.VarintType
	}
	return protowire.BytesType
}
