package render

import (
	"encoding/json"
	"reflect"
	"strconv"

	"github.com/wherry-project/wherry/internal/api"
)

// appendJSON appends the JSON of a record to b. The items of a list have no kind and apiVersion.
func (r *Renderer) appendJSON(t *transcoder, b []byte, rec *api.Record, item bool) ([]byte, error) {
	if out, ok := r.transcode(t, b, rec, item); ok {
		return out, nil
	}
	obj, err := r.decode(rec)
	if err != nil {
		return nil, err
	}
	doc, err := json.Marshal(obj)
	if item {
		doc = dropKind(doc, obj.GetObjectKind().GroupVersionKind())
	}
	return append(b, doc...), err
}

// transcode is like appendJSON, but does not decode the record. It reports whether that was possible.
func (r *Renderer) transcode(t *transcoder, b []byte, rec *api.Record, item bool) ([]byte, bool) {
	k, ok := r.codec.Kinds().ByKey(rec.Resource)
	storedAsShown := ok && k.Schema == nil && k.OnDecode == nil
	if !storedAsShown || rec.Readable() != nil {
		return nil, false
	}
	l := r.layoutOf(k)
	if l.class != classStruct {
		return nil, false
	}
	t.message = rec.AppendMessage(t.message[:0])
	t.out = append(b, '{')
	t.failed = false
	if !item {
		t.out = strconv.AppendQuote(append(t.out, `"kind":`...), k.Kind)
		t.out = strconv.AppendQuote(append(t.out, `,"apiVersion":`...), k.APIVersion())
	}
	t.members(l, t.message)
	return append(t.out, '}'), !t.failed
}

// layoutOf returns the layout of a kind with a Go type, and derives it at the first call.
func (r *Renderer) layoutOf(k *api.Kind) *layout {
	if l, ok := r.byKind.Load(k); ok {
		return l.(*layout)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.layouts.of(reflect.TypeOf(k.New()).Elem())
	r.byKind.Store(k, l)
	return l
}
