package problems

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestFailedPodNamesItsMissingProgram(t *testing.T) {
	state := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 128, Reason: "StartError"}}
	p := &corev1.Pod{
		Spec:   corev1.PodSpec{Containers: []corev1.Container{{Name: "main"}}},
		Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{Name: "main", State: state}}},
	}
	const want = "container main cannot start its program"
	if got := describeExit(p); !strings.HasPrefix(got, want) {
		t.Errorf("the cause is %q, want %q", got, want)
	}
}
