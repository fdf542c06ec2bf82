package podstate

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// noded remembers the names of workloads for a day after their pods have gone.
func TestOwnerWithAnImpossibleNameIsNoWorkload(t *testing.T) {
	for length, want := range map[int]string{253: "StatefulSet", 254: "Pod"} {
		owner := metav1.OwnerReference{Kind: "StatefulSet", Name: strings.Repeat("x", length), Controller: new(true)}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p", OwnerReferences: []metav1.OwnerReference{owner}}}
		if got, _ := Workload(pod); got != want {
			t.Errorf("with a name of %d bytes, the workload is a %s, want a %s", length, got, want)
		}
	}
}
