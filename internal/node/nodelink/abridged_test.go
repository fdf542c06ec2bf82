package nodelink

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func TestAbridgedStatusFreesNoQuota(t *testing.T) {
	memory := func(text string) corev1.ResourceRequirements {
		return corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(text)}}
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Resources: memory("32Mi")}}}}
	resizing := &corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "app", Resources: new(memory("200Mi"))}}}
	pod.Status = *abridged(pod, resizing)
	if _, limits := podspec.Held(pod); limits.Memory().String() != "200Mi" {
		t.Errorf("the quota charges %v, want 200Mi", limits.Memory())
	}
}
