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

func TestWaitForADiskIsNamed(t *testing.T) {
	t.Parallel()
	const cause = `the disk at "/mnt/usb" is not mounted`
	setUp := []corev1.PodCondition{{Type: corev1.PodReadyToStartContainers, Status: corev1.ConditionFalse, Message: cause}}
	waiting := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	killed := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 137}}
	for _, tt := range []struct {
		name        string
		conditions  []corev1.PodCondition
		state, last corev1.ContainerState
		limit       time.Duration
	}{
		{name: "first start", conditions: setUp, state: waiting("ContainerCreating", ""), limit: startLimit},
		{name: "with hooks", conditions: setUp, state: waiting("PodInitializing", ""), limit: startLimit},
		{name: "after a power cut", conditions: setUp, state: killed, limit: placementLimit},
		{name: "restart", state: waiting("CreateContainerConfigError", cause), last: killed, limit: placementLimit},
	} {
		status := corev1.ContainerStatus{State: tt.state, LastTerminationState: tt.last}
		c := instance{status: status, pod: &corev1.Pod{
			Spec:   corev1.PodSpec{NodeName: "n1", RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{}}},
			Status: corev1.PodStatus{Phase: corev1.PodRunning, Conditions: tt.conditions},
		}}
		texts := []string{c.delay(), new(Project).describe(c, time.Now()).Status}
		for _, condition := range []string{types.ServiceConditionStarted, cameUp} {
			if met, err := new(starter).meets(c, condition, tt.limit); met || err != nil {
				t.Errorf("%s, %s: the result is %v and %v, want a longer wait", tt.name, condition, met, err)
			}
			_, err := new(starter).meets(c, condition, tt.limit+time.Second)
			texts = append(texts, fmt.Sprint(err))
		}
		for _, text := range texts {
			if !strings.Contains(text, cause) {
				t.Errorf("%s: %q does not name the disk", tt.name, text)
			}
		}
		c.pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		for _, state := range []corev1.ContainerState{killed, {Running: &corev1.ContainerStateRunning{}}} {
			c.status.State = state
			if got := c.obstacle(); got != "" {
				t.Errorf("%s: no run is due in the state %v, but the obstacle is %q", tt.name, state, got)
			}
		}
	}
}
