package api

import (
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
)

// Record is one stored object. A record is immutable once it is in a store.
type Record struct {
	Key
	UID string
	// Revision is the object's resourceVersion: the revision of the command that wrote it. The
	// store sets it.
	Revision uint64
	// Bytes is the object's Kubernetes protobuf message, without envelope and resourceVersion. In a
	// store, parts that are shared with other records may be missing; Full returns the complete
	// message.
	Bytes  []byte
	pieces []piece
	// Index holds the data that is available without decoding Bytes.
	Index Index
}

// Index is the part of an object that selectors and lookups need.
type Index struct {
	Labels map[string]string
	// Fields holds the values of the kind's field selectors, except metadata.name and
	// metadata.namespace, which are in the key.
	Fields Fields
	// Owners holds the UIDs of the object's owners.
	Owners []string
	// Deleting reports whether deletionTimestamp is set.
	Deleting bool
}

// Readable returns an error if the record is still sealed because this member has not received the
// key yet. Call it before returning the record's bytes to a client.
func (r *Record) Readable() error {
	if seal.Is(r.Bytes) {
		return apierr.Unavailable("%s is encrypted, and this member has not received the key yet; try again, or use another member",
			r.Key)
	}
	return nil
}

// ResourceVersion returns the record's revision in the format of Kubernetes.
func (r *Record) ResourceVersion() string { return strconv.FormatUint(r.Revision, 10) }

// Message returns the object's protobuf message with its resourceVersion. If the revision is 0, as
// for objects that are not stored, the resourceVersion stays empty.
func (r *Record) Message() []byte {
	return r.AppendMessage(make([]byte, 0, r.Len()+revisionRoom))
}

// AppendMessage appends the result of Message to b.
func (r *Record) AppendMessage(b []byte) []byte {
	b, from := appendHead(b, r.Bytes, r.Revision)
	return r.appendFrom(b, from)
}

// MessageLen returns the length of the result of Message.
func (r *Record) MessageLen() int {
	head, from := appendHead(make([]byte, 0, 256), r.Bytes, r.Revision) // large enough for most objects
	return len(head) + r.Len() - from
}

// WithRevision returns a copy of message with metadata.resourceVersion set, unless the revision is
// 0.
func WithRevision(message []byte, revision uint64) []byte {
	b, from := appendHead(make([]byte, 0, len(message)+revisionRoom), message, revision)
	return append(b, message[from:]...)
}

// revisionRoom is the maximum number of bytes that a resourceVersion adds to a message.
const revisionRoom = 32

// appendHead appends the beginning of message, up to and including its resourceVersion, and returns
// the offset at which the rest of message follows. It replaces the empty resourceVersion in the
// message's metadata: more metadata at the end of the message would be simpler, and correct, but
// protobuf.js does not merge it.
func appendHead(b, message []byte, revision uint64) (head []byte, from int) {
	if revision == 0 {
		return b, 0
	}
	rv := strconv.AppendUint(make([]byte, 0, 20), revision, 10)
	var begin, length int // of the metadata
	if num, typ, n := protowire.ConsumeTag(message); num == metadataField && typ == protowire.BytesType {
		if l, m := protowire.ConsumeVarint(message[n:]); m > 0 && l < 1<<31 {
			begin = n + m
			length = int(l)
		}
	}
	meta := message[begin:]
	meta = meta[:min(length, len(meta))] // shared parts may be missing
	var at, old int                      // where the resourceVersion is, and its length
	for at < len(meta) {
		num, _, n := protowire.ConsumeField(meta[at:])
		if n < 0 || num > revisionField {
			break
		}
		if num == revisionField {
			old = n
			break
		}
		at += n
	}
	b = protowire.AppendTag(b, metadataField, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(length-old+protowire.SizeTag(revisionField)+protowire.SizeBytes(len(rv))))
	b = append(b, meta[:at]...)
	b = protowire.AppendTag(b, revisionField, protowire.BytesType)
	return protowire.AppendBytes(b, rv), begin + at + old
}
