package assignment

import corev1 "k8s.io/api/core/v1"

const (
	// TaintStale keeps new pods off a node that does not apply its assignment.
	TaintStale = "wherry.dev/assignment-stale"
	// TaintUnwritable keeps new pods off a node that cannot write to its disk.
	TaintUnwritable = "wherry.dev/disk-unwritable"
)

// ConditionTaints returns the keys of the taints that the cluster sets while a node is unhealthy or cordoned.
func ConditionTaints() []string {
	return []string{
		corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable, corev1.TaintNodeUnschedulable, corev1.TaintNodeNetworkUnavailable,
		corev1.TaintNodeDiskPressure, corev1.TaintNodeMemoryPressure, corev1.TaintNodePIDPressure, TaintStale, TaintUnwritable,
	}
}
