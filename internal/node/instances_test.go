package node

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

func TestServiceHasMoved(t *testing.T) {
	endpoint := func(namespace, service, node string, terminating bool) api.Object {
		return &discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Labels: map[string]string{discoveryv1.LabelServiceName: service}},
			Endpoints:  []discoveryv1.Endpoint{{NodeName: &node, Conditions: discoveryv1.EndpointConditions{Terminating: &terminating}}},
		}
	}
	pod := func(phase corev1.PodPhase) api.Object {
		return &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Labels: map[string]string{projects.ServiceLabel: "web"}},
			Status:     corev1.PodStatus{Phase: phase},
		}
	}
	elsewhere := endpoint("shop", "web", "n2", false)
	for _, tt := range []struct {
		name    string
		objects []api.Object
		want    bool
	}{
		{"stopped", nil, false},
		{"runs elsewhere", []api.Object{elsewhere}, true},
		{"evicted here", []api.Object{elsewhere, pod(corev1.PodFailed)}, true},
		{"a replica starts here", []api.Object{elsewhere, pod(corev1.PodPending)}, false},
		{"stops elsewhere", []api.Object{endpoint("shop", "web", "n2", true)}, false},
		{"an outdated endpoint here", []api.Object{endpoint("shop", "web", "n1", false)}, false},
		{"other services", []api.Object{endpoint("shop", "db", "n2", false), endpoint("blog", "web", "n2", false)}, false},
	} {
		cache := newAssignmentCache("n1", nil)
		for _, obj := range tt.objects {
			cache.objects[assignment.KeyOf(obj)] = obj
		}
		if got := cache.hasMoved("shop", "web"); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
