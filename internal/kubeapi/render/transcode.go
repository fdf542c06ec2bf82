package render

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// transcoder converts stored protobuf messages to JSON without decoding them to objects. The result has the same bytes as
// encoding/json gives for the decoded object. It can be reused, and then does not allocate for most objects.
type transcoder struct {
	message []byte
	out     []byte
	// fields is a stack. For each open struct, it holds the encoded fields by their index in layout.members.
	fields [][]byte
	// failed is set if a message is malformed, or is not in the form that Marshal writes.
	failed bool
}

// wireField is one field of a message.
type wireField struct {
	number protowire.Number
	typ    protowire.Type
	varint uint64
	bytes  []byte
}

// next returns the first field of a message, and the rest.
func (t *transcoder) next(message []byte) (f wireField, rest []byte) {
	tag, n := protowire.ConsumeVarint(message)
	if n > 0 {
		message = message[n:]
		f.number, f.typ = protowire.DecodeTag(tag)
		if f.typ == protowire.VarintType {
			f.varint, n = protowire.ConsumeVarint(message)
		} else {
			f.bytes, n = protowire.ConsumeBytes(message)
		}
	}
	supported := f.typ == protowire.VarintType || f.typ == protowire.BytesType
	if n < 0 || f.number <= 0 || !supported {
		t.failed = true
		return wireField{}, nil
	}
	return f, message[n:]
}

// members appends the fields of a struct, without braces.
func (t *transcoder) members(l *layout, message []byte) {
	base := len(t.fields)
	t.fields = append(t.fields, make([][]byte, len(l.members))...)
	var last protowire.Number
	for len(message) > 0 {
		f, rest := t.next(message)
		if int(f.number) < len(l.byNumber) && l.byNumber[f.number] > 0 {
			i := int(l.byNumber[f.number]) - 1
			encoded := &t.fields[base+i]
			size := len(message) - len(rest)
			switch {
			case *encoded == nil:
				*encoded = message[:size]
			case f.number == last && l.members[i].repeated():
				*encoded = (*encoded)[:len(*encoded)+size]
			default:
				t.failed = true
			}
		}
		message = rest
		last = f.number
	}
	for i := range l.members {
		if m, encoded := &l.members[i], t.fields[base+i]; encoded != nil || !m.omitEmpty {
			t.member(m, encoded)
		}
	}
	t.fields = t.fields[:base]
}

// member appends a field of a struct. encoded holds all its occurrences in the message.
func (t *transcoder) member(m *member, encoded []byte) {
	f := wireField{typ: m.wireType()}
	if encoded != nil && !m.repeated() {
		f, _ = t.next(encoded)
		empty := !m.pointer && f.varint == 0 && len(f.bytes) == 0
		if m.omitEmpty && empty {
			return
		}
	}
	if m.key == "" {
		t.members(m.layout, f.bytes)
		return
	}
	start := len(t.out)
	t.comma()
	t.out = append(t.out, m.key...)
	switch {
	case encoded == nil && m.nullable():
		t.out = append(t.out, "null"...)
	case m.class == classList:
		t.list(m.elem, encoded)
	case m.class == classMap:
		t.entries(m.elem, encoded)
	default:
		t.value(m.layout, f)
	}
	if m.omitZero && bytes.HasSuffix(t.out, []byte("null")) {
		t.out = t.out[:start]
	}
}

// nullable reports whether the field's zero value is nil, which JSON writes as null.
func (m *member) nullable() bool { return m.pointer || m.repeated() || m.class == classBytes }

// comma appends a comma, unless the next item is the first of an object or array.
func (t *transcoder) comma() {
	if c := t.out[len(t.out)-1]; c != '{' && c != '[' {
		t.out = append(t.out, ',')
	}
}

func (t *transcoder) list(item *layout, encoded []byte) {
	t.out = append(t.out, '[')
	for len(encoded) > 0 {
		var f wireField
		f, encoded = t.next(encoded)
		t.comma()
		t.value(item, f)
	}
	t.out = append(t.out, ']')
}

// entries appends a map. Both encodings sort the entries by key.
func (t *transcoder) entries(item *layout, encoded []byte) {
	t.out = append(t.out, '{')
	for last := []byte(nil); len(encoded) > 0; {
		var entry wireField
		entry, encoded = t.next(encoded)
		key, rest := t.next(entry.bytes)
		value := wireField{number: 2, typ: item.wireType()}
		if len(rest) > 0 {
			value, rest = t.next(rest)
		}
		isPair := key.number == 1 && value.number == 2 && len(rest) == 0
		ascends := last == nil || bytes.Compare(last, key.bytes) < 0
		if !isPair || !ascends {
			t.failed = true
		}
		t.comma()
		t.text(key.bytes)
		t.out = append(t.out, ':')
		if item.class == classOpaque && item.typ.Kind() == reflect.Slice && len(value.bytes) == 0 {
			t.out = append(t.out, "[]"...) // the decoder leaves no list in a map nil
		} else {
			t.value(item, value)
		}
		last = key.bytes
	}
	t.out = append(t.out, '}')
}

// value appends a value that is neither a list nor a map.
func (t *transcoder) value(l *layout, f wireField) {
	if f.typ != l.wireType() {
		t.failed = true
		return
	}
	switch l.class {
	case classString:
		t.text(f.bytes)
	case classBytes:
		t.out = append(base64.StdEncoding.AppendEncode(append(t.out, '"'), f.bytes), '"')
	case classBool:
		t.out = strconv.AppendBool(t.out, f.varint != 0)
	case classInt:
		t.out = strconv.AppendInt(t.out, int64(f.varint), 10)
	case classStruct:
		t.out = append(t.out, '{')
		t.members(l, f.bytes)
		t.out = append(t.out, '}')
	case classTime:
		t.time(f.bytes)
	case classFieldSet:
		if raw, rest := t.optional(f.bytes); len(rest) == 0 && plainFieldSet(raw.bytes) {
			t.out = append(t.out, raw.bytes...)
			return
		}
		fallthrough
	default:
		v := reflect.New(l.typ).Interface().(protoMessage)
		t.failed = t.failed || v.Unmarshal(f.bytes) != nil
		t.marshal(v)
	}
}

// optional returns field 1 of a message, or a zero field if the message does not begin with it.
func (t *transcoder) optional(message []byte) (f wireField, rest []byte) {
	if len(message) > 0 {
		f, rest = t.next(message)
		if f.number == 1 {
			return f, rest
		}
	}
	return wireField{}, message
}

// time appends a metav1.Time, whose field 1 holds the seconds.
func (t *transcoder) time(message []byte) {
	seconds, _ := t.optional(message)
	if at := time.Unix(int64(seconds.varint), 0); len(message) > 0 && !at.IsZero() {
		t.out = append(at.UTC().AppendFormat(append(t.out, '"'), time.RFC3339), '"')
		return
	}
	t.out = append(t.out, "null"...)
}

func (t *transcoder) text(s []byte) {
	for _, c := range s {
		if !unescaped[c] {
			t.marshal(string(s))
			return
		}
	}
	t.out = append(append(append(t.out, '"'), s...), '"')
}

func (t *transcoder) marshal(v any) {
	b, err := json.Marshal(v)
	t.out = append(t.out, b...)
	t.failed = t.failed || err != nil
}

// unescaped holds the ASCII characters that encoding/json copies into a string as they are.
var unescaped = func() (set [256]bool) {
	for c := ' '; c <= '~'; c++ {
		set[c] = c != '"' && c != '\\' && c != '<' && c != '>' && c != '&'
	}
	return set
}()

// plainFieldSet reports whether b is valid JSON that encoding/json would copy as it is. It accepts only objects whose values
// are objects, as in managedFields.
func plainFieldSet(b []byte) bool {
	depth := 0
	last := byte(':')
	for i := 0; i < len(b); i++ {
		c := b[i]
		mayClose := last == '{' || last == '}'
		switch {
		case c == '{' && last == ':' && depth < 1000:
			depth++
		case c == '}' && mayClose && depth > 0:
			depth--
		case c == ',' && last == '}' && depth > 0, c == ':' && last == '"':
		case c == '"' && last == '{', c == '"' && last == ',':
			for i++; i < len(b) && b[i] != '"'; i++ {
				if b[i] == '\\' && i+1 < len(b) && escapesItself(b[i+1]) {
					i++
				} else if !unescaped[b[i]] {
					return false
				}
			}
		default:
			return false
		}
		last = c
	}
	return depth == 0 && last == '}'
}

// escapesItself reports whether JSON writes c as a backslash and c.
func escapesItself(c byte) bool { return c == '"' || c == '\\' }
