package scheduler

import (
	"cmp"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// The reasons why preemption does not help on a node.
const (
	reasonNoVictims = "No preemption victims found for incoming pod"
	reasonNoHelp    = "Preemption is not helpful for scheduling"
)

// preempt selects the node on which to evict lower-priority pods for an unschedulable pod.
// solvable holds the nodes on which removing pods may help. The message is empty if a node was
// found.
func (a *attempt) preempt(solvable []*nodeState) Decision {
	now := ""
	if p := a.v.nominated[a.uid]; p != nil {
		now = p.node
	}
	if p := a.pod.Spec.PreemptionPolicy; p != nil && *p == corev1.PreemptNever {
		return Decision{Nominated: now, Message: messages.Preemption("not eligible due to preemptionPolicy=Never.")}
	}
	for _, n := range solvable {
		if n.name == now && slices.ContainsFunc(n.pods, func(p *placed) bool { return p.preempted && p.priority < a.priority }) {
			return Decision{Nominated: now, Message: messages.Preemption("not eligible due to a terminating pod on the nominated node.")}
		}
	}
	found, reasons := a.candidates(solvable)
	if len(found) > 0 {
		c := slices.MinFunc(found, candidate.compare)
		return Decision{Nominated: c.node, victims: c.victims}
	}
	if n := len(a.v.order) - len(solvable); n > 0 {
		reasons[reasonNoHelp] = n
	}
	return Decision{Message: messages.Preemption(a.v.explain(reasons))}
}

// candidates returns the nodes on which evictions help. For the other nodes it returns the reasons, with
// the number of nodes for each. In a large cluster it stops after a tenth of the nodes.
func (a *attempt) candidates(solvable []*nodeState) (found []candidate, reasons map[string]int) {
	harmless := false // a candidate violates no budget
	reasons = map[string]int{}
	for _, n := range solvable {
		c, refused := a.victims(n)
		for _, r := range refused {
			reasons[r]++
		}
		if len(refused) > 0 {
			continue
		}
		found = append(found, c)
		harmless = harmless || c.violations == 0
		if harmless && len(found) >= max(100, len(solvable)/10) {
			break
		}
	}
	return found, reasons
}

// victims selects the pods to evict from a node: as few as possible, least important first. If no
// eviction helps, it returns the reasons.
func (a *attempt) victims(at *nodeState) (candidate, []string) {
	n := at.clone()
	c := candidate{node: at.name}
	var out []*placed
	for _, p := range at.pods {
		if p.priority < a.priority {
			out = append(out, p)
			a.take(n, p)
		}
	}
	defer func() { // restore the counts, which other nodes share
		for _, p := range out {
			a.count(n, p, 1)
		}
	}()
	if len(out) == 0 {
		return c, []string{reasonNoVictims}
	}
	if reasons, _ := a.refuse(n); len(reasons) > 0 {
		return c, reasons
	}
	slices.SortFunc(out, byImportance)
	violating, others := a.v.violating(out)
	out = nil
	for i, p := range slices.Concat(violating, others) {
		a.put(n, p)
		if reasons, _ := a.refuse(n); len(reasons) == 0 {
			continue // this pod can stay
		}
		a.take(n, p)
		out = append(out, p)
		if i < len(violating) {
			c.violations++
		}
	}
	for _, p := range out {
		if !p.leaving() {
			c.victims = append(c.victims, p)
		}
	}
	slices.SortFunc(c.victims, byImportance)
	return c, nil
}

// leaving reports whether a pod frees its room without a further eviction.
func (p *placed) leaving() bool { return p.deleting || p.preempted }

// byImportance sorts the most important pods first: higher priority, then older.
func byImportance(a, b *placed) int {
	switch {
	case a.leaving() != b.leaving() && a.leaving():
		return 1
	case a.leaving() != b.leaving():
		return -1
	}
	return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.start, b.start), cmp.Compare(a.uid, b.uid))
}

// violating separates the pods whose eviction would violate a PodDisruptionBudget, if all of them were
// evicted in this order.
func (v *View) violating(pods []*placed) (violating, others []*placed) {
	spent := map[api.Key]int32{}
	for _, p := range pods {
		violates := false
		for key, b := range v.budgets {
			if _, granted := b.granted[p.name]; granted || p.leaving() {
				continue // the budget has counted this disruption
			}
			selected := key.Namespace == p.namespace && len(p.labels) > 0 && b.pods.Matches(labels.Set(p.labels))
			if !selected {
				continue
			}
			spent[key]++
			violates = violates || spent[key] > b.allowed
		}
		if violates {
			violating = append(violating, p)
		} else {
			others = append(others, p)
		}
	}
	return violating, others
}

// candidate is a node with the pods to evict from it, most important first.
type candidate struct {
	node       string
	victims    []*placed
	violations int // of PodDisruptionBudgets
}

// compare orders candidates like Kubernetes: by violated budgets, the highest priority of a victim,
// the sum of the priorities, the number of victims, and the latest start of the most important
// victim. A node that needs no eviction, since enough pods are leaving it, comes first.
func (a candidate) compare(b candidate) int {
	if len(a.victims) == 0 || len(b.victims) == 0 {
		return cmp.Compare(len(a.victims), len(b.victims))
	}
	return cmp.Or(
		cmp.Compare(a.violations, b.violations),
		cmp.Compare(a.victims[0].priority, b.victims[0].priority),
		cmp.Compare(a.priorities(), b.priorities()),
		cmp.Compare(len(a.victims), len(b.victims)),
		cmp.Compare(b.victims[0].start, a.victims[0].start),
	)
}

// priorities returns the sum of the victims' priorities, each increased so that none is negative and
// more victims never cost less.
func (a candidate) priorities() int64 {
	sum := int64(0)
	for _, p := range a.victims {
		sum += int64(p.priority) + math.MaxInt32 + 1
	}
	return sum
}
