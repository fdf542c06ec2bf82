package volumetransfer

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRevertNeverReplacesDataInUse(t *testing.T) {
	running := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	terminating := running.DeepCopy()
	terminating.DeletionTimestamp = new(metav1.Now())
	pending := func(init corev1.ContainerStatus) *corev1.Pod {
		return &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodPending, InitContainerStatuses: []corev1.ContainerStatus{init}}}
	}
	runs := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	ended := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}
	for _, tt := range []struct {
		name string
		pods []*corev1.Pod
		want action
	}{
		{"no pods", nil, revert},
		{"a pod waits for the revert", []*corev1.Pod{pending(corev1.ContainerStatus{})}, revert},
		{"a pod terminates", []*corev1.Pod{terminating}, wait},
		{"a second pod runs", []*corev1.Pod{terminating, running}, giveUp},
		{"an init container runs", []*corev1.Pod{pending(corev1.ContainerStatus{State: runs})}, giveUp},
		{"an init container has ended", []*corev1.Pod{pending(corev1.ContainerStatus{State: ended})}, giveUp},
		{"an init container is about to restart", []*corev1.Pod{pending(corev1.ContainerStatus{LastTerminationState: ended})}, giveUp},
	} {
		if got := stepReverting(observation{pods: tt.pods}).action; got != tt.want {
			t.Errorf("%s: the action is %q, want %q", tt.name, got, tt.want)
		}
	}
}
