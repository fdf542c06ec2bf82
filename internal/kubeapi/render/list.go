package render

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// revisionOf returns the resourceVersion of a list, which is empty for objects
// that are not stored.
func revisionOf(p *api.Page) string {
	if p.Revision == 0 {
		return ""
	}
	return strconv.FormatUint(p.Revision, 10)
}

// Page writes a list. It encodes lists of whole objects one object at a time.
func (r *Renderer) Page(w io.Writer, f Form, p *api.Page) error {
	if f.Media == api.MediaYAML || f.Pretty {
		plain := f
		plain.Media = api.MediaJSON
		plain.Pretty = false
		return reshape(w, f, func(w io.Writer) error { return r.Page(w, plain, p) })
	}
	switch {
	case f.As == Table:
		t, err := r.listTable(f, p)
		if err != nil {
			return err
		}
		return Object(w, f, t)
	case f.As == Partial:
		return apierr.NotAcceptable("you requested PartialObjectMetadata, but the requested object is a list (%s)", p.Kind.List())
	case f.Media == api.MediaProtobuf:
		return protoList(w, f, p)
	case f.As == PartialList:
		return jsonList(w, f.meta(PartialList), p, func(b []byte, rec *api.Record) ([]byte, error) {
			item, err := partial(f, rec)
			if err != nil {
				return nil, err
			}
			doc, err := json.Marshal(item)
			return append(b, doc...), err
		})
	}
	kind := metav1.TypeMeta{APIVersion: p.Kind.APIVersion(), Kind: p.Kind.List()}
	var t transcoder
	return jsonList(w, kind, p, func(b []byte, rec *api.Record) ([]byte, error) { return r.appendJSON(&t, b, rec, true) })
}

// reshape converts the JSON that write produces to YAML or indented JSON.
func reshape(w io.Writer, f Form, write func(io.Writer) error) error {
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	if !mayIndent(b.Bytes()) {
		_, err := w.Write(b.Bytes())
		return err
	}
	shape := indent
	if f.Media == api.MediaYAML {
		shape = toYAML
	}
	out, err := shape(b.Bytes())
	if err != nil {
		return err
	}
	_, err = w.Write(out)
	return err
}

// dropKind removes kind and apiVersion from the start of an object's JSON,
// because list items do not have them.
func dropKind(b []byte, k schema.GroupVersionKind) []byte {
	head := []byte(`{"kind":` + strconv.Quote(k.Kind) + `,"apiVersion":` + strconv.Quote(k.GroupVersion().String()))
	rest, ok := bytes.CutPrefix(b, head)
	if !ok || len(rest) == 0 {
		return b
	}
	if rest[0] == ',' {
		rest = rest[1:]
	}
	return append([]byte{'{'}, rest...)
}

// jsonList writes a list as JSON. item appends the JSON of each record.
func jsonList(w io.Writer, kind metav1.TypeMeta, p *api.Page, item func([]byte, *api.Record) ([]byte, error)) error {
	meta, err := json.Marshal(metav1.ListMeta{ResourceVersion: revisionOf(p), Continue: p.Continue, RemainingItemCount: p.Remaining})
	if err != nil {
		return err
	}
	out := fmt.Appendf(nil, `{"kind":%q,"apiVersion":%q,"metadata":%s,"items":[`, kind.Kind, kind.APIVersion, meta)
	for i, rec := range p.Records {
		if i > 0 {
			out = append(out, ',')
		}
		if out, err = item(out, rec); err != nil {
			return fmt.Errorf("encode %s: %w", rec.Key, err)
		}
		if len(out) >= listPiece {
			if _, err := w.Write(out); err != nil {
				return err
			}
			out = out[:0]
		}
	}
	_, err = w.Write(append(out, "]}\n"...))
	return err
}

// listPiece is the size in bytes from which the buffered part of a list is
// written.
const listPiece = 64 << 10

// protoList writes a list from the stored bytes, in pieces, so that a client
// that does not read causes little buffering. Every list message has its
// ListMeta in field 1 and its items in field 2.
func protoList(w io.Writer, f Form, p *api.Page) error {
	gvk := p.Kind.GVK()
	gvk.Kind = p.Kind.List()
	//nolint:unparam // the function that replaces item can fail
	item := func(b []byte, rec *api.Record) ([]byte, error) { return rec.AppendMessage(b), nil }
	length := func(rec *api.Record) (int, error) { return rec.MessageLen(), nil }
	if f.As == PartialList {
		kind := f.meta(PartialList)
		gvk = kind.GroupVersionKind()
		item = func(b []byte, rec *api.Record) ([]byte, error) {
			msg, err := metadata(rec)
			return append(b, api.WithRevision(msg, rec.Revision)...), err
		}
		length = func(rec *api.Record) (int, error) {
			b, err := item(nil, rec)
			return len(b), err
		}
	}
	meta := metav1.ListMeta{ResourceVersion: revisionOf(p), Continue: p.Continue, RemainingItemCount: p.Remaining}
	first, err := meta.Marshal()
	if err != nil {
		return err
	}
	size := protowire.SizeTag(1) + protowire.SizeBytes(len(first))
	sizes := make([]int, len(p.Records))
	for i, rec := range p.Records {
		if sizes[i], err = length(rec); err != nil {
			return err
		}
		size += protowire.SizeTag(2) + protowire.SizeBytes(sizes[i])
	}
	out, tail := api.ProtobufEnvelope(gvk, size)
	out = protowire.AppendTag(out, 1, protowire.BytesType)
	out = protowire.AppendBytes(out, first)
	for i, rec := range p.Records {
		out = protowire.AppendTag(out, 2, protowire.BytesType)
		out = protowire.AppendVarint(out, uint64(sizes[i]))
		if out, err = item(out, rec); err != nil {
			return err
		}
		if len(out) >= listPiece {
			if _, err := w.Write(out); err != nil {
				return err
			}
			out = out[:0]
		}
	}
	_, err = w.Write(append(out, tail...))
	return err
}
