package api

import (
	"reflect"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxDepth is the maximum nesting depth of protobuf messages from clients, the same as for JSON.
// The decoders are recursive, and deeper messages could exhaust the stack.
const maxDepth = 1000

// nesting maps Go types to the shapes of their messages.
type nesting map[reflect.Type]*shape

// shape describes the fields of a message that contain messages.
type shape struct {
	fields map[protowire.Number]*shape
	// endless is set if messages of this type can be nested to any depth.
	endless bool
}

// endless returns the shape of a message type if its messages can be nested to any depth, otherwise
// nil.
func (n nesting) endless(of any) *shape {
	if s := n.build(reflect.TypeOf(of).Elem(), map[reflect.Type]bool{}); s.endless {
		return s
	}
	return nil
}

func (n nesting) build(t reflect.Type, above map[reflect.Type]bool) *shape {
	if s := n[t]; s != nil {
		return s
	}
	s := &shape{fields: map[protowire.Number]*shape{}}
	n[t] = s
	above[t] = true
	defer delete(above, t)
	for i := range t.NumField() {
		number, of, entry := messageField(t.Field(i))
		if of == nil {
			continue
		}
		endless := above[of]
		inner := n.build(of, above)
		if entry { // each map entry is encoded as a message with a key and a value
			inner = &shape{fields: map[protowire.Number]*shape{2: inner}, endless: inner.endless || endless}
		}
		s.fields[number] = inner
		s.endless = s.endless || endless || inner.endless
	}
	return s
}

// messageField returns the number and message type of a field that contains messages.
func messageField(f reflect.StructField) (number protowire.Number, of reflect.Type, entry bool) {
	parts := strings.Split(f.Tag.Get("protobuf"), ",")
	if len(parts) < 2 {
		return 0, nil, false
	}
	n, err := strconv.Atoi(parts[1])
	if err != nil {
		return 0, nil, false
	}
	of = f.Type
	for {
		switch of.Kind() {
		case reflect.Pointer, reflect.Slice:
			of = of.Elem()
			continue
		case reflect.Map:
			of = of.Elem()
			entry = true
			continue
		case reflect.Struct:
			return protowire.Number(n), of, entry
		}
		return 0, nil, false
	}
}

// CheckDepth rejects protobuf bodies that are nested too deeply to be decoded safely. It accepts other
// media types and malformed documents, which the decoder checks.
func (k *Kind) CheckDepth(mediaType string, body []byte) error {
	if k.shape == nil || mediaType != MediaProtobuf {
		return nil
	}
	_, raw, err := unwrapProtobuf(body)
	if err != nil {
		return nil //nolint:nilerr // the decoder reports it
	}
	return k.shape.checkDepth(raw)
}

// checkDepth checks the nesting iteratively, with an explicit stack.
func (s *shape) checkDepth(msg []byte) error {
	if s == nil {
		return nil
	}
	type level struct {
		shape *shape
		rest  []byte
	}
	stack := []level{{s, msg}}
	for len(stack) > 0 {
		top := &stack[len(stack)-1]
		if len(top.rest) == 0 {
			stack = stack[:len(stack)-1]
			continue
		}
		num, typ, k := protowire.ConsumeTag(top.rest)
		if k < 0 {
			return nil // the decoder reports the error
		}
		m := protowire.ConsumeFieldValue(num, typ, top.rest[k:])
		if m < 0 {
			return nil
		}
		value := top.rest[k : k+m]
		top.rest = top.rest[k+m:]
		inner := top.shape.fields[num]
		if inner == nil || typ != protowire.BytesType {
			continue
		}
		if len(stack) > maxDepth {
			return apierr.BadRequest("messages are nested more than %d deep", maxDepth)
		}
		value, _ = protowire.ConsumeBytes(value)
		stack = append(stack, level{inner, value})
	}
	return nil
}
