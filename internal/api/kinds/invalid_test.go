package kinds_test

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
)

// refusals holds the contents of testdata/invalid-*.yaml for one kind: a valid
// object, and changes that make it invalid.
type refusals struct {
	Base json.RawMessage `json:"base"`
	// Few explains why a kind has fewer cases than required.
	Few string    `json:"few"`
	Bad []refusal `json:"bad"`
}

type refusal struct {
	// Set is a JSON merge patch of the base.
	Set any `json:"set"`
	// Update makes the case an update of the base, with Was applied to it. Status
	// makes it a write of /status.
	Update bool `json:"update"`
	Status bool `json:"status"`
	Was    any  `json:"was"`
	// Want lists the field and reason of all errors in order, separated by "; ". It is empty for
	// an object that looks invalid, but that Kubernetes accepts.
	Want string `json:"want"`
	// Text is a substring of the error message.
	Text string `json:"text"`
}

// TestInvalidObjects checks that each invalid object is refused with the same
// field and reason as in Kubernetes.
func TestInvalidObjects(t *testing.T) {
	table := kinds.Table()
	files, err := filepath.Glob(filepath.Join("testdata", "invalid-*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	checked := map[*api.Kind]bool{}
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		for _, doc := range strings.Split(string(b), "\n---\n") {
			var r refusals
			if err := yaml.UnmarshalStrict([]byte(doc), &r); err != nil {
				t.Fatalf("%s: %v", f, err)
			}
			if k := checkRefusals(t, table, &r); k != nil {
				checked[k] = true
			}
		}
	}
	for _, k := range table.All() {
		if !k.Computed && !checked[k] {
			t.Errorf("no bad objects of %s", k.GVK())
		}
	}
}

// checkRefusals runs the cases of one kind and returns the kind.
func checkRefusals(t *testing.T, table *api.Kinds, r *refusals) *api.Kind {
	t.Helper()
	var meta metav1.TypeMeta
	if err := json.Unmarshal(r.Base, &meta); err != nil {
		t.Fatal(err)
	}
	gvk := schema.FromAPIVersionAndKind(meta.APIVersion, meta.Kind)
	k, ok := table.ByGVK(gvk)
	if !ok {
		t.Errorf("no kind %s", gvk)
		return nil
	}
	if errs := validateObject(k, made(t, k, r.Base, nil), nil, false); len(errs) > 0 {
		t.Errorf("%s: the good object is refused: %v", gvk, errs)
		return nil
	}
	if len(r.Bad) < 10 && r.Few == "" {
		t.Errorf("%s: only %d bad objects", gvk, len(r.Bad))
	}
	for _, bad := range r.Bad {
		var old api.Object
		if bad.Update || bad.Status {
			old = made(t, k, r.Base, bad.Was)
		}
		errs := validateObject(k, made(t, k, r.Base, bad.Was, bad.Set), old, bad.Status)
		var got, text []string
		for _, e := range errs {
			got = append(got, e.Field+": "+e.Type.String())
			text = append(text, e.Error())
		}
		if strings.Join(got, "; ") != bad.Want || !strings.Contains(strings.Join(text, "\n"), bad.Text) {
			set, _ := json.Marshal(bad.Set)
			t.Errorf("%s %s\n got  %s\n want %s %s\n     %s", gvk.Kind, set, strings.Join(got, "; "), bad.Want, bad.Text,
				strings.Join(text, "\n     "))
		}
	}
	return k
}

// validateObject returns the validation errors that a server would report for an object.
func validateObject(k *api.Kind, obj, old api.Object, status bool) field.ErrorList {
	s := k.Stored()
	var own field.ErrorList
	if k.As != nil {
		if old == nil && k.Validate != nil {
			own = k.Validate(obj)
		}
		if old != nil && k.ValidateUpdate != nil {
			own = k.ValidateUpdate(obj, old)
		}
		obj, _ = k.ToStored(context.Background(), obj) // built-in conversions do not fail
		if old != nil {
			old, _ = k.ToStored(context.Background(), old)
		}
	}
	if len(own) > 0 {
		return own
	}
	switch {
	case old == nil && s.OnCreate != nil:
		s.OnCreate(obj)
	case status && s.OnStatus != nil:
		s.OnStatus(obj, old)
	case old != nil && !status && s.OnUpdate != nil:
		s.OnUpdate(obj, old)
	}
	if s.Default != nil {
		s.Default(obj)
	}
	if status {
		return s.ValidateWrite(obj, old, "status")
	}
	return s.ValidateWrite(obj, old, "")
}

// made returns the base with merge patches applied and defaults set.
func made(t *testing.T, k *api.Kind, base json.RawMessage, patches ...any) api.Object {
	t.Helper()
	var doc any
	if err := json.Unmarshal(base, &doc); err != nil {
		t.Fatal(err)
	}
	for _, p := range patches {
		if p != nil {
			doc = merged(doc, p)
		}
	}
	b, err := json.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	obj := k.New()
	if err := yaml.UnmarshalStrict(b, obj); err != nil {
		t.Fatalf("%s: %v in %s", k.Kind, err, b)
	}
	if k.Default != nil {
		k.Default(obj)
	}
	return obj
}

func merged(doc, patch any) any {
	p, ok := patch.(map[string]any)
	if !ok {
		return patch
	}
	out := map[string]any{}
	if d, ok := doc.(map[string]any); ok {
		maps.Copy(out, d)
	}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		if p[name] == nil {
			delete(out, name)
			continue
		}
		out[name] = merged(out[name], p[name])
	}
	return out
}
