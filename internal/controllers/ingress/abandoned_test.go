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
	public := map[string]any{"name": "public"}
	private := map[string]any{"name": "private", "conditions": []any{map[string]any{"type": "ProtectionRequired", "status": "True"}}}
	for _, c := range []struct {
		name      string
		listeners []any
		want      []string
	}{
		{"the same listeners", []any{public, private}, []string{"private"}},
		{"a listener renamed by the same edit", []any{public, map[string]any{"name": "renamed"}}, []string{"renamed"}},
	} {
		obj := &api.Dynamic{Content: map[string]any{
			"spec":   map[string]any{"listeners": c.listeners},
			"status": map[string]any{"listeners": []any{public, private}},
		}}
		obj.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "kube-controller-manager", Subresource: "status"}}
		status, err := toJSON(appendReset(nil, obj, gateways.GatewayRequirements(obj))[0].Value)
		if err != nil {
			t.Fatal(err)
		}
		obj.Content["status"] = status
		if got := slices.Sorted(maps.Keys(gateways.Requirements(obj))); !slices.Equal(got, c.want) {
			t.Errorf("%s: after the reset, the listeners %q require a protection, want %q", c.name, got, c.want)
		}
	}
}
