package patch

import (
	"testing"

	"github.com/wherry-project/wherry/internal/api"
)

// changing is a catalog whose kinds a test replaces.
type changing struct{ api.Catalog }

func customKind(name string) *api.Kind {
	return &api.Kind{
		Group: "example.com", Version: "v1", Kind: name, Resource: name + "s", Singular: name,
		New:    func() api.Object { return &api.Dynamic{} },
		Schema: func() map[string]any { return map[string]any{"type": "object"} },
	}
}

func TestReplacedKindIsForgotten(t *testing.T) {
	unchanged := customKind("gadget")
	old := customKind("widget")
	catalog := &changing{api.NewKinds(unchanged, old)}
	f := NewFields(catalog)
	use := func(k *api.Kind) {
		if _, err := f.manager(k, ""); err != nil {
			t.Fatal(err)
		}
	}
	use(unchanged)
	use(old)
	current := customKind("widget")
	catalog.Catalog = api.NewKinds(unchanged, current)
	use(current)
	if _, err := f.Types(old); err != nil { // a request that began before the change gets the current structure
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		kind *api.Kind
		want bool
	}{{"unchanged", unchanged, true}, {"old", old, false}, {"current", current, true}} {
		_, structure := f.dynamic.Get(tt.kind)
		_, manager := f.managers.Get(managerKey{kind: tt.kind})
		if structure != tt.want || manager != tt.want {
			t.Errorf("the %s kind: structure cached %v, manager cached %v, want both %v", tt.name, structure, manager, tt.want)
		}
	}
}
