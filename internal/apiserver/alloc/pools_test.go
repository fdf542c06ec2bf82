package alloc

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

func (b bed) put(obj api.Object) {
	b.t.Helper()
	k, _ := b.snapshot().Codec().Kinds().Of(obj)
	r, err := k.Record(obj)
	if err != nil {
		b.t.Fatal(err)
	}
	b.commit([]store.Change{{Op: store.Put, Key: r.Key, Record: r}})
}

func cidr(name string, ranges ...string) *networkingv1.ServiceCIDR {
	return &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: networkingv1.ServiceCIDRSpec{CIDRs: ranges}}
}

func TestServiceCIDRExtendsAFullRange(t *testing.T) {
	b := newBed(t)
	b.put(cidr("more", "fd00::/64", "10.97.0.0/30"))
	b.put(&networkingv1.IPAddress{ObjectMeta: metav1.ObjectMeta{Name: "10.97.0.1"}})
	var got []string
	for s := service("s", nil); b.service(s, nil) == nil; s = service(fmt.Sprint("s", len(got)), nil) {
		got = append(got, s.Spec.ClusterIP)
	}
	if len(got) != 253 || got[252] != "10.97.0.2" {
		t.Errorf("want 252 addresses of the first range and then 10.97.0.2, got %v", got)
	}
}

func TestDeletedServiceCIDR(t *testing.T) {
	b, more := newBed(t), cidr("more", "10.97.0.0/24")
	b.put(more)
	at := func(ip string) *corev1.Service { return service(ip, func(s *corev1.Service) { s.Spec.ClusterIP = ip }) }
	late, errs := b.a.Service(b.snapshot(), at("10.97.0.2"), nil)
	if err := b.service(at("10.97.0.1"), nil); err != nil || len(errs) > 0 {
		t.Fatal(err, errs)
	}
	more.DeletionTimestamp = ptr.To(metav1.Now())
	b.put(more)
	if _, err := b.st.Commit(t.Context(), store.Command{Changes: late}); err == nil || b.service(at("10.97.0.3"), nil) == nil {
		t.Error("a deleted range gave an address")
	}
	if err := b.service(at("10.97.0.1"), at("10.97.0.1")); err != nil || !InUse(b.snapshot(), "more") {
		t.Errorf("the service does not keep its address: %v", err)
	}
	b.put(cidr("wider", "10.97.0.0/16"))
	if InUse(b.snapshot(), "more") {
		t.Error("the range is in use although another one has its addresses")
	}
}

func TestServiceCIDRRefusals(t *testing.T) {
	b := newBed(t)
	n := &corev1.Node{}
	n.Name, n.Status.Addresses = "n1", []corev1.NodeAddress{{Address: "192.0.2.1"}}
	b.put(n)
	for text, want := range map[string]string{"10.0.0.0/8": "overlap the pod range", "192.0.2.0/24": "of node n1", "10.96.0.0/16": "[]"} {
		if _, errs := b.a.Reserve(b.snapshot(), cidr("more", text), nil, ""); !strings.Contains(fmt.Sprint(errs), want) {
			t.Errorf("%s: %v, want %s", text, errs, want)
		}
	}
}
