package patch_test

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/apiserver/patch"
)

func TestOnlyScalarsIdentifyListItems(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	for _, tt := range []struct{ name, metadata, want string }{
		{"list as key", `"ownerReferences":[{"uid":[{}]}]`, "must be a scalar"},
		{"map as key", `"ownerReferences":[{"uid":"a"},{"uid":{}}]`, "must be a scalar"},
		// The library refuses these items before it compares them.
		{"list in a set", `"finalizers":[[{}]]`, "lists as elements"},
		{"map in a set", `"finalizers":[{}]`, "an element that's a map type"},
	} {
		body := `{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"web",` + tt.metadata + `}}`
		if _, err := f.Apply(k, deployment(), []byte(body), "me", "", true); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.want)
		}
	}
}
