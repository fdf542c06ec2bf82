package apiendpoints

import (
	"context"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// created records the objects that a controller creates.
type created struct {
	reconcile.Writer
	objects []api.Object
}

func (c *created) Create(_ context.Context, obj api.Object) (api.Object, error) {
	c.objects = append(c.objects, obj)
	return obj, nil
}

func TestMembersOfTheServicesFamily(t *testing.T) {
	table, svc := kinds.Table(), &corev1.Service{}
	svc.Namespace, svc.Name, svc.Spec.ClusterIP = "default", service, "fd00:2::1"
	k, _ := table.Of(svc)
	r, err := k.Record(svc)
	if err != nil {
		t.Fatal(err)
	}
	st, w := store.NewLocal(api.NewCodec(table, 0)), &created{}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
	c := New(w, func(context.Context) []netip.AddrPort {
		return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:6443"), netip.MustParseAddrPort("[2001:db8::1]:6443")}
	})
	if _, err := c.Reconcile(t.Context(), st.Mem().Snapshot(), reconcile.KeyOf(r)); err != nil {
		t.Fatal(err)
	}
	s := w.objects[0].(*discoveryv1.EndpointSlice)
	if s.AddressType != discoveryv1.AddressTypeIPv6 || len(s.Endpoints) != 1 || s.Endpoints[0].Addresses[0] != "2001:db8::1" {
		t.Errorf("slice %v", s)
	}
}
