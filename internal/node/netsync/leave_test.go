package netsync

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/node/netview"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// promptLink lets a pod leave its services in a millisecond.
type promptLink struct{ Link }

func (promptLink) LeaveServices(context.Context, *corev1.Pod) error {
	time.Sleep(time.Millisecond)
	return nil
}

func TestComposeServiceStopsWithoutAPause(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := &Syncer{cfg: Config{Link: promptLink{}}, view: netview.New("n1")}
		meta := metav1.ObjectMeta{Namespace: "a", Name: "web", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}
		s.view.Put(&corev1.Service{ObjectMeta: meta})
		s.view.Put(&discoveryv1.EndpointSlice{
			ObjectMeta:  meta,
			AddressType: discoveryv1.AddressTypeIPv4,
			Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"10.244.0.2"}}},
		})
		pod := &corev1.Pod{ObjectMeta: meta, Status: corev1.PodStatus{PodIP: "10.244.0.2", PodIPs: []corev1.PodIP{{IP: "10.244.0.2"}}}}
		expectPause := func(what string, want time.Duration) {
			began := time.Now()
			s.LeaveServices(t.Context(), pod)
			if got := time.Since(began) - time.Millisecond; got != want {
				t.Errorf("%s pauses for %v, want %v", what, got, want)
			}
		}
		expectPause("an ordinary pod", settle)
		pod.Annotations = map[string]string{projects.ContainerAnnotation: "{}"}
		expectPause("a Compose service", 0)
		second := metav1.ObjectMeta{Namespace: "a", Name: "second", UID: "2"}
		s.view.Put(&corev1.Pod{ObjectMeta: second, Spec: corev1.PodSpec{NodeName: "n1"}})
		expectPause("one of two replicas", settle)
	})
}
