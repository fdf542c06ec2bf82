package claims

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// The scheduler and several controllers read the pods of all namespaces in one goroutine each.
func TestManyVolumesAreCheapToRead(t *testing.T) {
	const n = 50_000
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: make([]corev1.Volume, 0, n)}}
	for i := range n {
		v := corev1.Volume{Name: fmt.Sprintf("%05d", i)}
		v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: v.Name}
		pod.Spec.Volumes = append(pod.Spec.Volumes, v)
	}
	mounts := slices.Repeat([]corev1.VolumeMount{{Name: "00000"}}, 1000)
	pod.Spec.Containers = []corev1.Container{{Name: "db", Image: "pg:16", VolumeMounts: mounts}}
	cost.Bound(t, func() {
		if got := len(OfPod(pod)); got != n {
			t.Errorf("the pod uses %d claims, want %d", got, n)
		}
	})
	cost.Bound(t, func() {
		if got := ImagesOn("00001", pod); len(got) > 0 {
			t.Errorf("a claim without a mount has the images %q", got)
		}
	})
}
