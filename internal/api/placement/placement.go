// Package placement decides which nodes a pod accepts: by its node selector, its node affinity, and
// its tolerations for the taints of nodes.
package placement

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// NodeReady reports whether the node's condition Ready is true.
func NodeReady(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

// ReadyCondition returns a node's condition Ready, or the zero value if the node has never reported. n may be nil.
func ReadyCondition(n *corev1.Node) corev1.NodeCondition {
	if n == nil {
		return corev1.NodeCondition{}
	}
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c
		}
	}
	return corev1.NodeCondition{}
}

// Tolerated reports whether one of the tolerations covers a taint.
func Tolerated(list []corev1.Toleration, taint *corev1.Taint) bool {
	for i := range list {
		if Tolerates(&list[i], taint) {
			return true
		}
	}
	return false
}

// Tolerates reports whether a toleration covers a taint.
func Tolerates(t *corev1.Toleration, taint *corev1.Taint) bool {
	otherEffect := t.Effect != "" && t.Effect != taint.Effect
	otherKey := t.Key != "" && t.Key != taint.Key
	if otherEffect || otherKey {
		return false
	}
	switch t.Operator {
	case corev1.TolerationOpExists:
		return true
	case "", corev1.TolerationOpEqual:
		return t.Value == taint.Value
	case corev1.TolerationOpLt, corev1.TolerationOpGt:
		want, err := strconv.ParseInt(t.Value, 10, 64)
		has, err2 := strconv.ParseInt(taint.Value, 10, 64)
		if err != nil || err2 != nil {
			return false
		}
		if t.Operator == corev1.TolerationOpLt {
			return has < want
		}
		return has > want
	}
	return false
}

// Untolerated returns the node's first untolerated NoSchedule or NoExecute taint, or nil.
func Untolerated(node *corev1.Node, list []corev1.Toleration) *corev1.Taint {
	return excluding(node, list, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
}

func excluding(node *corev1.Node, list []corev1.Toleration, effects ...corev1.TaintEffect) *corev1.Taint {
	for i := range node.Spec.Taints {
		if t := &node.Spec.Taints[i]; slices.Contains(effects, t.Effect) && !Tolerated(list, t) {
			return t
		}
	}
	return nil
}

// Rules are a pod's node selector and node affinity, or the node affinity of a volume. An empty or malformed term
// matches no node.
type Rules struct {
	required  nodeaffinity.RequiredNodeAffinity
	restrict  bool
	preferred []*nodeaffinity.PreferredSchedulingTerms
}

// RulesOf compiles the rules of a pod.
func RulesOf(s *corev1.PodSpec) Rules {
	r := Rules{required: nodeaffinity.NewRequiredNodeAffinity(s.NodeSelector, s.Affinity), restrict: len(s.NodeSelector) > 0}
	if s.Affinity == nil || s.Affinity.NodeAffinity == nil {
		return r
	}
	a := s.Affinity.NodeAffinity
	r.restrict = r.restrict || a.RequiredDuringSchedulingIgnoredDuringExecution != nil
	// The terms are compiled separately, so that a malformed term does not disable the others.
	for term := range slices.Chunk(a.PreferredDuringSchedulingIgnoredDuringExecution, 1) {
		if compiled, err := nodeaffinity.NewPreferredSchedulingTerms(term); err == nil {
			r.preferred = append(r.preferred, compiled)
		}
	}
	return r
}

// RulesOfVolume compiles the node affinity of a volume. Pods that use it can run on the nodes that Allow accepts.
func RulesOfVolume(v *corev1.PersistentVolume) Rules {
	if v.Spec.NodeAffinity == nil {
		return Rules{}
	}
	return RulesOfSelector(v.Spec.NodeAffinity.Required)
}

// RulesOfSelector compiles a node selector. A nil selector allows all nodes.
func RulesOfSelector(s *corev1.NodeSelector) Rules {
	a := &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: s}
	return RulesOf(&corev1.PodSpec{Affinity: &corev1.Affinity{NodeAffinity: a}})
}

// Allow reports whether the pod may run on a node, apart from taints.
func (r *Rules) Allow(n *corev1.Node) bool {
	ok, _ := r.required.Match(n) // the error only names malformed terms
	return ok
}

// Prefers reports whether the pod prefers some nodes to others.
func (r *Rules) Prefers() bool { return len(r.preferred) > 0 }

// Preference returns the total weight of the preferred terms that a node matches.
func (r *Rules) Preference(n *corev1.Node) (sum int64) {
	for _, term := range r.preferred {
		sum += term.Score(n)
	}
	return sum
}
