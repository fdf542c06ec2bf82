package endpoints

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// TestObjectOfManyPods checks that an Endpoints object has at most a thousand
// addresses, prefers ready addresses, and is marked if there are more.
func TestObjectOfManyPods(t *testing.T) {
	svc := service(http(intstr.FromInt32(8080)))
	var pods []*corev1.Pod
	for i := range maxAddresses + 10 {
		pods = append(pods, pod(i, func(p *corev1.Pod) {
			if i < 20 {
				p.Status.Conditions[0].Status = corev1.ConditionFalse
			}
		}))
	}
	object := func(pods []*corev1.Pod) *corev1.Endpoints {
		t.Helper()
		return object(svc, made(svc, plan(svc, grouped(svc, pods, nil), nil), nil))
	}
	e := object(pods)
	if len(e.Subsets) != 1 || len(e.Subsets[0].Addresses) != maxAddresses-10 || len(e.Subsets[0].NotReadyAddresses) != 10 ||
		e.Annotations[corev1.EndpointsOverCapacity] != "truncated" {
		t.Errorf("%d subsets, annotations %v", len(e.Subsets), e.Annotations)
	}
	now := metav1.Now()
	pods[0].DeletionTimestamp = &now
	e = object(pods[:21])
	if len(e.Subsets[0].Addresses) != 1 || len(e.Subsets[0].NotReadyAddresses) != 19 || e.Annotations != nil {
		t.Errorf("subsets %+v, annotations %v", e.Subsets, e.Annotations)
	}
}
