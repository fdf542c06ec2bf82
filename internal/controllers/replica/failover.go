package replica

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

const (
	// maxToleration limits the cluster's default toleration of an unreachable primary, in seconds.
	maxToleration = 5
	// headStart is about the time that promotion and mount take, in seconds. A failover begins that much before the default
	// toleration ends, so that the pod starts no later than a pod without a claim.
	headStart = 5
	// outageDelay is how long a failover waits while the node controller holds evictions back because many nodes are lost.
	outageDelay = 2 * time.Minute
	// leaderDelay is how long a new leader waits for nodes that its predecessor has found lost.
	leaderDelay = 5 * time.Second
	// promoteTimeout is how long the primary has to wait for a wanted secondary.
	promoteTimeout = 30 * time.Second
)

// update is a new state of a volume.
type update struct {
	volume *volume
	next   claims.Replication
	// planned means that the secondary is wanted although the primary works.
	planned bool
}

// updates returns the changes of the volumes' states. At most one of them is a Replace.
func (c *cluster) updates() []update {
	var all []update
	for _, v := range c.volumes {
		if next, changed := c.decideRoles(v); changed {
			asksSecondary := next.Wanted && !v.Wanted
			primaryWorks := c.serving(v) && !v.Reports[v.Primary].Suspended
			all = append(all, update{volume: v, next: next, planned: asksSecondary && primaryWorks})
		}
	}
	if u, found := c.replacement(); found && !slices.ContainsFunc(all, func(other update) bool { return other.volume == u.volume }) {
		all = append(all, u)
	}
	return all
}

// decideRoles asks the secondary to take over, or lets a primary continue that would wait for the secondary in vain.
func (c *cluster) decideRoles(v *volume) (claims.Replication, bool) {
	if v.Unverified != 0 {
		return v.Replication, false
	}
	seen := replicas.Observation{
		PrimaryLost:    c.lost(v),
		PrimaryDemoted: v.demoted() || v.broken(),
		Move:           c.moves(v),
		SecondaryReady: c.obstacle(v) == "" && !claims.Abandoned(v.object),
	}
	if next, changed := decide(v, seen); changed {
		return next, true
	}
	// A primary may not start or continue alone while a ready secondary is expected to take over. Declining ends that wait.
	takeoverOverdue := v.Wanted && c.now.Sub(v.recordSince) >= promoteTimeout
	takeoverNotAsked := v.InSync && !v.Wanted && v.demoted()
	waitsInVain := takeoverOverdue || takeoverNotAsked
	if !waitsInVain || v.Declined == v.Epoch {
		return v.Replication, false
	}
	next := v.Replication
	next.Declined = v.Epoch
	return next, true
}

// decide returns the state of a volume after the change that follows from an observation, if there is any.
func decide(v *volume, seen replicas.Observation) (claims.Replication, bool) {
	next := v.Replication
	change, decided := replicas.Decide(v.Record, seen)
	if !decided {
		return next, false
	}
	var err error
	next.Record, err = v.Apply(change, seen.SecondaryReady)
	return next, err == nil
}

// obstacle returns why the secondary should not take over, or "".
func (c *cluster) obstacle(v *volume) string {
	switch {
	case !c.ready(v.Secondary):
		return fmt.Sprintf("node %s is not ready", v.Secondary)
	case v.Reports[v.Secondary].DiskFailed:
		return fmt.Sprintf("the disk of node %s has failed", v.Secondary)
	case v.broken(), c.nodes[v.Primary] == nil: // no pod can use the primary again
		return ""
	case v.transferring() && !c.lost(v):
		return "a transfer of its data has not ended"
	case c.cordoned(v.Secondary) && c.ready(v.Primary) && !c.requested(v, v.Secondary):
		return fmt.Sprintf("node %s is cordoned", v.Secondary)
	}
	for _, member := range v.group.volumes {
		follows := member.Secondary == v.Secondary && member.InSync && member.Unverified == 0
		if member != v && member.Primary != v.Secondary && !follows {
			return fmt.Sprintf("claim %s of the same pod has no copy in sync on node %s", member.claim.Name, v.Secondary)
		}
	}
	for _, p := range v.group.pods {
		if why := c.podObstacle(p, v); why != "" {
			return why
		}
	}
	return ""
}

// podObstacle returns why a pod that can use the primary of v could not continue on the secondary, or "".
func (c *cluster) podObstacle(p *pod, v *volume) string {
	secondary := c.nodes[v.Secondary]
	onPrimary := p.Spec.NodeName == v.Primary
	canUsePrimary := onPrimary || p.accepts(c.nodes[v.Primary])
	switch {
	case canUsePrimary && !p.accepts(secondary):
		return fmt.Sprintf("pod %s cannot run on node %s, because of its other claims, node selector, affinity or nodeName",
			p.Name, v.Secondary)
	case !onPrimary || !podstate.Active(p.Pod): // a failover ends no pod
		return ""
	case !p.controlled():
		return fmt.Sprintf("pod %s has no controller that would start it again", p.Name)
	}
	if taint := p.fit(secondary).Taint; taint != nil {
		return fmt.Sprintf("pod %s does not tolerate the taint %s of node %s", p.Name, taint.Key, v.Secondary)
	}
	return ""
}

// moves reports whether an unused volume should leave a primary that works.
func (c *cluster) moves(v *volume) bool {
	if len(v.podsOn(v.Primary)) > 0 || c.requested(v, v.Primary) || v.group.transferring {
		return false
	}
	drained := c.cordoned(v.Primary) && !c.cordoned(v.Secondary)
	return drained || c.requested(v, v.Secondary)
}

// requested reports whether a pod waits for the volume on a node: the scheduler has nominated the node, or the pod is bound to the
// node and cannot be replaced by a pod on the primary.
func (c *cluster) requested(v *volume, node string) bool {
	return slices.ContainsFunc(v.pods, func(p *pod) bool {
		if !podstate.Active(p.Pod) {
			return false
		}
		nominated := p.Spec.NodeName == "" && p.Status.NominatedNodeName == node
		stuck := p.Spec.NodeName == node && !c.replaceable(p, v)
		return nominated || stuck
	})
}

// replaceable reports whether a deleted pod would get a successor on the primary.
func (c *cluster) replaceable(p *pod, v *volume) bool {
	return p.controlled() && p.accepts(c.nodes[v.Primary])
}

// lost reports whether the primary is lost, and the toleration of the volume's pods has ended.
func (c *cluster) lost(v *volume) bool {
	at, limited := c.lostAt(v)
	return limited && !at.After(c.now)
}

// lostAt returns when the primary counts as lost unless it returns. limited is false if it never does.
func (c *cluster) lostAt(v *volume) (at time.Time, limited bool) {
	n := c.nodes[v.Primary]
	at = c.leading.Add(leaderDelay)
	if n == nil || placement.NodeReady(n) {
		return at, n == nil
	}
	pods := v.podsOn(v.Primary)
	if placement.ReadyCondition(n).Status != corev1.ConditionUnknown {
		// The node responds, and its pods may work. They get their whole toleration, and their time to terminate.
		for _, p := range pods {
			if p.DeletionTimestamp == nil {
				return at, false
			}
			at = wallclock.Later(at, p.DeletionTimestamp.Time)
		}
		return at, len(pods) > 0
	}
	taint := c.unreachable(v)
	if len(pods) == 0 {
		pods = []*pod{{Pod: &corev1.Pod{Spec: corev1.PodSpec{Tolerations: c.settings.Tolerations()}}}}
	}
	at = wallclock.Later(at, taint.TimeAdded.Time)
	for _, p := range pods {
		if p.DeletionTimestamp != nil {
			continue
		}
		end, ends := c.toleratedUntil(p, taint)
		if !ends {
			return at, false
		}
		at = wallclock.Later(at, end)
	}
	return at, true
}

// unreachable returns the taint by which the pods of an unreachable primary are evicted. The node controller holds that taint back
// while many nodes are lost, and for a while after they have returned. The result then lies outageDelay later.
func (c *cluster) unreachable(v *volume) corev1.Taint {
	taint := corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}
	for _, t := range c.nodes[v.Primary].Spec.Taints {
		if t.MatchTaint(&taint) && t.TimeAdded != nil {
			return t
		}
	}
	since := c.leading
	for _, node := range v.Nodes() {
		if changed := placement.ReadyCondition(c.nodes[node]).LastTransitionTime.Time; !wallclock.Ahead(changed, c.now) {
			since = wallclock.Later(since, changed)
		}
	}
	taint.TimeAdded = &metav1.Time{Time: since.Add(outageDelay)}
	return taint
}

// outageTaint is what differs between the taints of unreachable nodes.
type outageTaint struct {
	value string
	added time.Time
}

// deadline is a result of workload.ToleratedUntil.
type deadline struct {
	at      time.Time
	limited bool
}

// toleratedUntil returns when a pod's shortened toleration of an unreachable node ends. The taint must have a time.
func (c *cluster) toleratedUntil(p *pod, taint corev1.Taint) (at time.Time, limited bool) {
	key := outageTaint{value: taint.Value, added: taint.TimeAdded.Time}
	if end, known := p.tolerated[key]; known {
		return end.at, end.limited
	}
	at, limited = workload.ToleratedUntil(c.shortened(p.Spec.Tolerations), []corev1.Taint{taint}, c.now)
	if p.tolerated == nil {
		p.tolerated = map[outageTaint]deadline{}
	}
	p.tolerated[key] = deadline{at: at, limited: limited}
	return at, limited
}

// shortened returns a pod's tolerations with a shorter default for an unreachable node. A pod's own limit stays.
func (c *cluster) shortened(tolerations []corev1.Toleration) []corev1.Toleration {
	defaults := append(settings.Default().Tolerations(), c.settings.Tolerations()...)
	seconds := min(max(c.settings.DefaultUnreachableTolerationSeconds-headStart, 0), maxToleration)
	out := slices.Clone(tolerations)
	for i, t := range out {
		same := func(usual corev1.Toleration) bool {
			return t.MatchToleration(&usual) && ptr.Equal(t.TolerationSeconds, usual.TolerationSeconds)
		}
		if slices.ContainsFunc(defaults, same) {
			out[i].TolerationSeconds = &seconds
		}
	}
	return out
}

// nextCheck returns the time until the next time limit, or 0 if the cluster has no replicated volumes.
func (c *cluster) nextCheck() time.Duration {
	if len(c.volumes) == 0 {
		return 0
	}
	next := recheck
	for _, v := range c.volumes {
		if at, limited := c.lostAt(v); limited && at.After(c.now) {
			next = min(next, at.Sub(c.now))
		}
	}
	return next
}

// deletion is a pod to delete.
type deletion struct {
	pod *corev1.Pod
	// force means not to wait for the pod's node. The record keeps the pod from writing to replicated volumes, but not to others.
	force bool
	why   string
}

// deletions returns the pods that are bound to another node than the primary of one of their volumes. It leaves out a pod whose
// deletion would bring no successor to the primary; the volume returns to such a pod if it can.
func (c *cluster) deletions() []deletion {
	var all []deletion
	seen := map[*pod]bool{}
	for _, v := range c.volumes {
		if v.Unverified != 0 { // a later record may name another primary
			continue
		}
		for _, p := range v.pods {
			misplaced := p.Spec.NodeName != "" && p.Spec.NodeName != v.Primary
			if misplaced && !seen[p] && c.mustDelete(p, v) {
				seen[p] = true
				why := fmt.Sprintf("Claim %s has moved to node %s, so the pod is deleted", v.claim.Name, v.Primary)
				all = append(all, deletion{pod: p.Pod, force: p.hasOnlyReplicatedClaims(), why: why})
			}
		}
	}
	return all
}

// mustDelete reports whether a pod that is not on the primary keeps its successor from starting there.
func (c *cluster) mustDelete(p *pod, v *volume) bool {
	if p.DeletionTimestamp == nil {
		return c.replaceable(p, v)
	}
	// The pod's node may never confirm the deletion. Forcing it is safe only if all claims of the pod are replicated: the record
	// keeps the pod from writing to those, but not to others.
	return p.hasOnlyReplicatedClaims() && !p.isForceDeleted()
}
