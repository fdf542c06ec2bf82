package openapi

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
)

// TestV2RebuildsOnlyWhatChanged checks that the schema of a kind is read once, while other groups come and go.
func TestV2RebuildsOnlyWhatChanged(t *testing.T) {
	reads := 0
	custom := func(group string) *api.Kind {
		return &api.Kind{
			Group: group, Version: "v1", Kind: "Widget", Resource: "widgets", Singular: "widget", Verbs: api.AllVerbs(),
			New:    func() api.Object { return &api.Dynamic{} },
			Schema: func() map[string]any { reads++; return node{"type": "object"} },
		}
	}
	served := catalog.New(kinds.Table())
	d, err := New(served)
	if err != nil {
		t.Fatal(err)
	}
	a, b, last := custom("a.example.com"), custom("b.example.com"), ""
	for i, now := range [][]*api.Kind{{a}, {a, b}, {b}} {
		if err := served.Extend(now...); err != nil {
			t.Fatal(err)
		}
		doc, hash, err := d.V2()
		if err != nil || !json.Valid(doc) || hash == last {
			t.Fatalf("step %d: invalid or unchanged document: %v", i, err)
		}
		if n := bytes.Count(doc, []byte(`.v1.Widget":`)); n != len(now) {
			t.Errorf("step %d: %d custom kinds, want %d", i, n, len(now))
		}
		if n := bytes.Count(doc, []byte(`.v1.ObjectMeta":`)); n != 1 {
			t.Errorf("step %d: ObjectMeta is defined %d times", i, n)
		}
		last = hash
	}
	if reads != 2 {
		t.Errorf("two schemas were read %d times", reads)
	}
}
