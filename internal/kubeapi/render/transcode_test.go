package render

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/randfill"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/kinds/core"
	"github.com/wherry-project/wherry/internal/testkit"
)

// stored returns the record of an object, as a store holds it.
func stored(t testing.TB, k *api.Kind, obj api.Object) *api.Record {
	t.Helper()
	rec, err := k.Record(obj)
	if err != nil {
		t.Fatal(err)
	}
	rec.SetBytes(rec.Bytes)
	rec.Revision = 1234
	return rec
}

// sameJSON checks that a record gets the JSON of its decoded object, or that both fail.
func sameJSON(t *testing.T, r *Renderer, rec *api.Record) {
	t.Helper()
	var want []byte
	obj, wantErr := r.decode(rec)
	if wantErr == nil {
		want, wantErr = json.Marshal(obj)
	}
	for _, item := range []bool{false, true} {
		if item && wantErr == nil {
			want = dropKind(want, obj.GetObjectKind().GroupVersionKind())
		}
		got, err := r.appendJSON(&transcoder{}, nil, rec, item)
		if (err == nil) != (wantErr == nil) || err == nil && !bytes.Equal(got, want) {
			t.Fatalf("%s: got %v\n%s\nwant %v\n%s", rec.Resource, err, got, wantErr, want)
		}
	}
}

func TestTranscodedJSONIsThatOfTheObject(t *testing.T) {
	table := kinds.Table()
	r := New(api.NewCodec(table, 0), time.Now)
	texts := []string{"", "plain text", "null", `"a\b"`, "<&>", "\x00\b\n\x7f", "é\u2028", "\xff"}
	sets := []string{"", `{}`, `{"f:a":{".":{},"k:{\"name\":\"c\"}":{}}}`, `{"f:<":{}}`, `{ "a": 1 }`}
	filler := func(seed int64) *randfill.Filler {
		return testkit.Objects(seed).Funcs(
			func(s *string, c randfill.Continue) { *s = texts[c.Intn(len(texts))] },
			func(n *int32, c randfill.Continue) { *n = (c.Int31n(3) - 1) * c.Int31() },
			func(at *metav1.Time, c randfill.Continue) {
				if c.Bool() {
					*at = metav1.Unix(c.Int63n(2)*c.Int63n(1<<32), 0)
				}
			},
			func(e *metav1.ManagedFieldsEntry, c randfill.Continue) { c.FillNoCustom(e) },
			func(f *metav1.FieldsV1, c randfill.Continue) { f.SetRawString(sets[c.Intn(len(sets))]) },
		)
	}
	complete := testkit.Objects(1).NilChance(0).NumElements(1, 1).MaxDepth(100) // sets every field, each to another value
	for _, k := range table.All() {
		for i, fill := range []*randfill.Filler{nil, complete, complete, complete, filler(2), filler(3), filler(4), filler(5)} {
			obj := k.New()
			if fill != nil {
				fill.Fill(obj)
			}
			rec := stored(t, k, obj)
			sameJSON(t, r, rec)
			if _, ok := r.transcode(&transcoder{}, nil, rec, false); !ok && k.OnDecode == nil {
				t.Errorf("%s %d was decoded", k.GVK(), i)
			}
		}
	}
	for typ, l := range r.layouts {
		if l.class == classOpaque && typ.Kind() == reflect.Struct && typ.Name() != "JSONSchemaProps" &&
			!reflect.PointerTo(typ).Implements(reflect.TypeFor[json.Marshaler]()) {
			t.Errorf("%s has a field that is not supported, so it is decoded", typ)
		}
	}
}

// Messages that Marshal would not write, and field sets that are not JSON, get the result of the decoder.
func TestIrregularMessages(t *testing.T) {
	k := core.ConfigMap()
	r := New(api.NewCodec(api.NewKinds(k), 0), time.Now)
	const entryA, entryB = "\x12\x06\x0a\x01a\x12\x011", "\x12\x06\x0a\x01b\x12\x012"
	for _, tail := range []string{
		entryB + entryA, entryA + entryA, entryA + "\x20\x01" + entryB, "\x12\x03\x0a\x01a", "\x12\x03\x12\x01a", "\x12\x00",
		"\x20\x01\x20\x00", "\x0a\x03\x0a\x01b", "\x22\x00", "\x10\x01", "\x78\x01", "\x7d1234", "\x12\x7f", "\x00\x00", "\x80",
	} {
		rec := stored(t, k, &corev1.ConfigMap{})
		rec.Bytes = append(rec.Bytes, tail...)
		sameJSON(t, r, rec)
	}
	for _, set := range []string{
		`{`, `}`, `{}}`, `{}{}`, `{},"a":{}`, `{"a"}`, `{"a":}`, `{"a":{},}`, `{"a""b":{}}`, `{"a":{}"b":{}}`, `{{}}`, `{"a}`, `{"a\":{}}`,
		`{"\x":{}}`, "{\"\n\":{}}", `{:{}}`, `{,"a":{}}`, `{"a":{}`, `"a"`,
	} {
		meta := metav1.ObjectMeta{ManagedFields: []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(set)}}}
		sameJSON(t, r, stored(t, k, &corev1.ConfigMap{ObjectMeta: meta}))
	}
}

func TestJSONListDoesNotAllocateForItsItems(t *testing.T) {
	k := core.ConfigMap()
	r := New(api.NewCodec(api.NewKinds(k), 0), time.Now)
	page, now := &api.Page{Kind: k}, metav1.Unix(1<<30, 0)
	for i := range 1000 {
		set := metav1.NewFieldsV1(`{"f:data":{".":{},"f:v":{}}}`)
		page.Records = append(page.Records, stored(t, k, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{
				Name: fmt.Sprint("c", i), CreationTimestamp: now, ManagedFields: []metav1.ManagedFieldsEntry{{Time: &now, FieldsV1: set}},
			},
			Data: map[string]string{"v": "1"},
		}))
	}
	var out bytes.Buffer
	var list corev1.ConfigMapList
	if err := r.Page(&out, Form{Media: api.MediaJSON}, page); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &list); err != nil || len(list.Items) != 1000 || out.Len() < 2*listPiece {
		t.Fatalf("%d items in %d bytes: %v", len(list.Items), out.Len(), err)
	}
	if n := testing.AllocsPerRun(3, func() { _ = r.Page(io.Discard, Form{Media: api.MediaJSON}, page) }); n > 500 {
		t.Errorf("a list of 1000 items allocates %.0f times", n)
	}
}

// The check for malformed messages must accept all that Kubernetes' encoders write.
func TestProtobufOfEveryKindIsAccepted(t *testing.T) {
	complete := testkit.Objects(1).NilChance(0).NumElements(1, 1).MaxDepth(100)
	for _, k := range kinds.Table().All() {
		for i, fill := range []*randfill.Filler{complete, testkit.Objects(2), testkit.Objects(3), testkit.Objects(4)} {
			obj := k.New()
			fill.Fill(obj)
			encoded, err := obj.Marshal()
			if err == nil {
				_, err = api.Decode(api.MediaProtobuf, api.WrapProtobuf(k.GVK(), encoded), k.GVK(), k.New(), api.ValidateStrict)
			}
			if err != nil {
				t.Errorf("%s %d: %v", k.GVK(), i, err)
			}
		}
	}
}
