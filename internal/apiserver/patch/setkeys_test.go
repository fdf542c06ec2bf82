package patch_test

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestFieldSetsWithNestedKeysAreNotRead(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	entries := numbered(`\"%d\":0`, 100)
	text := `\"` + strings.Repeat(`\\\"{[\\\\`, 100) + `\"`
	for _, tt := range []struct {
		name, key string
		retained  bool
	}{
		{"field", `f:{` + entries + `}`, true},
		{"scalar value", `v:` + text, true},
		{"scalar keys", `k:{\"a\":` + text + `,\"b\":1}`, true},
		{"map as value", `v: {` + entries + `}`, false},
		{"list as value", `v:[{` + entries + `}]`, false},
		{"map as key", `k:{\"a\":` + text + `,\"b\":{` + entries + `}}`, false},
		{"invalid UTF-8", "f:\xff\xfe", false},
		{"escapes", `\u0076\u003a\u007b` + entries + `\u007d`, false},
	} {
		obj := deployment()
		obj.ManagedFields = appliersOf(`{"`+tt.key+`":{}}`, 3)
		err := f.Update(k, nil, obj, claims.RestoreManager, "")
		if retained := len(obj.ManagedFields) == 3; err != nil || retained != tt.retained {
			t.Errorf("%s: retained = %t, %v; want %t", tt.name, retained, err, tt.retained)
		}
	}
}
