package node

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// TestPortsTaken checks that a host port is taken only by pods that have a worker and have not terminated.
func TestPortsTaken(t *testing.T) {
	pod := func(uid string, port corev1.ContainerPort) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: uid, UID: types.UID(uid)},
			Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Ports: []corev1.ContainerPort{port}}}}}
	}
	for _, tt := range []struct {
		name  string
		has   corev1.ContainerPort
		phase corev1.PodPhase
		works bool
		taken bool
	}{
		{"the same port", corev1.ContainerPort{HostPort: 80, Protocol: "TCP"}, "Running", true, true},
		{"the same port of one address", corev1.ContainerPort{HostPort: 80, Protocol: "TCP", HostIP: "192.0.2.1"}, "Pending", true, true},
		{"another protocol", corev1.ContainerPort{HostPort: 80, Protocol: "UDP"}, "Running", true, false},
		{"no host port", corev1.ContainerPort{ContainerPort: 80, Protocol: "TCP"}, "Running", true, false},
		{"a pod that has ended", corev1.ContainerPort{HostPort: 80, Protocol: "TCP"}, "Failed", true, false},
		{"a pod that came later", corev1.ContainerPort{HostPort: 80, Protocol: "TCP"}, "Pending", false, false},
	} {
		n := New(Config{Name: "n1"}, Parts{Log: slog.New(slog.DiscardHandler)})
		n.pods.pods["other"] = pod("other", tt.has)
		n.pods.statuses["other"] = &corev1.PodStatus{Phase: tt.phase}
		if tt.works {
			n.pods.workers["other"] = &worker{}
		}
		if got := n.pods.refusalLocked(pod("new", corev1.ContainerPort{HostPort: 80, Protocol: "TCP"})); (got != nil) != tt.taken {
			t.Errorf("%s: %+v", tt.name, got)
		}
	}
}
