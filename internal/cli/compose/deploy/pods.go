package deploy

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

func podsByName(list *corev1.PodList) map[string]*corev1.Pod {
	pods := map[string]*corev1.Pod{}
	for i := range list.Items {
		pods[list.Items[i].Name] = &list.Items[i]
	}
	return pods
}

func sortedPods(pods map[string]*corev1.Pod) []*corev1.Pod {
	return slices.SortedFunc(maps.Values(pods), func(a, b *corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	})
}

// containerStatus returns the status of a pod's container, or the zero value.
func containerStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.Name == name {
			return s
		}
	}
	return corev1.ContainerStatus{}
}

// unlessGone returns the error of a deletion with a precondition, unless the object is gone.
func unlessGone(err error) error {
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return err
}

// instance is a container of a service in one pod.
type instance struct {
	service
	pod *corev1.Pod
	// index counts the replicas from 1.
	index  int
	status corev1.ContainerStatus
}

// instances returns the containers of a service in its active pods or, if all pods have ended, in its last pods.
func instances(w *workload, s service, pods []*corev1.Pod) []instance {
	own := filter.Slice(pods, w.controls)
	chosen := filter.Slice(own, func(pod *corev1.Pod) bool { return !podstate.Done(pod) })
	if len(chosen) == 0 {
		chosen = own[max(len(own)-w.Replicas, 0):]
	}
	// A pod on a lost node stays beside its successor.
	staying := filter.Slice(chosen, func(pod *corev1.Pod) bool { return !podstate.Terminating(pod) })
	if len(staying) >= max(w.Replicas, 1) {
		chosen = staying
	}
	slices.SortStableFunc(chosen, byAddress)
	var out []instance
	for i, pod := range chosen {
		out = append(out, instance{service: s, pod: pod, index: i + 1, status: containerStatus(pod, s.Container)})
	}
	return out
}

// byAddress orders replicas. A replica keeps its address with its files, so it has the same index after a restart.
// Pods that have no address yet come last.
func byAddress(a, b *corev1.Pod) int {
	first, errFirst := netip.ParseAddr(a.Status.PodIP)
	second, errSecond := netip.ParseAddr(b.Status.PodIP)
	if errFirst != nil || errSecond != nil {
		return second.Compare(first)
	}
	return first.Compare(second)
}

// shortName returns the name of a container in logs.
func (s service) shortName(index int) string {
	return cmp.Or(s.Alias, fmt.Sprintf("%s-%d", s.Name, index))
}

// isOver reports whether the container has ended, and is not going to be restarted.
func (c instance) isOver() bool {
	exit := c.status.State.Terminated
	spec := container(&c.pod.Spec, c.Container)
	if exit == nil || spec == nil {
		return c.exit() != nil && podstate.Done(c.pod)
	}
	policy := c.pod.Spec.RestartPolicy
	isInit := slices.ContainsFunc(c.pod.Spec.InitContainers, func(init corev1.Container) bool { return init.Name == c.Container })
	if spec.RestartPolicy != nil {
		policy = corev1.RestartPolicy(*spec.RestartPolicy)
	} else if isInit && policy == corev1.RestartPolicyAlways {
		policy = corev1.RestartPolicyOnFailure
	}
	done := policy == corev1.RestartPolicyOnFailure && exit.ExitCode == 0 && exit.Reason != "NodeShutdown"
	return podstate.Done(c.pod) || policy == corev1.RestartPolicyNever || done
}

// exit returns the end of the container's last run, unless it runs again.
func (c instance) exit() *corev1.ContainerStateTerminated {
	if c.status.State.Running != nil {
		return nil
	}
	return cmp.Or(c.status.State.Terminated, c.status.LastTerminationState.Terminated)
}
