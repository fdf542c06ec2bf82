package kubeapi_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/kubeapi"
)

// TestCostlyCustomResources sends short objects that their schema would make very large or slow to check.
func TestCostlyCustomResources(t *testing.T) {
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Limits.Time = 5 * time.Minute }})
	c.define(t)
	list := func(n int, item string) string { return "[" + strings.Repeat(item+",", n-1) + item + "]" }
	nested := `{"type": "object"}`
	for range 3 {
		nested = `{"type": "object", "properties": {"a": {"type": "array", "default": ` + list(120, "{}") + `, "items": ` + nested + `}}}`
	}
	for _, tt := range []struct{ name, schema, value, want string }{
		{"defaults inside defaults", nested, "{}", "defaults would add more than 3145728 bytes"},
		{"a long default for each item", `{"type": "array", "items": {"type": "string", "default": "` + strings.Repeat("x", 10_000) + `"}}`,
			list(1000, "null"), "defaults would add more than 3145728 bytes"},
		{"a long error for each item", `{"type": "array", "items": {"type": "string", "enum": ["` + strings.Repeat("x", 10_000) + `"]}}`,
			list(1000, `""`), "validation stopped because there are too many errors"},
		{"a rule over budget", `{"type": "string", "maxLength": 5000, "x-kubernetes-validations": [{"rule": "self.matches('` +
			strings.Repeat("x", 10_000) + `')"}]}`, `"` + strings.Repeat("y", 5000) + `"`, "actual cost limit exceeded"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			patch := `[{"op": "add", "path": "/spec/versions/0/selectableFields", "value": []},
				{"op": "add", "path": "/spec/versions/0/schema/openAPIV3Schema/properties/costly", "value": ` + tt.schema + `}]`
			a := c.do(t, "PATCH", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com", patch,
				"Content-Type: application/json-patch+json")
			if err := c.kinds.Sync(t.Context()); err != nil || a.StatusCode != http.StatusOK {
				t.Fatalf("add the schema: %d %.500s, sync: %v", a.StatusCode, a.text, err)
			}
			a = c.do(t, "POST", "/apis/example.com/v1/namespaces/demo/widgets", `{"metadata": {"name": "a"}, "costly": `+tt.value+"}")
			if a.StatusCode != http.StatusUnprocessableEntity || !strings.Contains(a.text, tt.want) {
				t.Errorf("%d %.500s, want %q", a.StatusCode, a.text, tt.want)
			}
		})
	}
}
