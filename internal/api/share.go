package api

import (
	"bytes"
	"slices"
	"unique"

	"google.golang.org/protobuf/encoding/protowire"
)

// piece is a part of a record's message that is shared by many records. It belongs before offset at
// of the record's own bytes.
type piece struct {
	at   int
	text unique.Handle[string]
}

// minPiece is the minimum length of a part that is worth sharing.
const minPiece = 48

// SetBytes sets a record's message; the caller may reuse msg afterwards. The field sets in
// managedFields, which make up most of a small object, are not copied but shared with all records
// in the process that have the same field sets, such as objects created from one template. The
// parts that contain pod addresses differ, and are not shared. Full returns the complete message.
func (r *Record) SetBytes(msg []byte) {
	r.Bytes = nil
	r.pieces = nil
	cuts := fieldSets(msg)
	if len(cuts) == 0 {
		r.Bytes = bytes.Clone(msg)
		return
	}
	shared := 0
	for _, c := range cuts {
		shared += c[1] - c[0]
	}
	r.Bytes = make([]byte, 0, len(msg)-shared)
	r.pieces = make([]piece, len(cuts))
	from := 0
	for i, c := range cuts {
		r.Bytes = append(r.Bytes, msg[from:c[0]]...)
		r.pieces[i] = piece{len(r.Bytes), unique.Make(string(msg[c[0]:c[1]]))}
		from = c[1]
	}
	r.Bytes = append(r.Bytes, msg[from:]...)
}

// AppendTo appends the record's message to b.
func (r *Record) AppendTo(b []byte) []byte { return r.appendFrom(b, 0) }

// appendFrom appends the record's message from an offset on, which must be before the first shared
// part.
func (r *Record) appendFrom(b []byte, from int) []byte {
	for _, p := range r.pieces {
		b = append(b, r.Bytes[from:p.at]...)
		b = append(b, p.text.Value()...)
		from = p.at
	}
	return append(b, r.Bytes[from:]...)
}

// Full returns the record's complete message, including the shared parts. It must not be modified.
func (r *Record) Full() []byte {
	if len(r.pieces) == 0 {
		return r.Bytes
	}
	return r.AppendTo(make([]byte, 0, r.Len()))
}

// Unshared returns a record without shared parts, whose Bytes are the complete message.
func (r *Record) Unshared() *Record {
	if len(r.pieces) == 0 {
		return r
	}
	full := *r
	full.Bytes = r.Full()
	full.pieces = nil
	return &full
}

// Len returns the length of the record's complete message.
func (r *Record) Len() int {
	n := len(r.Bytes)
	for _, p := range r.pieces {
		n += len(p.text.Value())
	}
	return n
}

// same reports whether two records have the same message, split in the same way.
func (r *Record) same(o *Record) bool {
	return bytes.Equal(r.Bytes, o.Bytes) && slices.Equal(r.pieces, o.pieces)
}

// The protobuf fields with a resourceVersion, and on the path to a field set in managedFields.
const (
	metadataField = 1  // of every kind
	revisionField = 6  // of ObjectMeta: resourceVersion
	managedField  = 17 // of ObjectMeta
	setField      = 7  // of ManagedFieldsEntry: fieldsV1
	rawField      = 1  // of FieldsV1
)

// address is the beginning of the key of a list item identified by its IP address, as in a pod's
// status.
const address = `k:{\"ip\":`

// fieldSets returns the parts of a message that are worth sharing, or nil if the message is
// malformed.
func fieldSets(msg []byte) (cuts [][2]int) {
	if len(msg) == 0 || msg[0] != metadataField<<3|byte(protowire.BytesType) {
		return nil
	}
	each(msg, 0, metadataField, func(meta []byte, at int) {
		each(meta, at, managedField, func(entry []byte, at int) {
			each(entry, at, setField, func(set []byte, at int) {
				each(set, at, rawField, func(raw []byte, at int) { cuts = append(cuts, split(raw, at)...) })
			})
		})
	})
	return cuts
}

// each calls do for every field with the given number. at is the offset of msg in the complete
// message. It stops at malformed data.
func each(msg []byte, at int, field protowire.Number, do func(value []byte, at int)) {
	for i := 0; i < len(msg); {
		num, typ, n := protowire.ConsumeTag(msg[i:])
		if n < 0 {
			return
		}
		i += n
		m := protowire.ConsumeFieldValue(num, typ, msg[i:])
		if m < 0 {
			return
		}
		if num == field && typ == protowire.BytesType {
			if v, k := protowire.ConsumeBytes(msg[i:]); k > 0 {
				do(v, at+i+k-len(v))
			}
		}
		i += m
	}
}

// split divides a field set into parts without IP addresses.
func split(raw []byte, at int) (cuts [][2]int) {
	for len(raw) > 0 {
		part := len(raw)
		rest := len(raw)
		if i := bytes.Index(raw, []byte(address)); i >= 0 {
			part = i + len(address)
			rest = bytes.IndexByte(raw[part:], '}') + part
			if rest < part {
				rest = len(raw)
			}
		}
		if part >= minPiece {
			cuts = append(cuts, [2]int{at, at + part})
		}
		raw = raw[rest:]
		at = at + rest
	}
	return cuts
}
