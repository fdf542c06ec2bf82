// Package placement decides which nodes a pod accepts: by its node selector, its node affinity, and
// its tolerations for the taints of nodes.
package placement

import (
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// NodeReady reports whether the node's condition Ready is true.
func NodeReady(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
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
	if t.Effect != "" && t.Effect != taint.Effect || t.Key != "" && t.Key != taint.Key {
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
		return t.Operator == corev1.TolerationOpLt && has < want || t.Operator == corev1.TolerationOpGt && has > want
	}
	return false
}

// Untolerated returns the node's first untolerated NoSchedule or NoExecute taint, or nil.
func Untolerated(node *corev1.Node, list []corev1.Toleration) *corev1.Taint {
	return excluding(node, list, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
}

// Evicting returns the node's first untolerated NoExecute taint, or nil.
func Evicting(node *corev1.Node, list []corev1.Toleration) *corev1.Taint {
	return excluding(node, list, corev1.TaintEffectNoExecute)
}

func excluding(node *corev1.Node, list []corev1.Toleration, effects ...corev1.TaintEffect) *corev1.Taint {
	for i := range node.Spec.Taints {
		if t := &node.Spec.Taints[i]; slices.Contains(effects, t.Effect) && !Tolerated(list, t) {
			return t
		}
	}
	return nil
}

// term is a compiled corev1.NodeSelectorTerm.
type term struct {
	labels labels.Selector
	fields labels.Selector
	weight int64
}

func (t term) matches(n *corev1.Node) bool {
	return t.labels.Matches(labels.Set(n.Labels)) && t.fields.Matches(labels.Set{metav1.ObjectNameField: n.Name})
}

// termOf compiles a term. An empty or malformed term matches nothing.
func termOf(t *corev1.NodeSelectorTerm, weight int64) term {
	none := term{labels.Nothing(), labels.Nothing(), weight}
	if len(t.MatchExpressions) == 0 && len(t.MatchFields) == 0 {
		return none
	}
	l, ok := selectorOf(t.MatchExpressions)
	f, ok2 := selectorOf(t.MatchFields)
	if !ok || !ok2 {
		return none
	}
	return term{l, f, weight}
}

// operatorOf converts the operator of a node selector to an operator of package labels.
func operatorOf(o corev1.NodeSelectorOperator) selection.Operator {
	switch o {
	case corev1.NodeSelectorOpIn:
		return selection.In
	case corev1.NodeSelectorOpNotIn:
		return selection.NotIn
	case corev1.NodeSelectorOpExists:
		return selection.Exists
	case corev1.NodeSelectorOpDoesNotExist:
		return selection.DoesNotExist
	case corev1.NodeSelectorOpGt:
		return selection.GreaterThan
	case corev1.NodeSelectorOpLt:
		return selection.LessThan
	}
	return "" // NewRequirement rejects it
}

func selectorOf(list []corev1.NodeSelectorRequirement) (labels.Selector, bool) {
	s := labels.NewSelector()
	for _, e := range list {
		r, err := labels.NewRequirement(e.Key, operatorOf(e.Operator), e.Values)
		if err != nil {
			return nil, false
		}
		s = s.Add(*r)
	}
	return s, true
}

func termsOf(s *corev1.NodeSelector) []term {
	out := []term{}
	for i := range s.NodeSelectorTerms {
		out = append(out, termOf(&s.NodeSelectorTerms[i], 0))
	}
	return out
}

// Rules are a pod's node selector and node affinity, or the node affinity of a volume.
type Rules struct {
	selector  labels.Selector
	required  []term // at least one must match; nil means no rule
	preferred []term
}

// RulesOf compiles the rules of a pod.
func RulesOf(s *corev1.PodSpec) Rules {
	r := Rules{selector: labels.SelectorFromSet(s.NodeSelector)}
	if s.Affinity == nil || s.Affinity.NodeAffinity == nil {
		return r
	}
	a := s.Affinity.NodeAffinity
	if must := a.RequiredDuringSchedulingIgnoredDuringExecution; must != nil {
		r.required = termsOf(must)
	}
	for i := range a.PreferredDuringSchedulingIgnoredDuringExecution {
		p := &a.PreferredDuringSchedulingIgnoredDuringExecution[i]
		r.preferred = append(r.preferred, termOf(&p.Preference, int64(p.Weight)))
	}
	return r
}

// RulesOfVolume compiles the node affinity of a volume. Pods that use it can run on the nodes that Allow accepts.
func RulesOfVolume(v *corev1.PersistentVolume) Rules {
	r := Rules{selector: labels.Everything()}
	if v.Spec.NodeAffinity != nil && v.Spec.NodeAffinity.Required != nil {
		r.required = termsOf(v.Spec.NodeAffinity.Required)
	}
	return r
}

// Allow reports whether the pod may run on a node, apart from taints.
func (r *Rules) Allow(n *corev1.Node) bool {
	if !r.selector.Matches(labels.Set(n.Labels)) {
		return false
	}
	return r.required == nil || slices.ContainsFunc(r.required, func(t term) bool { return t.matches(n) })
}

// Restrict reports whether Allow may refuse a node.
func (r *Rules) Restrict() bool { return r.required != nil || !r.selector.Empty() }

// Prefers reports whether the pod prefers some nodes to others.
func (r *Rules) Prefers() bool { return len(r.preferred) > 0 }

// Preference returns the total weight of the preferred terms that a node matches.
func (r *Rules) Preference(n *corev1.Node) int64 {
	sum := int64(0)
	for _, t := range r.preferred {
		if t.matches(n) {
			sum += t.weight
		}
	}
	return sum
}
