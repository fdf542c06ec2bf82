package placement

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Needs is what a pod, or each pod of a workload, demands of its node, apart from resources and other pods.
type Needs struct {
	// NodeName is the only possible node, unless it is empty.
	NodeName    string
	Rules       Rules
	Tolerations []corev1.Toleration
	// Ties has the rules of what the pod cannot take along: its volumes, its devices, its runtime.
	Ties []Rules
}

// NeedsOf returns the needs of a pod. They lack its nodeName, which need not bind its successor.
func NeedsOf(s *corev1.PodSpec) Needs { return Needs{Rules: RulesOf(s), Tolerations: s.Tolerations} }

// Fit says what keeps a pod from a node.
type Fit struct {
	// Excluded means that the node's name or labels do not suit.
	Excluded bool
	// Taint is the first taint that keeps new pods away, or nil.
	Taint *corev1.Taint
	// evicts means that a taint also ends running pods.
	evicts bool
}

// Starts reports whether a new pod can run on the node.
func (f Fit) Starts() bool { return !f.Excluded && f.Taint == nil }

// Stays reports whether a pod that is bound to the node can run there.
func (f Fit) Stays() bool { return !f.Excluded && !f.evicts }

// On is the only function that says whether a pod can run on a node. A nil node is excluded.
func (n *Needs) On(node *corev1.Node) Fit {
	if node == nil {
		return Fit{Excluded: true}
	}
	refuses := func(r Rules) bool { return r.restrict && !r.Allow(node) }
	elsewhere := n.NodeName != "" && n.NodeName != node.Name
	return Fit{
		Excluded: elsewhere || refuses(n.Rules) || slices.ContainsFunc(n.Ties, refuses),
		Taint:    Untolerated(node, n.Tolerations),
		evicts:   excluding(node, n.Tolerations, corev1.TaintEffectNoExecute) != nil,
	}
}

// Shunned reports whether a node has a ShunningTaint. Such a node gets no data, even if it is the only node left.
func Shunned(node *corev1.Node) bool { return ShunningTaint(node) != nil }

// ShunningTaint returns the first NoExecute taint of a node, or nil. It skips the taints that end when the node is ready again.
func ShunningTaint(node *corev1.Node) *corev1.Taint {
	passing := []corev1.Toleration{
		{Key: corev1.TaintNodeNotReady, Operator: corev1.TolerationOpExists},
		{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists},
	}
	return excluding(node, passing, corev1.TaintEffectNoExecute)
}
