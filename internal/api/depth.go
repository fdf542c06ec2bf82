package api

import (
	"reflect"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// maxDepth is the maximum nesting depth of protobuf messages from clients, the same as for JSON.
// The decoders are recursive, and deeper messages could exhaust the stack.
const maxDepth = 1000

// nesting maps Go types to the shapes of their messages.
type nesting map[reflect.Type]*shape

// shape describes the fields of a message that contain messages.
type shape struct {
	fields map[protowire.Number]*shape
	// lists has the repeated fields of any type.
	lists map[protowire.Number]bool
	// texts has the fields that contain strings.
	texts map[protowire.Number]bool
	// entry is set for an entry of a map, which is encoded as a message with a key and a value.
	entry bool
}

// shapeCache caches the results of shapeOf.
var shapeCache sync.Map

// shapeOf returns the shape of a message type.
func shapeOf(t reflect.Type) *shape {
	if s, ok := shapeCache.Load(t); ok {
		return s.(*shape)
	}
	s := nesting{}.build(t)
	shapeCache.Store(t, s)
	return s
}

// build returns the shape of a field's type, or nil if the field contains no messages.
func (n nesting) build(t reflect.Type) *shape {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer, kind == reflect.Slice:
		return n.build(t.Elem())
	case kind == reflect.Map:
		return &shape{
			fields: map[protowire.Number]*shape{2: n.build(t.Elem())},
			texts:  map[protowire.Number]bool{1: true, 2: isText(t.Elem())},
			entry:  true,
		}
	case kind != reflect.Struct:
		return nil
	}
	if s := n[t]; s != nil {
		return s
	}
	s := &shape{fields: map[protowire.Number]*shape{}, lists: map[protowire.Number]bool{}, texts: map[protowire.Number]bool{}}
	n[t] = s
	for i := range t.NumField() {
		parts := strings.Split(t.Field(i).Tag.Get("protobuf"), ",")
		if len(parts) < 2 {
			continue
		}
		if number, err := strconv.Atoi(parts[1]); err == nil {
			f := t.Field(i).Type
			s.fields[protowire.Number(number)] = n.build(f)
			s.lists[protowire.Number(number)] = f.Kind() == reflect.Slice && f.Elem().Kind() != reflect.Uint8
			s.texts[protowire.Number(number)] = isText(f)
		}
	}
	return s
}

// isText reports whether a field of type t is encoded as strings.
func isText(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		return isText(t.Elem())
	}
	return t.Kind() == reflect.String
}

// check rejects a message that is nested too deeply, has more than maxItems items in its lists, or is malformed. It cannot leave
// malformed messages to Kubernetes' decoders, which accept some of them and would then read what no check has seen.
// badText reports whether a string is not valid UTF-8.
func (s *shape) check(msg []byte, maxItems int) (badText bool, err error) {
	if s == nil {
		return false, nil
	}
	type level struct {
		shape *shape
		rest  []byte
	}
	stack := append(make([]level, 0, 16), level{s, msg})
	items := 0
	for len(stack) > 0 {
		top := &stack[len(stack)-1]
		if len(top.rest) == 0 {
			stack = stack[:len(stack)-1]
			continue
		}
		num, typ, k := protowire.ConsumeTag(top.rest)
		if k < 0 {
			return false, apierr.BadRequest("malformed message: %v", protowire.ParseError(k))
		}
		m := protowire.ConsumeFieldValue(num, typ, top.rest[k:])
		if m < 0 {
			return false, apierr.BadRequest("malformed message: %v", protowire.ParseError(m))
		}
		// The decoders ignore the wire types in an entry: they would take a number for a length, and read beyond the entry.
		if top.shape.entry && typ != protowire.BytesType {
			return false, apierr.BadRequest("malformed message: wire type %d in an entry of a map", typ)
		}
		if top.shape.lists[num] {
			items++
		}
		if items > maxItems {
			return false, apierr.BadRequest("%w", safejson.ErrItems)
		}
		value := top.rest[k : k+m]
		top.rest = top.rest[k+m:]
		inner := top.shape.fields[num]
		if typ != protowire.BytesType {
			continue
		}
		value, _ = protowire.ConsumeBytes(value)
		if inner == nil {
			if top.shape.texts[num] && !utf8.Valid(value) {
				badText = true
			}
			continue
		}
		if len(stack) > maxDepth {
			return false, apierr.BadRequest("messages are nested more than %d deep", maxDepth)
		}
		stack = append(stack, level{inner, value})
	}
	return badText, nil
}
