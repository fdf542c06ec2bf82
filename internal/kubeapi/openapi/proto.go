package openapi

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// The protobuf formats are gnostic's messages openapi.v2 and openapi.v3. This
// file encodes the fields that our documents use. gnostic itself would first
// parse the whole JSON as YAML, which takes a hundred times the document's size
// in memory.

// wire is a protobuf message under construction. Fields are written in the order
// of the calls, and absent values are omitted.
type wire []byte

func (w *wire) text(num protowire.Number, v any) {
	if s, ok := v.(string); ok && s != "" {
		*w = protowire.AppendString(protowire.AppendTag(*w, num, protowire.BytesType), s)
	}
}

func (w *wire) texts(num protowire.Number, v any) {
	switch list := v.(type) {
	case []string:
		for _, s := range list {
			w.text(num, s)
		}
	case []any:
		for _, s := range list {
			w.text(num, s)
		}
	}
}

func (w *wire) flag(num protowire.Number, v any) {
	if b, ok := v.(bool); ok && b {
		*w = protowire.AppendVarint(protowire.AppendTag(*w, num, protowire.VarintType), 1)
	}
}

// message writes a message, even if it is empty.
func (w *wire) message(num protowire.Number, m []byte) {
	*w = protowire.AppendBytes(protowire.AppendTag(*w, num, protowire.BytesType), m)
}

// sub writes the message of a node, if the node exists.
func (w *wire) sub(num protowire.Number, v any, encode func(node) []byte) {
	if n, ok := v.(node); ok {
		w.message(num, encode(n))
	}
}

// each writes a message for every node in a list.
func (w *wire) each(num protowire.Number, v any, encode func(node) []byte) {
	list, _ := v.([]any)
	for _, e := range list {
		w.sub(num, e, encode)
	}
}

// entries writes a name and a message for every entry of a node, sorted by name.
func (w *wire) entries(num protowire.Number, v any, encode func(node) []byte) {
	n, _ := v.(node)
	for _, name := range slices.Sorted(maps.Keys(n)) {
		child, ok := n[name].(node)
		if !ok {
			continue
		}
		var e wire
		e.text(1, name)
		e.message(2, encode(child))
		w.message(num, e)
	}
}

// extensions writes the entries whose names start with x-. Their values must be
// YAML; JSON is valid YAML.
func (w *wire) extensions(num protowire.Number, n node) {
	for _, name := range slices.Sorted(maps.Keys(n)) {
		if !strings.HasPrefix(name, "x-") {
			continue
		}
		text, err := json.Marshal(n[name])
		if err != nil {
			continue // impossible: n holds only JSON values
		}
		var value, e wire
		value.text(2, string(text))
		e.text(1, name)
		e.message(2, value)
		w.message(num, e)
	}
}

// decimal writes a floating-point number.
func (w *wire) decimal(num protowire.Number, v any) {
	if f, ok := v.(float64); ok && f != 0 {
		*w = protowire.AppendFixed64(protowire.AppendTag(*w, num, protowire.Fixed64Type), math.Float64bits(f))
	}
}

// count writes an integer that is not negative.
func (w *wire) count(num protowire.Number, v any) {
	if f, ok := v.(float64); ok && f > 0 {
		*w = protowire.AppendVarint(protowire.AppendTag(*w, num, protowire.VarintType), uint64(f))
	}
}

// value writes an arbitrary value as YAML; JSON is valid YAML.
func (w *wire) value(num protowire.Number, v any) {
	text, err := json.Marshal(v)
	if err != nil || v == nil {
		return // impossible: v was parsed from JSON
	}
	var any wire
	any.text(2, string(text))
	w.message(num, any)
}

// limits writes the restrictions of a schema on its values, except the required
// fields. The formats number these 13 fields alike, beginning with multipleOf.
func (w *wire) limits(multipleOf protowire.Number, n node) {
	w.decimal(multipleOf, n["multipleOf"])
	w.decimal(multipleOf+1, n["maximum"])
	w.flag(multipleOf+2, n["exclusiveMaximum"])
	w.decimal(multipleOf+3, n["minimum"])
	w.flag(multipleOf+4, n["exclusiveMinimum"])
	w.count(multipleOf+5, n["maxLength"])
	w.count(multipleOf+6, n["minLength"])
	w.text(multipleOf+7, n["pattern"])
	w.count(multipleOf+8, n["maxItems"])
	w.count(multipleOf+9, n["minItems"])
	w.flag(multipleOf+10, n["uniqueItems"])
	w.count(multipleOf+11, n["maxProperties"])
	w.count(multipleOf+12, n["minProperties"])
}

// wrapped returns an encoder that wraps the message of encode in field 1.
func wrapped(encode func(node) []byte) func(node) []byte {
	return func(n node) []byte {
		var w wire
		w.message(1, encode(n))
		return w
	}
}

// map1 returns an encoder for a message with named entries in field 1.
func map1(encode func(node) []byte) func(node) []byte {
	return func(n node) []byte {
		var w wire
		w.entries(1, n, encode)
		return w
	}
}
