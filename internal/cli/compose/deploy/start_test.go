package deploy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

func TestEveryWaitForAContainerEnds(t *testing.T) {
	t.Parallel()
	waiting := func(reason string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: "the cause"}}
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	const started, healthy = types.ServiceConditionStarted, types.ServiceConditionHealthy
	for _, c := range []struct {
		state           corev1.ContainerState
		node, condition string
		// limit is the longest wait without an error, and want is a part of the error after it.
		limit time.Duration
		want  string
	}{
		{waiting("ContainerCreating"), "n1", started, startLimit, "has not started: ContainerCreating"},
		{waiting("CreateContainerConfigError"), "n1", started, placementLimit, "CreateContainerConfigError: the cause"},
		{corev1.ContainerState{}, "", started, placementLimit, "has not started: Pending"},
		{running, "n1", healthy, startLimit, "is unhealthy after 30m0s"},
		{running, "n1", types.ServiceConditionCompletedSuccessfully, completionLimit, "has not completed"},
	} {
		status := corev1.ContainerStatus{State: c.state}
		pod := &corev1.Pod{
			Spec:   corev1.PodSpec{NodeName: c.node},
			Status: corev1.PodStatus{Phase: corev1.PodPending, ContainerStatuses: []corev1.ContainerStatus{status}},
		}
		container := instance{pod: pod, status: status}
		if met, err := container.meets(c.condition, c.limit); met || err != nil {
			t.Errorf("%s: after %v, the result is %v and %v, want a longer wait", c.want, c.limit, met, err)
		}
		if _, err := container.meets(c.condition, c.limit+time.Second); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("after more than %v, the error is %v, want %q", c.limit, err, c.want)
		}
	}
}
