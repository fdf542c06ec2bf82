package customresource

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apimachinery/pkg/util/json"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
)

// outline lists the fields of a schema, such as "a in(x y)".
func outline(s *structuralschema.Structural) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		if field := s.Properties[name]; field.Properties != nil {
			name += "(" + outline(&field) + ")"
		}
		out = append(out, name)
	}
	return strings.Join(out, " ")
}

// TestNarrowSchemas checks which fields remain for a rule, and that its errors and its cost are the same as
// with all fields.
func TestNarrowSchemas(t *testing.T) {
	const fields = `"a":{"type":"integer"},"b-c":{"type":"integer"},"namespace":{"type":"integer"},
		"map":{"type":"object","additionalProperties":{"type":"integer"}},
		"o":{"type":"object","properties":{"x":{"type":"integer"},"y":{"type":"integer"}}}`
	const all = "a b-c map namespace o(x y)"
	var objects []map[string]any
	for _, text := range []string{
		`{}`, `{"a":1,"b-c":1,"namespace":1,"map":{"k":1},"o":{"x":1,"y":1}}`,
		`{"a":1,"b-c":2,"namespace":2,"map":{"k":2},"o":{"x":1,"y":2}}`,
	} {
		var object map[string]any
		if err := json.Unmarshal([]byte(`{"spec":`+text+`}`), &object); err != nil {
			t.Fatal(err)
		}
		objects = append(objects, object)
	}
	for rule, want := range map[string]string{
		`"true"`:                                         "",
		`"self.a < self.b__dash__c"`:                     "a b-c",
		`"has(self.o.x) && .self.a == 1"`:                "a o(x)",
		`"self.?o.?y.orValue(0) == 1"`:                   "o(y)",
		`"self.o == oldSelf.o"`:                          "o(x y)",
		`"self.__namespace__ == 1"`:                      "namespace",
		`"self.namespace == 1"`:                          "namespace",
		`"self.map.k == 1"`:                              "map",
		`"self == oldSelf"`:                              all,
		`"[self].all(s, s.o.y == 1)"`:                    all,
		`"(true ? self : self).a == 1"`:                  all,
		`"self.a =="`:                                    all,
		`"oldSelf.?a.orValue(2) == 1"` + optional:        "a",
		`"oldSelf.value().a == 1"` + optional:            all,
		`"false","messageExpression":"string(self.o.y)"`: "o(y)",
	} {
		var props apiextensionsv1.JSONSchemaProps
		text := `{"type":"object","properties":{"spec":{"type":"object","properties":{` + fields +
			`},"x-kubernetes-validations":[{"rule":` + rule + `}]}}}`
		if err := json.Unmarshal([]byte(text), &props); err != nil {
			t.Fatal(err)
		}
		s, err := compile(&props)
		if err != nil {
			t.Fatal(err)
		}
		c, err := s.checks()
		if err != nil {
			t.Fatal(err)
		}
		if got := outline(c.rules.Properties["spec"].Schema); got != want {
			t.Errorf("%s: the fields are %q, want %q", rule, got, want)
		}
		full := cel.NewValidator(s.structural, true, celconfig.PerCallLimit)
		for _, is := range objects {
			for _, was := range append(objects, nil) {
				got := fmt.Sprint(c.rules.Validate(t.Context(), nil, s.structural, is, was, celconfig.RuntimeCELCostBudget))
				want := fmt.Sprint(full.Validate(t.Context(), nil, s.structural, is, was, celconfig.RuntimeCELCostBudget))
				if got != want {
					t.Errorf("%s, from %v to %v: got %s, want %s", rule, was, is, got, want)
				}
			}
		}
	}
}

const optional = `,"optionalOldSelf":true`
