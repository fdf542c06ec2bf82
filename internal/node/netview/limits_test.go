package netview

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// TestOversizedService checks that a slice with many ports and endpoints costs only its own service.
func TestOversizedService(t *testing.T) {
	v := New("n1")
	large := slice("large", "large")
	for i := range 1000 {
		large.Ports = append(large.Ports, discoveryv1.EndpointPort{Name: ptr.To(fmt.Sprint("p", i)), Port: ptr.To(int32(1 + i))})
		large.Endpoints = append(large.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprintf("10.244.%d.%d", i/200, i%200)}})
	}
	v.Put(service("large", "10.96.0.2"))
	v.Put(service("small", "10.96.0.3"))
	v.Put(slice("small", "small", "10.244.9.1"))
	for _, part := range []*discoveryv1.EndpointSlice{large, slice("large", "large", "10.244.9.2")} {
		v.Put(part)
		services, want := v.Proxy(svcproxy.Config{}).Services, "1 1 1 0"
		if part == large {
			want = "1 0 0 1"
		}
		if got := fmt.Sprint(len(services.Get("demo/small").Ports[0].Endpoints), len(services.Get("demo/large").Ports[0].Endpoints),
			len(record(v.services.byName[Name{"demo", "large"}], &v.slices).Endpoints), len(v.OversizedServices())); got != want {
			t.Errorf("endpoints of small, of large, of large in DNS, and problems: %s, want %s", got, want)
		}
	}
}

// TestNodesWithTheSameRange checks that a Node with another node's pod range does not invalidate the pod network.
func TestNodesWithTheSameRange(t *testing.T) {
	v := New("n1")
	for i, r := range []string{"10.244.1.0/24", "10.244.1.0/24", "10.244.2.0/24", "10.244.2.0/24"} {
		v.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("n", i)}, Spec: corev1.NodeSpec{PodCIDR: r},
			Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("10.0.0.1", i)}}}})
	}
	cfg, _ := v.Network(network.Config{Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.11")}})
	var got []string
	for _, p := range cfg.Peers {
		got = append(got, fmt.Sprint(p.Name, p.PodCIDRs))
	}
	if cfg.Validate() != nil || fmt.Sprint(got) != "[n0[] n2[10.244.2.0/24] n3[]]" {
		t.Errorf("peers %s: %v", got, cfg.Validate())
	}
}

// TestServiceEnvIsGeneratedLater checks that the call, for which netsync holds its lock, builds no variables, and that the result does
// not change with the view.
func TestServiceEnvIsGeneratedLater(t *testing.T) {
	const ports = 1000
	v := New("n1")
	large := service("large", "10.96.0.2")
	large.Spec.Ports = make([]corev1.ServicePort, ports)
	v.Put(large)
	if allocations := testing.AllocsPerRun(10, func() { v.ServiceEnv("demo", true) }); allocations >= ports {
		t.Errorf("%v allocations for %d ports", allocations, ports)
	}
	variables := v.ServiceEnv("demo", true)
	v.Put(service("large", "10.96.0.2"))
	if got, want := len(slices.Collect(variables)), 3+4*ports; got != want {
		t.Errorf("%d variables, want %d", got, want)
	}
}
