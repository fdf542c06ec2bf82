package scheduler

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/wherry-project/wherry/internal/api/placement"
)

// constraint is a compiled topology spread constraint.
type constraint struct {
	key         string
	maxSkew     int64
	minDomains  int64
	hard        bool
	pods        labels.Selector
	honorRules  bool // count only nodes that match the pod's node selector and affinity
	honorTaints bool // count only nodes whose taints the pod tolerates
	// byOwner counts the pods of the same controller instead of the pods matching a selector.
	byOwner bool
}

func constraintsOf(pod *corev1.Pod, owned bool) []constraint {
	var out []constraint
	for i := range pod.Spec.TopologySpreadConstraints {
		c := &pod.Spec.TopologySpreadConstraints[i]
		parsed := constraint{
			key: c.TopologyKey, maxSkew: int64(c.MaxSkew), minDomains: 1, hard: c.WhenUnsatisfiable == corev1.DoNotSchedule,
			pods:        withKeys(selectorOf(c.LabelSelector), pod.Labels, c.MatchLabelKeys, selection.In),
			honorRules:  c.NodeAffinityPolicy == nil || *c.NodeAffinityPolicy == corev1.NodeInclusionPolicyHonor,
			honorTaints: c.NodeTaintsPolicy != nil && *c.NodeTaintsPolicy == corev1.NodeInclusionPolicyHonor,
		}
		if c.MinDomains != nil {
			parsed.minDomains = int64(*c.MinDomains)
		}
		out = append(out, parsed)
	}
	if len(out) == 0 && owned {
		return []constraint{
			{key: corev1.LabelHostname, maxSkew: 3, byOwner: true},
			{key: corev1.LabelTopologyZone, maxSkew: 5, byOwner: true},
		}
	}
	return out
}

// tally holds the number of matching pods in each domain of a constraint.
type tally struct {
	constraint
	count map[string]int64
	// domains maps a pod count to the number of domains with that count; least is the lowest count.
	domains map[int64]int
	least   int64
	self    int64
	// on holds the pods by node instead, for a constraint with perNode.
	on map[*nodeState]int64
	// inZone holds the pods by zone, for the zone constraint with byOwner.
	inZone map[zone]int64
	// weight makes many small domains matter as much as a few large domains.
	weight float64
}

// tallies counts the pods for either the hard or the soft constraints.
func (v *View) tallies(w *podInfo, hard bool) []tally {
	var out []tally
	for _, c := range w.spread {
		if c.hard != hard {
			continue
		}
		t := tally{constraint: c}
		switch {
		case c.perNode():
			t.on = v.owners[w.owner]
			t.weight = math.Log(float64(len(v.order) + 2))
		case c.byOwner && v.zones[zone{}] == len(v.order):
			continue // no node has a zone
		case c.byOwner:
			t.inZone = map[zone]int64{}
			for at, n := range v.owners[w.owner] {
				t.inZone[at.zone] += n
			}
			t.weight = math.Log(float64(len(v.zones) + 2))
		default:
			t.fill(v, w)
			t.weight = math.Log(float64(len(t.count) + 2))
		}
		out = append(out, t)
	}
	return out
}

// fill counts the pods that the selector of a constraint matches.
func (t *tally) fill(v *View, w *podInfo) {
	t.count = map[string]int64{}
	t.domains = map[int64]int{}
	t.least = math.MaxInt64
	if t.pods.Matches(labels.Set(w.labels)) {
		t.self = 1
	}
	matching := map[*nodeState]int64{}
	for _, g := range v.groups {
		if !t.includes(w, g) {
			continue
		}
		for at, n := range g.on {
			matching[at] += n
		}
	}
	for _, at := range v.order {
		if value, ok := at.node.Labels[t.key]; ok && t.counts(w, at.node) && hasAll(w.spread, t.hard, at.node) {
			t.count[value] += matching[at]
		}
	}
	for _, n := range t.count {
		t.domains[n]++
		t.least = min(t.least, n)
	}
}

// add counts a pod on a node or, with the sign -1, removes it.
func (t *tally) add(w *podInfo, node *corev1.Node, p *placed, sign int64) {
	value := node.Labels[t.key]
	n, ok := t.count[value]
	nodeCounts := ok && t.counts(w, node) && hasAll(w.spread, t.hard, node)
	if !nodeCounts || !t.includes(w, p.group) {
		return
	}
	t.count[value] = n + sign
	t.domains[n]--
	t.domains[n+sign]++
	if sign < 0 {
		t.least = min(t.least, n+sign)
	} else if t.domains[t.least] == 0 {
		t.least++
	}
}

// hasAll reports whether a node has the labels of all hard constraints. Soft constraints are
// evaluated independently of each other.
func hasAll(list []constraint, hard bool, node *corev1.Node) bool {
	for _, c := range list {
		if _, ok := node.Labels[c.key]; hard && c.hard && !ok {
			return false
		}
	}
	return true
}

func (c *constraint) counts(w *podInfo, node *corev1.Node) bool {
	if c.honorRules && !w.rules.Allow(node) {
		return false
	}
	return !c.honorTaints || placement.Untolerated(node, w.tolerations) == nil
}

// perNode reports whether each node is its own domain.
func (c *constraint) perNode() bool { return c.byOwner && c.key == corev1.LabelHostname }

// includes reports whether a constraint with a selector counts the pods of a group.
func (c *constraint) includes(w *podInfo, g *group) bool {
	return g.namespace == w.namespace && !g.deleting && c.pods.Matches(labels.Set(g.labels))
}

// The reasons why a hard constraint excludes a node.
const (
	reasonSpread      = "node(s) didn't match pod topology spread constraints"
	reasonSpreadLabel = "node(s) didn't match pod topology spread constraints (missing required label)"
)

// refuse returns the reason why a node is unsuitable, or "".
func (t *tally) refuse(node *corev1.Node) string {
	value, ok := node.Labels[t.key]
	least := t.least
	if int64(len(t.count)) < t.minDomains || len(t.count) == 0 {
		least = 0
	}
	switch {
	case !ok:
		return reasonSpreadLabel
	case t.count[value]+t.self-least > t.maxSkew:
		return reasonSpread
	}
	return ""
}

// spreadScore rates how many matching pods the domains of a node already have.
func spreadScore(list []tally, n *nodeState) float64 {
	sum := 0.0
	for i := range list {
		t := &list[i]
		count := int64(0)
		switch {
		case t.perNode():
			count = t.on[n]
		case t.byOwner && n.zone == zone{}:
			continue
		case t.byOwner:
			count = t.inZone[n.zone]
		default:
			value, ok := n.node.Labels[t.key]
			if !ok {
				continue
			}
			count = t.count[value]
		}
		sum += float64(count)*t.weight + float64(t.maxSkew-1)
	}
	return sum
}
