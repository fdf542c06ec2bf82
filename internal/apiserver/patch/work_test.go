package patch_test

import (
	"encoding/json"
	"errors"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestWorkOfAStrategicMergeIsLimited(t *testing.T) {
	kinds, k := table()
	f := patch.NewFields(kinds)
	texts := func(name string, n int) string { return `"` + name + `":[` + numbered(`"t%d"`, n) + `]` }
	named := func(name string, n int) string { return `"` + name + `":[` + numbered(`{"name":"n%d"}`, n) + `]` }
	finalizers := func(n int) string { return `{"metadata":{` + texts("finalizers", n) + `}}` }
	repeated := func(fields string, n int) string {
		return `{"spec":{"template":{"spec":{"containers":[` + numbered(`{"name":"c","image":"c:%d",`+fields+`}`, n) + `]}}}}`
	}
	container := func(fields string) string { return repeated(fields, 1) }
	env := container(named("env", 1000))
	args := container(texts("args", 4000))
	limits := container(`"resources":{"limits":{` + numbered(`"r%d":1`, 20_000) + `}}`)
	for _, tt := range []struct {
		name, live, patch string
		want              error
	}{
		{"many variables", env, container(named("env", 1000) + "," + named("$setElementOrder/env", 1000)), nil},
		{"an atomic list", args, args, nil},
		{"an untouched list", finalizers(4000), `{"metadata":{"labels":{"a":"b"}}}`, nil},
		{"a new list", "{}", finalizers(4000), nil},
		{"a deletion", finalizers(2), `{"metadata":{"$deleteFromPrimitiveList/finalizers":["t0"]}}`, nil},
		{"a long patch", finalizers(1), finalizers(4000), apierr.ErrTooLarge},
		{"a long live list", finalizers(4000), finalizers(1), apierr.ErrTooLarge},
		{"the order of an atomic list", args, container(texts("$setElementOrder/args", 1)), apierr.ErrTooLarge},
		{"a deletion that merges", env, container(named("$deleteFromPrimitiveList/env", 2500)), apierr.ErrTooLarge},
		{"a deletion that renames", env, container(`"$deleteFromPrimitiveList/name":"d"`), apierr.ErrBadRequest},
		{"a repeated key", env, repeated(named("env", 1), 12), apierr.ErrTooLarge},
		{"a repeated new key", "{}", repeated(named("env", 1200), 2), apierr.ErrTooLarge},
		{"repeated retained keys", limits, repeated(`"resources":{"limits":{"$retainKeys":[]}}`, 600), apierr.ErrTooLarge},
	} {
		live := deployment()
		if err := json.Unmarshal([]byte(tt.live), live); err != nil {
			t.Fatal(err)
		}
		if _, _, err := f.Patch(k, live, types.StrategicMergePatchType, []byte(tt.patch), api.ValidateIgnore); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %.100v, want %v", tt.name, err, tt.want)
		}
	}
}
