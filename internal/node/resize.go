package node

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// fits returns why the node cannot give a running pod the resources that it now requests:
// Infeasible if they exceed the node's capacity, Deferred if other pods use them.
func (n *Node) fits(pod *corev1.Pod) (reason, message string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	self := n.selfLocked()
	if self == nil {
		return "", ""
	}
	others := make([]*corev1.Pod, 0, len(n.pods))
	for uid, p := range n.pods {
		if uid != string(pod.UID) && !podstate.Done(p) {
			others = append(others, n.localLocked(p))
		}
	}
	return room(pod, others, self.Status.Allocatable)
}

// room implements fits as a pure function.
func room(pod *corev1.Pod, others []*corev1.Pod, allocatable corev1.ResourceList) (reason, message string) {
	want := podspec.Requests(&pod.Spec)
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		all, ok := allocatable[name]
		need := want[name]
		if !ok || need.IsZero() {
			continue
		}
		if need.Cmp(all) > 0 {
			return corev1.PodReasonInfeasible, fmt.Sprintf("Node didn't have enough capacity: %s, requested: %d, capacity: %d",
				name, amount(name, need), amount(name, all))
		}
		sum := need.DeepCopy()
		for _, p := range others {
			sum.Add(podspec.Reserved(p)[name])
		}
		if sum.Cmp(all) > 0 {
			return corev1.PodReasonDeferred, fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d",
				name, amount(name, need), amount(name, sum)-amount(name, need), amount(name, all))
		}
	}
	return "", ""
}

// amount returns a quantity in the unit that messages use: millicores for CPU, otherwise bytes.
func amount(name corev1.ResourceName, q resource.Quantity) int64 {
	if name == corev1.ResourceCPU {
		return q.MilliValue()
	}
	return q.Value()
}
