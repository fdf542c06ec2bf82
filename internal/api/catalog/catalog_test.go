package catalog_test

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
)

func widgets() *api.Kind {
	return &api.Kind{
		Group: "example.com", Version: "v1", Kind: "Widget", Resource: "widgets",
		Schema: func() map[string]any { return map[string]any{"type": "object"} }, New: func() api.Object { return &api.Dynamic{} },
	}
}

func TestExtend(t *testing.T) {
	builtIn := api.NewKinds(&api.Kind{Version: "v1", Kind: "Pod", Resource: "pods", New: func() api.Object { return &corev1.Pod{} }})
	c := catalog.New(builtIn)
	first := c.Kinds()
	until, cancel := c.While(t.Context(), first)
	defer cancel()
	left, leave := c.While(t.Context(), first)
	leave()
	if until.Err() != nil || left.Err() == nil {
		t.Fatalf("before the change: %v and %v", until.Err(), left.Err())
	}
	if err := c.Extend(widgets()); err != nil {
		t.Fatal(err)
	}
	<-until.Done()
	if _, ok := first.Resource("example.com", "v1", "widgets"); ok {
		t.Error("the previous table was modified")
	}
	second := c.Kinds()
	for _, resource := range []struct{ group, name string }{{"", "pods"}, {"example.com", "widgets"}} {
		if _, ok := second.Resource(resource.group, "v1", resource.name); !ok {
			t.Errorf("%s is not served", resource.name)
		}
	}
	if late, cancel := c.While(context.Background(), first); late.Err() == nil {
		cancel()
		t.Error("a context for an outdated table does not end")
	}
	if err := c.Extend(widgets(), widgets()); err == nil || c.Kinds() != second {
		t.Errorf("two kinds of one name: %v", err)
	}
	if err := c.Extend(); err != nil || len(c.Kinds().All()) != 1 {
		t.Errorf("%d kinds are left, %v", len(c.Kinds().All()), err)
	}
}

// TestCodecForgetsChangedKinds checks that an object cached under a former
// definition of its kind is decoded again.
func TestCodecForgetsChangedKinds(t *testing.T) {
	first, second := widgets(), widgets()
	second.Version = "v2"
	kinds := catalog.New(api.NewKinds())
	codec := api.NewCodec(kinds, 1<<20)
	r, err := first.Record(&api.Dynamic{ObjectMeta: metav1.ObjectMeta{Name: "w"}})
	if err != nil {
		t.Fatal(err)
	}
	r.Revision = 1
	for _, k := range []*api.Kind{first, second, second} {
		if err := kinds.Extend(k); err != nil {
			t.Fatal(err)
		}
		obj, err := codec.Decode(r)
		if err != nil || obj.GetObjectKind().GroupVersionKind() != k.GVK() {
			t.Errorf("%v, %v, want %v", obj.GetObjectKind().GroupVersionKind(), err, k.GVK())
		}
	}
}
