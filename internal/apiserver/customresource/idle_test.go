package customresource_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const gateway = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: a
  listeners: [{name: %s, port: %d, protocol: HTTP, tls: {}}]
`

// A kind's compiled schema and its field manager are dropped while the kind is idle. Defaults, rules and the ownership of list
// items must work as before.
func TestKindAfterAnIdleTime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		k := serve(t, "gateway-api.json")
		builds := 0
		schema := k.Schema
		k.Schema = func() map[string]any {
			builds++
			return schema()
		}
		fields := patch.NewFields(api.NewKinds(k))
		live, err := fields.New(k, "default", "web", fmt.Appendf(nil, gateway, "x", 80), api.WriteOptions{FieldManager: "first"})
		if err != nil {
			t.Fatal(err)
		}
		live.SetUID("u")
		for _, idle := range []time.Duration{0, 3 * cache.Idle} {
			time.Sleep(idle)
			_, err := fields.Apply(k, live, fmt.Appendf(nil, gateway, "x", 81), "second", "", false)
			if !errors.Is(err, apierr.ErrConflict) {
				t.Errorf("after %v, applying another manager's port gives %v, want a conflict", idle, err)
			}
			merged, err := fields.Apply(k, live, fmt.Appendf(nil, gateway, "other", 81), "second", "", false)
			if err != nil {
				t.Fatalf("after %v: %v", idle, err)
			}
			k.Default(merged)
			if got := fmt.Sprint(merged.(*api.Dynamic).Content); strings.Count(got, "mode:Terminate") != 2 {
				t.Errorf("after %v, the content is %s, want both listeners with their defaults", idle, got)
			}
			if got := fmt.Sprint(k.ValidateCreate(merged)); !strings.Contains(got, "tls must not be specified") {
				t.Errorf("after %v, the errors are %s, want the message of the CEL rule", idle, got)
			}
		}
		if builds != 2 {
			t.Errorf("the kind's structure was built %d times, want once before and once after the idle time", builds)
		}
	})
}

// schemaEffects is what a kind's schema and field manager make of a fixed set of writes.
type schemaEffects struct {
	Pruned    string // the warnings about unknown fields
	Defaulted string // the content after pruning and defaulting
	Invalid   string // the errors of the schema
	Rules     string // the errors of the CEL rules
	Conflict  string // the error of applying another manager's field
	Merged    string // the content after applying another list item
	Owners    string // the managed fields after that
}

// effectsOf makes the writes with the kind Gateway.
func effectsOf(t *testing.T, k *api.Kind, fields *patch.Fields) (e schemaEffects) {
	t.Helper()
	obj, warnings := decodeGateway(t, k, `{name: x, port: 80, protocol: HTTP, tls: {}, colour: red}`)
	e.Pruned = strings.Join(warnings, "\n")
	e.Defaulted = jsonOf(t, obj.Content)
	e.Rules = errorsOf(k, obj)
	obj, _ = decodeGateway(t, k, `{name: x, port: 70000, protocol: HTTP}`)
	e.Invalid = errorsOf(k, obj)

	live, err := fields.New(k, "default", "web", fmt.Appendf(nil, gateway, "x", 80), api.WriteOptions{FieldManager: "first"})
	if err != nil {
		t.Fatal(err)
	}
	live.SetUID("u")
	_, err = fields.Apply(k, live, fmt.Appendf(nil, gateway, "x", 81), "second", "", false)
	e.Conflict = fmt.Sprint(err)
	merged, err := fields.Apply(k, live, fmt.Appendf(nil, gateway, "other", 81), "second", "", false)
	if err != nil {
		t.Fatal(err)
	}
	e.Merged = jsonOf(t, merged.(*api.Dynamic).Content)
	owners := merged.GetManagedFields()
	for i := range owners {
		owners[i].Time = nil
	}
	e.Owners = jsonOf(t, owners)
	return e
}

// decodeGateway returns a pruned and defaulted Gateway with one listener, and the warnings of its decoding.
func decodeGateway(t *testing.T, k *api.Kind, listener string) (*api.Dynamic, []string) {
	t.Helper()
	body, err := yaml.YAMLToJSON(fmt.Appendf(nil, `{metadata: {name: web}, spec: {gatewayClassName: a, listeners: [%s]}}`, listener))
	if err != nil {
		t.Fatal(err)
	}
	obj := k.New().(*api.Dynamic)
	warnings, err := api.DecodeJSON(body, k.GVK(), obj, api.ValidateWarn)
	if err != nil {
		t.Fatal(err)
	}
	k.Default(obj)
	return obj, warnings
}

func errorsOf(k *api.Kind, obj api.Object) string {
	var errs []string
	for _, err := range k.ValidateCreate(obj) {
		errs = append(errs, err.Error())
	}
	slices.Sort(errs)
	return strings.Join(errs, "\n")
}

func jsonOf(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// The caches drop a kind's compiled schema and its field manager while the kind is idle. The rebuilt ones must give exactly the
// results of the first.
func TestDroppedSchemaIsRebuilt(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		k := serve(t, "gateway-api.json")
		// Only a new field manager asks for the structure, so a second build shows that the first manager was dropped.
		builds := 0
		structure := k.Schema
		k.Schema = func() map[string]any {
			builds++
			return structure()
		}
		fields := patch.NewFields(api.NewKinds(k))

		before := effectsOf(t, k, fields)
		for _, c := range []struct{ name, got, want string }{
			{"pruning", before.Pruned, `unknown field "spec.listeners[0].colour"`},
			{"defaults", before.Defaulted, `"tls":{"mode":"Terminate"}`},
			{"validation", before.Invalid, "should be less than or equal to 65535"},
			{"CEL", before.Rules, "tls must not be specified"},
			{"conflict", before.Conflict, `conflict with "first"`},
			{"merge", before.Merged, `"name":"x"`},
			{"owners", before.Owners, `k:{\"name\":\"other\"}`},
		} {
			if !strings.Contains(c.got, c.want) {
				t.Errorf("%s: got %s, want it to contain %s", c.name, c.got, c.want)
			}
		}
		first := customresource.CachedSchema(k)
		if first == nil || builds != 1 {
			t.Fatalf("while in use: schema cached: %t, field manager built %d times; want true and 1", first != nil, builds)
		}

		time.Sleep(3 * cache.Idle)
		if customresource.CachedSchema(k) != nil {
			t.Fatal("the cache still has the schema after the idle time")
		}
		if diff := cmp.Diff(before, effectsOf(t, k, fields)); diff != "" {
			t.Errorf("the results differ after the idle time (-before +after):\n%s", diff)
		}
		if second := customresource.CachedSchema(k); second == nil || second == first {
			t.Error("the cache has no newly compiled schema after the idle time")
		}
		if builds != 2 {
			t.Errorf("the field manager was built %d times, want once before and once after the idle time", builds)
		}
	})
}
