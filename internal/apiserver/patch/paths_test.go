package patch

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
)

// Creates and updates convert a custom resource too, before it is validated.
func TestPathsOfCustomResourcesAreLimited(t *testing.T) {
	k := customKind("widget")
	k.Schema = func() map[string]any {
		return map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}
	}
	converter, err := NewFields(api.NewKinds(k)).Types(k)
	if err != nil {
		t.Fatal(err)
	}
	obj := &api.Dynamic{Content: map[string]any{strings.Repeat("x", 70<<10): make([]any, 1000)}}
	obj.SetGroupVersionKind(k.GVK())
	if _, err := converter.ObjectToTyped(obj); err == nil || !strings.Contains(err.Error(), "are too long") {
		t.Errorf("got %.200v, want a refusal of the keys", err)
	}
}
