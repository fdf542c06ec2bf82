package customresource

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
)

// TestWorkIsBounded refuses large values whose validation would take minutes, and accepts small
// values.
func TestWorkIsBounded(t *testing.T) {
	type props = apiextensions.JSONSchemaProps
	items := &apiextensions.JSONSchemaPropsOrArray{Schema: &props{AllOf: make([]props, 1000)}}
	for name, tt := range map[string]struct {
		schema       props
		small, large any
	}{
		"allOf":   {props{Items: items}, []any{true}, slices.Repeat([]any{true}, 100_000)},
		"pattern": {props{Pattern: "(a?){1000}b"}, "ab", strings.Repeat("a", 1<<20)},
	} {
		l, err := newLimited(&props{Properties: map[string]props{"spec": tt.schema}})
		if err != nil {
			t.Fatal(err)
		}
		if r := l.Validate(map[string]any{"spec": tt.small}); !r.IsValid() {
			t.Errorf("%s: a small value: %v", name, r.Errors)
		}
		if got := fmt.Sprint(l.Validate(map[string]any{"spec": tt.large}).Errors); !strings.Contains(got, "would take too long") {
			t.Errorf("%s: a large value: %.100s", name, got)
		}
	}
}
