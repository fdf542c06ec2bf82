package nodeservice

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/runtime/images"
)

func TestRepairReadsLimitedPullSecrets(t *testing.T) {
	const named = 1000
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: "app:1"}}}}
	for i := range named {
		pod.Spec.ImagePullSecrets = append(pod.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: fmt.Sprint("login", i)})
	}
	read := 0
	s := Images{
		Pods: func() []*corev1.Pod { return []*corev1.Pod{pod} },
		Secret: func(_, _ string) (*corev1.Secret, bool) {
			read++
			return nil, false
		},
	}
	s.loginsFor(images.Image{RepoTags: []string{"docker.io/library/app:1"}})
	if read == 0 || read == named {
		t.Errorf("read %d of %d Secrets, want only the first ones", read, named)
	}
}
