package gateways

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// Resolve and Statuses are tested in package ingresses, which completes the outcomes of the routes.

func TestServiceNamesAreValidAndDiffer(t *testing.T) {
	long := strings.Repeat("x", 253)
	seen := map[string]bool{}
	for _, m := range []metav1.ObjectMeta{
		{Namespace: "net", Name: "a.b", UID: "1"},
		{Namespace: "net", Name: "a.b", UID: "2"},
		{Namespace: "net", Name: long, UID: "3"},
		{Namespace: "net", Name: long, UID: "4"},
	} {
		name := ServiceName(&gatewayv1.Gateway{ObjectMeta: m})
		if errs := validation.IsDNS1035Label(name); len(errs) > 0 || seen[name] {
			t.Errorf("the name %s for the UID %s is taken or invalid: %v", name, m.UID, errs)
		}
		seen[name] = true
	}
}

func TestIntersect(t *testing.T) {
	for _, tt := range []struct{ a, b, want string }{
		{"", "", ""},
		{"", "*.test", "*.test"},
		{"*.test", "*.test", "*.test"},
		{"*.test", "*.a.test", "*.a.test"},
		{"*.test", "a.b.test", "a.b.test"},
		{"*.test", "test", "none"},
		{"*.a.test", "ba.test", "none"},
		{"a.test", "b.test", "none"},
	} {
		for _, pair := range [][2]string{{tt.a, tt.b}, {tt.b, tt.a}} {
			got, ok := Intersect(pair[0], pair[1])
			if !ok {
				got = "none"
			}
			if got != tt.want {
				t.Errorf("Intersect(%q) = %q, want %q", pair, got, tt.want)
			}
		}
	}
}

func TestMostSpecificHostnameIsFirst(t *testing.T) {
	got := slices.SortedFunc(slices.Values([]string{"", "*.test", "a", "*.long.test"}), CompareHostnames)
	if diff := cmp.Diff([]string{"a", "*.long.test", "*.test", ""}, got); diff != "" {
		t.Errorf("order (-want +got):\n%s", diff)
	}
}

func TestServes(t *testing.T) {
	specs := map[api.Key]map[string]any{
		{Resource: Classes, Name: "ours"}:                       {"controllerName": routing.GatewayController},
		{Resource: Classes, Name: "theirs"}:                     {"controllerName": "example.com/other"},
		{Resource: Gateways, Namespace: "net", Name: "ours"}:    {"gatewayClassName": "ours"},
		{Resource: Gateways, Namespace: "net", Name: "theirs"}:  {"gatewayClassName": "theirs"},
		{Resource: ListenerSets, Namespace: "net", Name: "set"}: {"parentRef": map[string]any{"name": "ours"}},
	}
	lookup := func(key api.Key) api.Object {
		if spec, ok := specs[key]; ok {
			return &api.Dynamic{Content: map[string]any{"spec": spec}}
		}
		return nil
	}
	for _, tt := range []struct {
		name string
		ref  gatewayv1.ParentReference
		want bool
	}{
		{"a Gateway", gatewayv1.ParentReference{Name: "ours"}, true},
		{"a ListenerSet", gatewayv1.ParentReference{Name: "set", Kind: new(gatewayv1.Kind(kindSet))}, true},
		{"another class", gatewayv1.ParentReference{Name: "theirs"}, false},
		{"another namespace", gatewayv1.ParentReference{Name: "ours", Namespace: new(gatewayv1.Namespace("shop"))}, false},
		{"another group", gatewayv1.ParentReference{Name: "ours", Group: new(gatewayv1.Group("networking.istio.io"))}, false},
	} {
		if got := Serves("net", &routes.Spec{Parents: []gatewayv1.ParentReference{tt.ref}}, lookup); got != tt.want {
			t.Errorf("%s: Serves is %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestParentKey(t *testing.T) {
	for _, tt := range []struct {
		name string
		ref  gatewayv1.ParentReference
		want api.Key
	}{
		{"defaults", gatewayv1.ParentReference{}, api.Key{Resource: Gateways, Namespace: "own"}},
		{"a namespace", gatewayv1.ParentReference{Namespace: new(gatewayv1.Namespace("b"))}, api.Key{Resource: Gateways, Namespace: "b"}},
		{"a ListenerSet", gatewayv1.ParentReference{Kind: new(gatewayv1.Kind(kindSet))}, api.Key{Resource: ListenerSets, Namespace: "own"}},
		{"another kind", gatewayv1.ParentReference{Kind: new(gatewayv1.Kind("Service"))}, api.Key{Namespace: "own"}},
		{"another group", gatewayv1.ParentReference{Group: new(gatewayv1.Group(""))}, api.Key{Namespace: "own"}},
	} {
		tt.ref.Name = "edge"
		tt.want.Name = "edge"
		if got, ok := ParentKey(tt.ref, "own"); got != tt.want || ok != (tt.want.Resource != "") {
			t.Errorf("%s: got %+v and %v, want %+v", tt.name, got, ok, tt.want)
		}
	}
}
