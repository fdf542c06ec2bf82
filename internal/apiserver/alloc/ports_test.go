package alloc

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/messages"
)

func TestNoNodePortLeadsToAnotherNamespacesBalancer(t *testing.T) {
	const lastFree = 30050
	balancer := service("all", func(s *corev1.Service) {
		s.Namespace = "tenant"
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Spec.AllocateLoadBalancerNodePorts = new(false)
		for n := config().FirstPort; n <= config().LastPort; n++ {
			if n != lastFree {
				s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: fmt.Sprint("p", n), Protocol: corev1.ProtocolTCP, Port: n})
			}
		}
	})
	withNodePort := func(name string, n int32) *corev1.Service {
		return service(name, func(s *corev1.Service) {
			s.Spec.Type = corev1.ServiceTypeNodePort
			s.Spec.Ports[0].NodePort = n
		})
	}
	b := newBed(t)
	older := withNodePort("older", 30001)
	if err := b.service(older, nil); err != nil {
		t.Fatal(err)
	}
	b.put(balancer)

	if err := b.service(older.DeepCopy(), older); err != nil {
		t.Errorf("the update of a Service that had its node port first: %v", err)
	}
	automatic := withNodePort("automatic", 0)
	if err := b.service(automatic, nil); err != nil || automatic.Spec.Ports[0].NodePort != lastFree {
		t.Errorf("got the node port %d and %v, want %d", automatic.Spec.Ports[0].NodePort, err, lastFree)
	}
	if err := b.service(withNodePort("given", 30002), nil); err == nil || !strings.Contains(err.Error(), "a load balancer") {
		t.Errorf("a port of the load balancer: got %v, want a refusal", err)
	}
	udp := withNodePort("udp", 30003)
	udp.Spec.Ports[0].Protocol = corev1.ProtocolUDP
	if err := b.service(udp, nil); err != nil {
		t.Errorf("another protocol: %v", err)
	}
	neighbor := withNodePort("neighbor", 30004)
	neighbor.Namespace = balancer.Namespace
	if err := b.service(neighbor, nil); err != nil {
		t.Errorf("in the load balancer's namespace: %v", err)
	}
	b.put(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "wherry"},
		Data:       map[string]string{"load-balancer-addresses": "192.0.2.200"},
	})
	if err := b.service(withNodePort("pool", 30005), nil); err != nil {
		t.Errorf("while load balancers have addresses of their own: %v", err)
	}
}

// TestNoNodePortIsInAnotherNamespacesStatus has load balancers that no longer ask for their ports, and could ask for them again.
func TestNoNodePortIsInAnotherNamespacesStatus(t *testing.T) {
	b := newBed(t)
	b.put(service("served", func(s *corev1.Service) {
		s.Namespace = "tenant"
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{Ports: []corev1.PortStatus{{Port: 30001, Protocol: "TCP"}}}}
	}))
	b.put(service("held", func(s *corev1.Service) {
		s.Namespace = "tenant"
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		s.Status.Conditions = []metav1.Condition{{Type: messages.PortsHeldCondition, Message: "30002/TCP (IPv4)"}}
	}))
	for _, n := range []int32{30001, 30002} {
		err := b.service(service("given", func(s *corev1.Service) {
			s.Spec.Type = corev1.ServiceTypeNodePort
			s.Spec.Ports[0].NodePort = n
		}), nil)
		if err == nil || !strings.Contains(err.Error(), "a load balancer") {
			t.Errorf("port %d: got %v, want a refusal", n, err)
		}
	}
}
