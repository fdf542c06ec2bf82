package ingress

import (
	"maps"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
)

func TestAbandonedListenerStillRequiresProtection(t *testing.T) {
	listeners := map[string]any{"listeners": []any{
		map[string]any{"name": "public"},
		map[string]any{"name": "private", "conditions": []any{map[string]any{"type": "ProtectionRequired", "status": "True"}}},
	}}
	obj := &api.Dynamic{Content: map[string]any{"spec": listeners, "status": listeners}}
	obj.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "kube-controller-manager", Subresource: "status"}}
	status, err := toJSON(appendReset(nil, obj)[0].Value)
	if err != nil {
		t.Fatal(err)
	}
	obj.Content["status"] = status
	if got, want := slices.Sorted(maps.Keys(gateways.Requirements(obj))), []string{"private"}; !slices.Equal(got, want) {
		t.Errorf("after the reset, the listeners %q require a protection, want %q", got, want)
	}
}
