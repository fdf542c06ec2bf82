package daemonset

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/filter"
)

// state is the input of plan.
type state struct {
	set   *appsv1.DaemonSet
	nodes []*corev1.Node
	// pods holds the pods that the DaemonSet controls.
	pods []*corev1.Pod
	// hash identifies the current revision of the template.
	hash string
	now  time.Time
	// wait returns how long a failed pod on a node must stay before it is replaced.
	wait func(node string) time.Duration
}

// available reports whether a pod has been ready for minReadySeconds.
func (s *state) available(p *corev1.Pod) bool {
	left, ready := podstate.AvailableIn(p, s.set.Spec.MinReadySeconds, s.now)
	return ready && left == 0
}

// byNode groups the pods by node, omitting finished pods that are being deleted. Each node's first pod
// is the preferred pod to keep.
func (s *state) byNode() map[string][]*corev1.Pod {
	out := map[string][]*corev1.Pod{}
	for _, p := range s.pods {
		leftOver := p.DeletionTimestamp != nil && podstate.Done(p)
		if node := nodeOf(p); node != "" && !leftOver {
			out[node] = append(out[node], p)
		}
	}
	for _, here := range out {
		slices.SortFunc(here, func(a, b *corev1.Pod) int {
			return cmp.Or(
				falseFirst(a.DeletionTimestamp != nil, b.DeletionTimestamp != nil),
				falseFirst(!s.available(a), !s.available(b)),
				falseFirst(a.Spec.NodeName == "", b.Spec.NodeName == ""),
				a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
				cmp.Compare(a.Name, b.Name),
			)
		})
	}
	return out
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// actions are the next changes.
type actions struct {
	// create names the nodes that get a new pod.
	create []string
	remove []*corev1.Pod
	// ended are the pods to remove because they have failed or succeeded.
	ended []*corev1.Pod
	// requeueAfter is the delay before the next plan if nothing changes; 0 means never.
	requeueAfter time.Duration
}

func (a *actions) within(d time.Duration) {
	sooner := a.requeueAfter == 0 || d < a.requeueAfter
	if d > 0 && sooner {
		a.requeueAfter = d
	}
}

// site is a node and the pods that stay on it: at most one current and one old pod. A node has
// both only during a surge update.
type site struct {
	node         string
	starts       bool
	old, current *corev1.Pod
	// blocked means that another pod must be gone before a new pod can start.
	blocked bool
	// running counts the pods that run now, including pods that the plan removes.
	running int
}

type planner struct {
	state
	actions
	// desired is the number of nodes that should have a pod.
	desired int
	sites   []*site
}

// plan returns the next changes of a DaemonSet. It first creates missing pods and removes misplaced
// pods. Then an update replaces pods of older revisions within its bounds.
func plan(s state) actions {
	p := &planner{state: s}
	rules := rulesOf(&s.set.Spec.Template.Spec)
	pods := s.byNode()
	exists := map[string]bool{}
	for _, n := range s.nodes {
		exists[n.Name] = true
		permits := rules.on(n)
		if permits.starts {
			p.desired++
		}
		if permits.starts || len(pods[n.Name]) > 0 {
			p.settle(n.Name, permits, pods[n.Name])
		}
	}
	for node, here := range pods {
		if running := len(filter.Slice(here, podstate.Active)); !exists[node] && running > 1 && p.surges() {
			p.sites = append(p.sites, &site{node: node, running: running}) // a surge counts until its pods are deleted
		}
	}
	for _, pod := range s.pods {
		if pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && !exists[nodeOf(pod)] {
			p.remove = append(p.remove, pod) // it could never be bound
		}
		if left, ready := podstate.AvailableIn(pod, s.set.Spec.MinReadySeconds, s.now); ready {
			p.within(left)
		}
	}
	if s.set.Spec.UpdateStrategy.Type == appsv1.RollingUpdateDaemonSetStrategyType {
		if unavailable, surge := limits(s.set, p.desired); surge > 0 {
			p.surge(surge)
		} else {
			p.roll(unavailable)
		}
	}
	return p.actions
}

// limits returns maxUnavailable and maxSurge in pods. One of the two is above 0.
func limits(set *appsv1.DaemonSet, desired int) (unavailable, surge int) {
	u := set.Spec.UpdateStrategy.RollingUpdate
	if u == nil {
		return 1, 0
	}
	scaled := func(v *intstr.IntOrString) int {
		n, err := intstr.GetScaledValueFromIntOrPercent(intstr.ValueOrDefault(v, intstr.FromInt32(0)), max(desired, 1), true)
		if err != nil { // validation rejects such values
			return 0
		}
		return n
	}
	surge = scaled(u.MaxSurge)
	if surge > 0 {
		return 0, surge
	}
	return max(scaled(u.MaxUnavailable), 1), 0
}

// surges reports whether an update starts the new pod before it removes the old pod.
func (p *planner) surges() bool {
	if p.set.Spec.UpdateStrategy.Type != appsv1.RollingUpdateDaemonSetStrategyType {
		return false
	}
	_, surge := limits(p.set, 1)
	return surge > 0
}

// settle gives a node its pod, and removes the pods that have ended, are superfluous or may not stay.
func (p *planner) settle(node string, permits access, pods []*corev1.Pod) {
	at := &site{node: node, starts: permits.starts}
	surges := p.surges()
	for _, pod := range pods {
		if podstate.Active(pod) {
			at.running++
		}
		slot := &at.old
		if pod.Labels[hashLabel] == p.hash {
			slot = &at.current
		}
		switch {
		case pod.DeletionTimestamp != nil:
			at.blocked = at.blocked || !surges
		case !permits.stays:
			p.remove = append(p.remove, pod)
		case podstate.Done(pod):
			at.blocked = true
			p.replace(pod)
		case *slot != nil, !surges && at.hasPod():
			p.remove = append(p.remove, pod) // the first pod stays
		default:
			*slot = pod
		}
	}
	switch {
	case at.old != nil && at.current != nil:
		if !podstate.Ready(at.old) || p.available(at.current) {
			p.remove = append(p.remove, at.old)
			at.old = nil
		}
	case !at.hasPod() && at.starts && !at.blocked:
		p.create = append(p.create, node)
	}
	countsAsSurge := surges && at.running > 1 // until its pods are deleted
	if at.starts || at.hasPod() || countsAsSurge {
		p.sites = append(p.sites, at)
	}
}

// hasPod reports whether the node keeps a pod of any revision.
func (s *site) hasPod() bool { return s.old != nil || s.current != nil }

// replace removes a pod that has ended. Failed pods are deleted with a per-node back-off.
func (p *planner) replace(pod *corev1.Pod) {
	if pod.Status.Phase == corev1.PodFailed {
		if left := p.wait(nodeOf(pod)); left > 0 {
			p.within(left)
			return
		}
	}
	p.ended = append(p.ended, pod)
}

// roll deletes old pods, which later plans replace. It deletes an available pod only while the number
// of nodes without an available pod is below most.
func (p *planner) roll(most int) {
	down := 0
	for _, at := range p.sites {
		if !p.serves(at) {
			down++
		}
	}
	for _, at := range p.sites {
		switch {
		case at.old == nil:
		case !p.available(at.old):
			p.remove = append(p.remove, at.old)
		case down < most:
			p.remove = append(p.remove, at.old)
			down++
		}
	}
}

// serves reports whether a node has an available pod.
func (p *planner) serves(at *site) bool {
	available := func(pod *corev1.Pod) bool { return pod != nil && p.available(pod) }
	return available(at.old) || available(at.current)
}

// surge starts new pods next to old pods; settle removes each old pod once its replacement is
// available. An available pod gets a replacement only while the number of nodes with two pods is below
// most. On a node where no new pod may start, an available pod stays until enough other pods are
// available.
func (p *planner) surge(most int) {
	double := 0
	serving := 0
	for _, at := range p.sites {
		retriesSurge := at.old != nil && at.blocked // a pod beside the old one has ended, and will be replaced
		if at.running > 1 || retriesSurge {
			double++
		}
		if p.serves(at) {
			serving++
		}
	}
	start := func(at *site) {
		p.create = append(p.create, at.node)
		double++
	}
	var healthy []*site
	for _, at := range p.sites {
		switch {
		case at.old == nil || at.running > 1 || at.blocked:
		case p.available(at.old):
			healthy = append(healthy, at)
		case at.starts:
			start(at)
		default:
			p.remove = append(p.remove, at.old)
		}
	}
	for _, at := range healthy {
		switch {
		case at.starts && double < most:
			start(at)
		case !at.starts && serving > p.desired:
			p.remove = append(p.remove, at.old)
			serving--
		}
	}
}
