package netview

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestSearches(t *testing.T) {
	v := New("n1")
	for namespace, spec := range map[string]corev1.PodSpec{
		"plain":      {},
		"unattached": {},
		"host":       {HostNetwork: true},
		"member": {DNSConfig: &corev1.PodDNSConfig{
			Searches: []string{"a.svc.cluster.local", "b.svc.cluster.local.", "c.svc.other.test", "svc.cluster.local"},
		}},
	} {
		v.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "p", UID: types.UID(namespace)}, Spec: spec})
	}
	attached := map[string][]netip.Addr{
		"plain":   addresses([]string{"10.244.0.2", "fd01::2"}),
		"member":  addresses([]string{"10.244.0.3"}),
		"deleted": addresses([]string{"10.244.0.4"}),
	}
	got := map[string][]string{}
	for client, namespaces := range v.Searches(attached, addresses([]string{"10.96.0.10"}), "cluster.local") {
		got[client.String()] = namespaces
	}
	want := map[string][]string{"10.244.0.2": {"plain"}, "fd01::2": {"plain"}, "10.244.0.3": {"member", "a", "b"}, "10.96.0.10": {"host"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
