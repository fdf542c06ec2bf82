package patch

import (
	"errors"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestLevelsDoNotMultiplyAPatch(t *testing.T) {
	nest := func(value string) string { return strings.Repeat(`{"a":`, 150) + value + strings.Repeat("}", 150) }
	small := nest("1")
	large := nest(`"` + strings.Repeat("x", 1<<20) + `"`)
	remove := `{"op": "remove", "path": "` + strings.Repeat("/a", 150) + `"}`
	move := `{"op": "move", "from": "/a/a", "path": "/a"}`
	for _, tt := range []struct {
		name       string
		pt         types.PatchType
		doc, patch string
		want       error
	}{
		{"a small merge", types.MergePatchType, small, small, nil},
		{"a flat merge", types.MergePatchType, large, `{"b": 1}`, nil},
		{"a large merge", types.MergePatchType, "{}", large, apierr.ErrTooLarge},
		{"a merge into a large object", types.MergePatchType, large, small, apierr.ErrTooLarge},
		{"a long path in a small object", types.JSONPatchType, small, "[" + remove + "]", nil},
		{"a long path in a large object", types.JSONPatchType, large, "[" + remove + "]", apierr.ErrTooLarge},
		{"a move", types.JSONPatchType, large, "[" + move + "]", nil},
		{"many moves", types.JSONPatchType, large, "[" + strings.Repeat(move+",", 140) + move + "]", apierr.ErrTooLarge},
		{"a test", types.JSONPatchType, large, `[{"op": "test", "path": "", "value": ` + small + "}]", apierr.ErrTooLarge},
	} {
		if _, _, err := patchJSON([]byte(tt.doc), tt.pt, []byte(tt.patch)); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}
