package node

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// refusal is the reason and message in the status of a rejected pod.
type refusal struct{ reason, message string }

// refusalLocked returns why the node rejects a new pod, or nil. The scheduler checks the same
// rules, but a pod that is created with spec.nodeName bypasses the scheduler.
func (s *podSet) refusalLocked(pod *corev1.Pod) *refusal {
	var others []*corev1.Pod
	for uid := range s.workers {
		if other := s.pods[uid]; other != nil && !podstate.Done(s.localLocked(other)) {
			others = append(others, s.allocatedLocked(other))
		}
	}
	if self := s.cache.self(); self != nil {
		if r := refusedBy(self, pod, others, s.isDevice); r != nil {
			return r
		}
	}
	if portsTaken(pod, others) {
		return predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports")
	}
	return nil
}

func predicate(name, why string) *refusal {
	return &refusal{name, fmt.Sprintf("Predicate %s failed: %s", name, why)}
}

// refusedBy returns why a node that already runs others rejects pod, or nil. The messages match the
// kubelet's. Devices are checked when they are assigned. An extended resource that the node does not have
// is the business of another scheduler.
func refusedBy(
	node *corev1.Node, pod *corev1.Pod, others []*corev1.Pod, isDevice func(corev1.ResourceName) bool,
) *refusal {
	lacks := func(name corev1.ResourceName, want, used, has int64) *refusal {
		return &refusal{"OutOf" + string(name), shortage(name, want, used, has)}
	}
	if has := node.Status.Allocatable.Pods().Value(); has > 0 && int64(len(others)) >= has {
		return lacks(corev1.ResourcePods, 1, int64(len(others)), has)
	}
	want := podspec.Requests(&pod.Spec)
	for _, name := range deviceclaims.Claimed(pod) {
		delete(want, name)
	}
	for _, name := range podspec.ResourceNames(want) {
		has, known := node.Status.Allocatable[name]
		need := amount(name, want[name])
		// Huge pages of a size that the node does not list count as none, and are not left to another scheduler.
		managedElsewhere := !known && podspec.PageSize(name) == 0
		if need == 0 || managedElsewhere {
			continue
		}
		if podspec.Extended(name) && isDevice(name) {
			continue
		}
		if used := requested(name, others); used+need > amount(name, has) {
			return lacks(name, need, used, amount(name, has))
		}
	}
	needs := placement.NeedsOf(&pod.Spec)
	fit := needs.On(node)
	if fit.Excluded {
		return predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector")
	}
	if !fit.Stays() {
		return predicate("TaintToleration", "node(s) had taints that the pod didn't tolerate")
	}
	return nil
}

// portsTaken reports whether one of the other pods has a host port that the pod wants.
func portsTaken(pod *corev1.Pod, others []*corev1.Pod) bool {
	want := podspec.HostPorts(&pod.Spec)
	return len(want) > 0 && slices.ContainsFunc(others, func(other *corev1.Pod) bool {
		return slices.ContainsFunc(podspec.HostPorts(&other.Spec), func(has podspec.HostPort) bool {
			return slices.ContainsFunc(want, has.Conflicts)
		})
	})
}
