package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// hardWeight is the score for a required affinity of a placed pod that matches the new pod.
const hardWeight = 1

// term is a compiled affinity or anti-affinity term.
type term struct {
	namespaces []string
	// inNamespaces selects namespaces by label; nil selects no namespace.
	inNamespaces labels.Selector
	pods         labels.Selector
	key          string
	// anti marks an anti-affinity term. A required term filters nodes, a preferred term only
	// affects the score.
	anti, required bool
	weight         int64
}

// termsOf compiles the affinity and anti-affinity terms of a pod.
func termsOf(pod *corev1.Pod) []term {
	a := pod.Spec.Affinity
	if a == nil {
		return nil
	}
	var out []term
	if a.PodAffinity != nil {
		for i := range a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
			out = append(out, termOf(pod, &a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution[i], false, 0))
		}
		for i := range a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			w := &a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution[i]
			out = append(out, termOf(pod, &w.PodAffinityTerm, false, int64(w.Weight)))
		}
	}
	if a.PodAntiAffinity != nil {
		for i := range a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
			out = append(out, termOf(pod, &a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution[i], true, 0))
		}
		for i := range a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			w := &a.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution[i]
			out = append(out, termOf(pod, &w.PodAffinityTerm, true, int64(w.Weight)))
		}
	}
	return out
}

func termOf(pod *corev1.Pod, t *corev1.PodAffinityTerm, anti bool, weight int64) term {
	out := term{namespaces: t.Namespaces, key: t.TopologyKey, anti: anti, required: weight == 0, weight: weight}
	out.pods = withKeys(selectorOf(t.LabelSelector), pod.Labels, t.MatchLabelKeys, selection.In)
	out.pods = withKeys(out.pods, pod.Labels, t.MismatchLabelKeys, selection.NotIn)
	if t.NamespaceSelector != nil {
		out.inNamespaces = selectorOf(t.NamespaceSelector)
	} else if len(t.Namespaces) == 0 {
		out.namespaces = []string{pod.Namespace}
	}
	return out
}

// selectorOf compiles a selector. A nil or malformed selector matches nothing.
func selectorOf(s *metav1.LabelSelector) labels.Selector {
	out, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return out
}

// withKeys restricts a selector by the pod's own values of some labels.
func withKeys(s labels.Selector, own map[string]string, keys []string, op selection.Operator) labels.Selector {
	var added []labels.Requirement
	for _, k := range keys {
		if v, ok := own[k]; ok {
			if r, err := labels.NewRequirement(k, op, []string{v}); err == nil {
				added = append(added, *r)
			}
		}
	}
	return s.Add(added...) // each call copies and sorts the selector
}

// matches reports whether a term applies to the pods of a group.
func (t *term) matches(v *View, g *group) bool {
	inNamespace := slices.Contains(t.namespaces, g.namespace)
	if !inNamespace && t.inNamespaces != nil {
		inNamespace = t.inNamespaces.Matches(labels.Set(v.namespaces[g.namespace]))
	}
	return inNamespace && t.pods.Matches(labels.Set(g.labels))
}

// domains holds a number for each value of some topology labels. Values whose number is 0 are left
// out.
type domains map[string]map[string]int64

// addAll adds the weight of each pod to the node's domain.
func (d domains) addAll(key string, on map[*nodeState]int64, weight int64) {
	values := d[key]
	if values == nil {
		values = map[string]int64{}
		d[key] = values
	}
	for at, n := range on {
		if at.node == nil {
			continue
		}
		if value, ok := at.node.Labels[key]; ok {
			values[value] += n * weight
			if values[value] == 0 {
				delete(values, value)
			}
		}
	}
}

// of returns the sum of the numbers of a node's domains.
func (d domains) of(node *corev1.Node) int64 {
	sum := int64(0)
	for key, values := range d {
		if value, ok := node.Labels[key]; ok {
			sum += values[value]
		}
	}
	return sum
}

// neighbours holds the effects of the placed pods on a new pod. It is computed once per decision
// and used for each node.
type neighbours struct {
	want []term // required affinity terms of the new pod
	near []domains
	// self is set if the new pod matches its own required affinity. If no placed pod matches, the
	// new pod is the first of its group and may go anywhere.
	self  bool
	avoid domains // excluded by its own anti-affinity
	bar   domains // excluded by the anti-affinity of placed pods
	score domains
}

// neighbours evaluates the placed pods. It does no per-pod work unless there are affinity rules.
func (v *View) neighbours(w *podInfo) *neighbours {
	n := &neighbours{avoid: domains{}, bar: domains{}, score: domains{}, self: true}
	for _, t := range w.terms {
		if t.required && !t.anti {
			n.want = append(n.want, t)
			n.near = append(n.near, domains{})
			n.self = n.self && t.matches(v, w.group)
		}
	}
	groups := v.ruled
	if len(w.terms) > 0 {
		groups = v.groups
	}
	for _, g := range groups {
		n.add(v, w, g, g.on)
	}
	return n
}

// add counts a group's pods by node. A negative number removes pods.
func (n *neighbours) add(v *View, w *podInfo, g *group, on map[*nodeState]int64) {
	i := 0
	for j := range w.terms { // the new pod's terms
		t := &w.terms[j]
		into := n.score
		weight := t.weight
		switch {
		case t.required && t.anti:
			into = n.avoid
			weight = 1
		case t.required:
			into = n.near[i]
			weight = 1
			i++
		case t.anti:
			weight = -weight
		}
		if t.matches(v, g) {
			into.addAll(t.key, on, weight)
		}
	}
	for j := range g.terms { // the placed pods' terms
		t := &g.terms[j]
		into := n.score
		weight := t.weight
		switch {
		case t.required && t.anti:
			into = n.bar
			weight = 1
		case t.required:
			weight = hardWeight
		case t.anti:
			weight = -weight
		}
		if t.matches(v, w.group) {
			into.addAll(t.key, on, weight)
		}
	}
}

// The reasons of neighbours.refuse.
const (
	reasonAffinity     = "node(s) didn't match pod affinity rules"
	reasonAntiAffinity = "node(s) didn't match pod anti-affinity rules"
	reasonBarred       = "node(s) didn't satisfy existing pods anti-affinity rules"
)

// refuse returns the reason why a node is unsuitable, or "".
func (n *neighbours) refuse(node *corev1.Node) string {
	first := n.self
	for i, t := range n.want {
		first = first && len(n.near[i][t.key]) == 0
	}
	for i, t := range n.want {
		if _, ok := node.Labels[t.key]; !ok {
			return reasonAffinity
		}
		// The first of a set of pods that want each other has no neighbour yet, and may go anywhere.
		if !first && n.near[i].of(node) == 0 {
			return reasonAffinity
		}
	}
	if len(n.avoid) > 0 && n.avoid.of(node) > 0 {
		return reasonAntiAffinity
	}
	if len(n.bar) > 0 && n.bar.of(node) > 0 {
		return reasonBarred
	}
	return ""
}
