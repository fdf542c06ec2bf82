package ingress

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
)

// deletions records the keys of Delete.
type deletions struct {
	reconcile.Writer
	keys []string
}

func (d *deletions) Delete(_ context.Context, key api.Key, _ metav1.DeleteOptions) error {
	d.keys = append(d.keys, key.Namespace+"/"+key.Name)
	return nil
}

func TestOnlyObsoleteAliasesAreDeleted(t *testing.T) {
	aliasOf := func(name string) *corev1.Service { return alias(gateway(name), nil, "", "cluster.test") }
	copied := aliasOf("gone")
	copied.Namespace = "shop"
	renamed := aliasOf("gone")
	renamed.Name = "gateway-mine"
	unmarked := aliasOf("unmarked")
	unmarked.Annotations = nil
	retyped := aliasOf("retyped")
	retyped.Spec.Type = corev1.ServiceTypeClusterIP
	st := newState()
	for _, svc := range []*corev1.Service{aliasOf("wanted"), aliasOf("gone"), copied, renamed, unmarked, retyped} {
		if _, err := st.Create(t.Context(), svc); err != nil {
			t.Fatal(err)
		}
	}
	deleted := &deletions{}
	c := &controller{write: deleted}
	tasks, _ := c.aliasTasks(st.snapshot(), []gateways.Gateway{gateway("wanted")})
	for _, task := range tasks {
		if _, err := task.write(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff([]string{"net/gateway-gone"}, deleted.keys); diff != "" {
		t.Errorf("deleted Services (-want +got):\n%s", diff)
	}
}

func TestOnlyServicesOfGatewaysAreObsolete(t *testing.T) {
	serviceOf := func(name string) *corev1.Service {
		svc, _ := gatewayService(gateway(name), nil, nil)
		return svc
	}
	copied := serviceOf("gone")
	copied.Namespace = "shop"
	renamed := serviceOf("gone")
	renamed.Name = "mine"
	unmarked := serviceOf("unmarked")
	unmarked.Annotations = nil
	st := newState()
	for _, svc := range []*corev1.Service{serviceOf("wanted"), serviceOf("gone"), service(serviceKey), copied, renamed, unmarked} {
		if _, err := st.Create(t.Context(), svc); err != nil {
			t.Fatal(err)
		}
	}
	var got []api.Key
	for _, r := range obsoleteServices(st.snapshot(), []gateways.Gateway{gateway("wanted")}) {
		got = append(got, r.Key)
	}
	if diff := cmp.Diff([]api.Key{gatewayServiceKey(gateway("gone"))}, got); diff != "" {
		t.Errorf("obsolete Services (-want +got):\n%s", diff)
	}
}
