package render

import (
	"bytes"
	"encoding/binary"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
)

// Frame returns the encoded watch event. The bytes are shared and must not be
// modified. For tables, set f.NoHeaders after the first event of a watch.
func (r *Renderer) Frame(f Form, k *api.Kind, e api.WatchEvent) ([]byte, error) {
	if e.Type == api.Bookmark {
		return r.bookmark(f, k, e)
	}
	id := frameID{k, e.Record.Key, e.Revision, e.Type, f}
	if b := r.frames.Get(id); b != nil {
		return b, nil
	}
	var doc bytes.Buffer
	if err := r.Value(&doc, f, k, api.Value{Record: e.Record}); err != nil {
		return nil, err
	}
	b := frame(f, e.Type, doc.Bytes())
	if f.As != Table { // table cells contain ages, so they cannot be cached
		b = r.frames.Put(id, b)
	}
	return b, nil
}

// bookmark returns an encoded bookmark: an object of the kind that has only a
// resourceVersion.
func (r *Renderer) bookmark(f Form, k *api.Kind, e api.WatchEvent) ([]byte, error) {
	meta := metav1.ObjectMeta{ResourceVersion: strconv.FormatUint(e.Revision, 10)}
	if e.InitialEnd {
		meta.Annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
	}
	part := &metav1.PartialObjectMetadata{TypeMeta: f.meta(Partial), ObjectMeta: meta}
	var obj runtime.Object = part
	switch f.As {
	case Table:
		t := f.table(columns(k), meta.ResourceVersion)
		row := metav1.TableRow{Cells: make([]any, len(columns(k)))}
		if f.Include != string(metav1.IncludeNone) {
			row.Object.Object = part
		}
		t.Rows = append(t.Rows, row)
		obj = t
	case Unconverted:
		o := k.New()
		o.SetResourceVersion(meta.ResourceVersion)
		o.SetAnnotations(meta.Annotations)
		o.GetObjectKind().SetGroupVersionKind(k.GVK())
		obj = o
	}
	var doc bytes.Buffer
	if err := Object(&doc, f, obj); err != nil {
		return nil, err
	}
	return frame(f, e.Type, doc.Bytes()), nil
}

// ErrorFrame returns the encoded error event that ends a watch.
func ErrorFrame(f Form, s *metav1.Status) ([]byte, error) {
	var doc bytes.Buffer
	if err := Object(&doc, f, s); err != nil {
		return nil, err
	}
	return frame(f, "ERROR", doc.Bytes()), nil
}

// frame encodes an event around an encoded object: as a line of JSON, or as a
// length-prefixed WatchEvent message.
func frame(f Form, typ api.EventType, doc []byte) []byte {
	if f.Media != api.MediaProtobuf {
		out := make([]byte, 0, len(doc)+32)
		out = append(out, `{"type":"`+string(typ)+`","object":`...)
		out = append(out, bytes.TrimRight(doc, "\n")...)
		return append(out, "}\n"...)
	}
	raw := protowire.AppendTag(nil, 1, protowire.BytesType)
	raw = protowire.AppendBytes(raw, doc)
	out := make([]byte, 4, len(raw)+32)
	out = protowire.AppendTag(out, 1, protowire.BytesType)
	out = protowire.AppendString(out, string(typ))
	out = protowire.AppendTag(out, 2, protowire.BytesType)
	out = protowire.AppendBytes(out, raw)
	binary.BigEndian.PutUint32(out, uint32(len(out)-4))
	return out
}

// frameID identifies an encoded frame: it holds everything, except the time,
// that the bytes depend on.
type frameID struct {
	kind     *api.Kind
	key      api.Key
	revision uint64
	typ      api.EventType
	form     Form
}
