// Package scheduler assigns pods to nodes. Decide is a pure function of a View of the cluster and
// the pod. The loop around it follows the store, binds pods, and retries unschedulable pods when a
// change may have made room for them.
package scheduler

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// Decision is the selected node, or the reason why no node fits.
type Decision struct {
	Node string
	// Message explains why there is no node, in the same words as Kubernetes.
	Message string
	// Nominated is the node that an unschedulable pod may get after preemption, or after its replicated volumes have moved.
	Nominated string
	// victims holds the pods to evict from the nominated node.
	victims []*placed
	// bind and provision say how the pod's unbound claims get their volumes.
	bind      []match
	provision []*corev1.PersistentVolumeClaim
	// devices says which devices the pod gets. It is nil if the pod needs none.
	devices *devicePlan
	// request is what the pod takes of the node's allocatable resources.
	request amounts
	// helpedBy holds the kinds of change that may make the pod schedulable, in addition to
	// changes that help all pods.
	helpedBy hint
}

// podInfo is a pending pod, preprocessed for comparison with many nodes.
type podInfo struct {
	*placed
	pod         *corev1.Pod
	tolerations []corev1.Toleration
	rules       placement.Rules
	spread      []constraint
	features    []string // that the node must declare
}

func podInfoOf(pod *corev1.Pod) *podInfo {
	p := placedOf(pod)
	return &podInfo{
		placed: p, pod: pod, tolerations: pod.Spec.Tolerations, rules: placement.RulesOf(&pod.Spec),
		spread: constraintsOf(pod, p.owner != ""), features: podspec.FeaturesToRun(&pod.Spec),
	}
}

// The reasons why a node is unsuitable.
const (
	reasonUnschedulable = "node(s) were unschedulable"
	reasonTaints        = "node(s) had untolerated taint(s)"
	reasonRules         = "node(s) didn't match Pod's node affinity/selector"
	reasonPorts         = "node(s) didn't have free ports for the requested pod ports"
	reasonFeatures      = "node(s) didn't match Pod's required features"
	reasonUsers         = "node(s) didn't support user namespaces"
	reasonPods          = "Too many pods"
)

// Decide selects the best node for a pod or, if it fits nowhere, the pods to evict for it. It is
// deterministic: equal views and pods lead to equal decisions, unless the search for devices is cut short by ctx or its time limit.
func Decide(ctx context.Context, v *View, pod *corev1.Pod) Decision {
	return decide(ctx, v, podInfoOf(pod))
}

func decide(ctx context.Context, v *View, w *podInfo) Decision {
	if len(v.order) == 0 {
		return Decision{Message: "no nodes available to schedule pods"}
	}
	a := &attempt{v: v, podInfo: w}
	var missing string
	a.needs, missing = v.needsOf(w.pod)
	if missing == "" {
		a.devices, missing = v.devices.needsOf(ctx, w)
	}
	if missing != "" {
		d := a.preempt(nil)
		d.Message = messages.NoNodeAvailable(len(v.order), missing) + d.Message
		d.helpedBy = helpsVolumes | helpsDevices
		return d
	}
	if a.needs != nil {
		a.helpedBy = helpsVolumes
	}
	if a.devices != nil || len(w.request.other) > 0 {
		a.helpedBy |= helpsDevices
	}
	a.near = v.neighbours(w)
	a.hard = v.tallies(w, true)
	a.reserved = v.reserved(w)
	if n := v.nominatedTo(w.uid); n != nil {
		if refused, _ := a.refuse(n); len(refused) == 0 {
			return a.on(n)
		}
	}
	reasons := map[string]int{}
	fit := make([]*nodeState, 0, enough)
	var solvable []*nodeState
	for n := range v.from(w.hash()) {
		refused, may := a.refuse(n)
		for _, r := range refused {
			reasons[r]++
		}
		if len(refused) == 0 {
			fit = append(fit, n)
			if len(fit) == enough {
				break
			}
		} else if may {
			solvable = append(solvable, n)
		}
	}
	if a.devices != nil && a.devices.failure != nil {
		return Decision{Message: messages.DeviceError(a.devices.failure), helpedBy: helpsDevices}
	}
	if len(fit) > 0 {
		return a.on(a.best(fit))
	}
	d := Decision{Nominated: a.nodeOfSecondaries()}
	if d.Nominated == "" {
		d = a.preempt(solvable)
	}
	d.Message = v.explain(reasons) + d.Message
	d.helpedBy = a.helpedBy
	return d
}

// on returns the decision for a suitable node.
func (a *attempt) on(n *nodeState) Decision {
	d := Decision{Node: n.name, request: *a.requestOn(n)}
	if a.devices != nil {
		d.devices = a.devices.plan(n)
	}
	if a.needs != nil {
		d.bind, d.provision, _ = a.v.fit(a.needs, n.node)
	}
	return d
}

// requestOn returns what the pod takes of a node's allocatable resources.
func (a *attempt) requestOn(n *nodeState) *amounts {
	if a.devices == nil || len(a.devices.extended) == 0 {
		return &a.request
	}
	return new(a.request.without(a.devices.claimedOn(n)))
}

// enough is the number of suitable nodes at which the search stops, as in Kubernetes.
const enough = 100

// from returns all nodes in a pseudo-random order seeded by number, because nodes with similar names
// are often in the same zone.
func (v *View) from(number int) iter.Seq[*nodeState] {
	return func(yield func(*nodeState) bool) {
		all := len(v.order)
		step := 7919 // a prime, so that the walk visits every node
		if all%step == 0 {
			step = 1
		}
		for range all {
			number = (number + step) % all
			if !yield(v.order[number]) {
				return
			}
		}
	}
}

// explain formats the number of unsuitable nodes per reason.
func (v *View) explain(reasons map[string]int) string {
	var parts []string
	for r, n := range reasons {
		parts = append(parts, fmt.Sprintf("%d %s", n, r))
	}
	slices.Sort(parts)
	return messages.NoNodeAvailable(len(v.order), strings.Join(parts, ", "))
}

// attempt is the state of one decision: the pod, and the effects of other pods on it.
type attempt struct {
	v *View
	*podInfo
	hard  []tally
	near  *neighbours
	needs *needs
	// devices is nil if the pod needs no devices.
	devices *deviceNeeds
	// reserved holds, by node, the nominated pods whose room this pod must not take.
	reserved map[string][]*placed
	// helpedBy becomes Decision.helpedBy.
	helpedBy hint
}

// refuse returns the reasons why a node is unsuitable, or nothing, and reports whether removing pods
// from the node may help. The pod must fit both with and without the pods that are nominated for the
// node, because nominated pods may end up elsewhere.
func (a *attempt) refuse(n *nodeState) (reasons []string, solvable bool) {
	if len(a.reserved) > 0 && len(a.reserved[n.name]) > 0 {
		nominated := a.reserved[n.name]
		full := n.clone()
		for _, p := range nominated {
			a.put(full, p)
		}
		reasons, solvable = a.filter(full)
		for _, p := range nominated {
			a.take(full, p)
		}
		if len(reasons) > 0 {
			return reasons, solvable
		}
	}
	return a.filter(n)
}

// put adds a pod to a copy of a node.
func (a *attempt) put(n *nodeState, p *placed) {
	n.add(p)
	a.count(n, p, 1)
}

// take removes a pod from a copy of a node.
func (a *attempt) take(n *nodeState, p *placed) {
	n.drop(p)
	a.count(n, p, -1)
}

func (a *attempt) count(n *nodeState, p *placed, sign int64) {
	for i := range a.hard {
		a.hard[i].add(a.podInfo, n.node, p, sign)
	}
	if len(a.terms) > 0 || len(p.terms) > 0 {
		a.near.add(a.v, a.podInfo, p.group, map[*nodeState]int64{n: sign})
	}
}

// filter returns the reasons of the first filter that rejects a node.
func (a *attempt) filter(n *nodeState) (reasons []string, solvable bool) {
	if !n.open && n.node.Spec.Unschedulable &&
		!placement.Tolerated(a.tolerations, &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}) {
		return []string{reasonUnschedulable}, false
	}
	needs := placement.Needs{Rules: a.rules, Tolerations: a.tolerations}
	fit := needs.On(n.node)
	if fit.Taint != nil {
		return []string{reasonTaints}, false
	}
	if fit.Excluded {
		return []string{reasonRules}, false
	}
	for _, feature := range a.features {
		if !slices.Contains(n.node.Status.DeclaredFeatures, feature) {
			return []string{reasonFeatures}, false
		}
	}
	if !ptr.Deref(a.pod.Spec.HostUsers, true) && !hasUserNamespaces(n.node) {
		return []string{reasonUsers}, false
	}
	if len(a.ports) > 0 && portsTaken(a.podInfo, n) {
		return []string{reasonPorts}, true
	}
	if int64(len(n.pods))+1 > n.maxPods {
		reasons = append(reasons, reasonPods)
	}
	request := a.requestOn(n)
	reasons = append(reasons, n.has.lacking(&n.used, request)...)
	if len(reasons) > 0 {
		return reasons, len(n.has.lacking(&amounts{}, request)) == 0
	}
	if a.needs != nil {
		if r, may := a.needs.oneUser(a.namespace, n); r != "" {
			return []string{r}, may
		}
		if driver := a.v.missingDriver(n, a.namespace, a.claims); driver != "" {
			return []string{driver + reasonDriver}, false
		}
		if a.v.exceedsLimit(n, a.namespace, a.claims) {
			return []string{reasonLimit}, true
		}
		if _, _, r := a.v.fit(a.needs, n.node); r != "" {
			return []string{r}, false
		}
	}
	for i := range a.hard {
		if r := a.hard[i].refuse(n.node); r != "" {
			a.helpedBy |= helpsNeighbours
			return []string{r}, r == reasonSpread
		}
	}
	if r := a.near.refuse(n.node); r != "" {
		a.helpedBy |= helpsNeighbours
		return []string{r}, r != reasonAffinity
	}
	if a.devices != nil && a.devices.plan(n).reason != "" { // last, because it takes longest
		return []string{a.devices.plan(n).reason}, false
	}
	return nil, false
}

func portsTaken(w *podInfo, n *nodeState) bool {
	for _, p := range n.pods {
		for _, has := range p.ports {
			if slices.ContainsFunc(w.ports, has.Conflicts) {
				return true
			}
		}
	}
	return false
}

// best selects one of the suitable nodes. Ties are broken by the pod's UID, so that not all pods
// prefer the same node.
func (a *attempt) best(fit []*nodeState) *nodeState {
	if len(fit) == 1 {
		return fit[0]
	}
	scores := a.score(fit)
	top := slices.Max(scores)
	equal := make([]*nodeState, 0, enough)
	for i, n := range fit {
		if scores[i] >= top-1e-9 {
			equal = append(equal, n)
		}
	}
	return equal[a.hash()%len(equal)]
}

// hasUserNamespaces reports whether a node can run pods with hostUsers: false.
func hasUserNamespaces(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.RuntimeHandlers, func(h corev1.NodeRuntimeHandler) bool {
		return h.Features != nil && ptr.Deref(h.Features.UserNamespaces, false)
	})
}
