package ui

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// pod is a row of a table of pods.
type pod struct {
	Namespace, Name, Node, State, Tone string
	Restarts                           int32
	Created                            metav1.Time
	Containers                         []string
}

func podOf(p *corev1.Pod) pod {
	row := pod{Namespace: p.Namespace, Name: p.Name, Node: p.Spec.NodeName, Created: p.CreationTimestamp}
	row.State, row.Tone = podState(p)
	for _, c := range slices.Concat(p.Spec.Containers, p.Spec.InitContainers) {
		row.Containers = append(row.Containers, c.Name)
	}
	for _, c := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		row.Restarts += c.RestartCount
	}
	return row
}

func podState(p *corev1.Pod) (state, tone string) {
	switch {
	case p.DeletionTimestamp != nil:
		return "Terminating", toneIdle
	case p.Status.Phase == corev1.PodSucceeded:
		return "Completed", toneIdle
	case podstate.Ready(p):
		return "Running", toneOK
	default:
		return whyUnready(p), toneWarning
	}
}

// whyUnready returns the reason of a container that waits or has failed, or else that of the pod. An init
// container comes first, since the others wait for it.
func whyUnready(p *corev1.Pod) string {
	statuses := slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses)
	for _, c := range slices.Backward(statuses) {
		if c.State.Waiting != nil {
			return c.State.Waiting.Reason
		}
		if ended := c.State.Terminated; ended != nil && ended.ExitCode != 0 {
			return ended.Reason
		}
	}
	if p.Status.Phase == corev1.PodRunning {
		return cmp.Or(p.Status.Reason, "Not ready")
	}
	return cmp.Or(p.Status.Reason, string(p.Status.Phase))
}

// sortPods puts pods in trouble first, and then the newest.
func sortPods(pods []pod) {
	order := []string{toneWarning, toneOK, toneIdle}
	slices.SortStableFunc(pods, func(a, b pod) int {
		byTone := cmp.Compare(slices.Index(order, a.Tone), slices.Index(order, b.Tone))
		return cmp.Or(byTone, b.Created.Compare(a.Created.Time))
	})
}
