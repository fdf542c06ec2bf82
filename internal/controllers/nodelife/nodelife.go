// Package nodelife monitors the health of nodes. It sets the conditions of a
// node without heartbeats to Unknown, taints nodes that are not ready or do not keep up with their assignment,
// marks the pods of unreachable nodes as not ready, and evicts pods when their tolerations
// end.
//
// https://kubernetes.io/docs/concepts/architecture/nodes/
package nodelife

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("node").
	Allow("update", "", "nodes nodes/status").
	Allow("delete", "", "pods").
	Allow("update", "", "pods/status").
	Events("node-controller")

type controller struct {
	write  workload.Disrupter
	events reconcile.Recorder
	seen   func(node string) time.Time
	lag    Lag
	zones  zones
	// returned holds, by name, when a lost node reported its status again; the zero time while the node is still lost.
	returned sync.Map
}

// New returns the controller. lastSeen returns when this leader last received a
// heartbeat from a node or, before the first heartbeat, when it became leader.
func New(w workload.Disrupter, events reconcile.Recorder, lastSeen func(node string) time.Time, lag Lag) reconcile.Controller {
	c := &controller{write: w, events: events, seen: lastSeen, lag: lag, zones: zones{seen: lastSeen}}
	return reconcile.Controller{
		Name: Identity.Name, Workers: 4, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: "nodes"},
			{Resource: settings.Key.Resource, Keys: func(e store.Event, s *store.Snapshot) []reconcile.Key {
				if e.Key() != settings.Key {
					return nil
				}
				var all []reconcile.Key
				for r := range s.Scan("nodes", "", api.Key{}) {
					all = append(all, reconcile.KeyOf(r))
				}
				return all
			}}, {Resource: "pods", Keys: func(e store.Event, _ *store.Snapshot) []reconcile.Key {
				// Only pods that are newly bound to a node matter.
				if e.New == nil {
					return nil
				}
				node := e.New.Index.Fields.Get("spec.nodeName")
				wasThere := e.Old != nil && e.Old.Index.Fields.Get("spec.nodeName") == node
				if node == "" || wasThere {
					return nil
				}
				return []reconcile.Key{{Name: node}}
			}}},
	}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	shared, err := store.Get[*corev1.Node](s, api.Key{Resource: "nodes", Name: key.Name})
	now := time.Now()
	set := settings.Read(s)
	grace := set.NodeMonitorGracePeriod
	if errors.Is(err, apierr.ErrNotFound) {
		c.returned.Delete(key.Name)
		return 0, c.zones.update(s, key.Name, nil, now, grace)
	} else if err != nil {
		return 0, err
	}
	if err := c.zones.update(s, key.Name, shared, now, grace); err != nil {
		return 0, err
	}
	node := shared.DeepCopy()
	written, requeueAfter, failed := c.updateNode(ctx, node, now, grace)
	if written {
		requeueAfter = time.Millisecond // continue from the written state
	}
	settled := !written && failed == nil
	if !settled {
		// The taints for the node's conditions may be outdated. Foreign taints still evict, because a node can keep itself unsettled.
		node.Spec.Taints = taints(node, now, false)
	}
	due, err := c.evict(ctx, s, node, set, now)
	failed = errors.Join(failed, err)
	if due > 0 {
		requeueAfter = min(cmp.Or(requeueAfter, due), due)
	}
	// A node that sends heartbeats, even if it is not ready, reports the readiness of its pods itself.
	if ready := condition(node, corev1.NodeReady); settled && ready != nil && ready.Status == corev1.ConditionUnknown {
		failed = errors.Join(failed, c.unready(ctx, s, node.Name))
	}
	return requeueAfter, failed
}

// updateNode makes the next change to a node's conditions or taints. If no change is needed, it returns when to check next.
func (c *controller) updateNode(
	ctx context.Context, node *corev1.Node, now time.Time, grace time.Duration,
) (written bool, requeueAfter time.Duration, err error) {
	silent := c.silence(node, now)
	requeueAfter = grace - silent
	if silent >= grace {
		requeueAfter = grace
		if forget(node, now) {
			if _, err := c.write.UpdateStatus(ctx, node); err != nil {
				return false, 0, err
			}
			c.returned.Store(node.Name, time.Time{})
			c.events.Event(node, corev1.EventTypeNormal, "NodeNotReady", fmt.Sprintf("Node %s status is now: NodeNotReady", node.Name))
			return true, 0, nil
		}
	}
	written, next, err := c.updateStale(ctx, node, now)
	if written || err != nil {
		return written, 0, err
	}
	requeueAfter = min(requeueAfter, next)
	ready := condition(node, corev1.NodeReady)
	bad := ready != nil && ready.Status != corev1.ConditionTrue
	want := taints(node, now, bad && c.zones.mayEvict(node, now, grace))
	if !equality.Semantic.DeepEqual(want, node.Spec.Taints) {
		node.Spec.Taints = want
		_, err = c.write.Update(ctx, node)
		return err == nil, 0, err
	}
	if bad && !evicting(node) {
		requeueAfter = min(requeueAfter, evictEvery) // the node may be next for eviction
	}
	return false, requeueAfter, nil
}

// silence returns the time since the node's last heartbeat. The status report of a lost node counts as a heartbeat, because a
// follower stores a report at once and forwards heartbeats only later.
func (c *controller) silence(n *corev1.Node, now time.Time) time.Duration {
	silent := now.Sub(c.seen(n.Name))
	if ready := condition(n, corev1.NodeReady); ready == nil || ready.Status == corev1.ConditionUnknown {
		return silent
	}
	c.returned.CompareAndSwap(n.Name, time.Time{}, now)
	if at, ok := c.returned.Load(n.Name); ok {
		return min(silent, now.Sub(at.(time.Time)))
	}
	return silent
}

func condition(n *corev1.Node, t corev1.NodeConditionType) *corev1.NodeCondition {
	for i := range n.Status.Conditions {
		if n.Status.Conditions[i].Type == t {
			return &n.Status.Conditions[i]
		}
	}
	return nil
}

// forget sets the conditions of a node without heartbeats to Unknown and reports
// whether that changed anything.
func forget(n *corev1.Node, now time.Time) bool {
	changed := false
	for _, t := range []corev1.NodeConditionType{corev1.NodeReady, corev1.NodeMemoryPressure, corev1.NodeDiskPressure,
		corev1.NodePIDPressure} {
		c := condition(n, t)
		reason := "NodeStatusUnknown"
		message := "Kubelet stopped posting node status."
		if c == nil {
			reason = "NodeStatusNeverUpdated"
			message = "Kubelet never posted node status."
			n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: t, LastHeartbeatTime: n.CreationTimestamp})
			c = &n.Status.Conditions[len(n.Status.Conditions)-1]
		}
		if c.Status == corev1.ConditionUnknown {
			continue
		}
		c.Status = corev1.ConditionUnknown
		c.Reason = reason
		c.Message = message
		c.LastTransitionTime = metav1.Time{Time: now.Truncate(time.Second)}
		changed = true
	}
	return changed
}

// taints returns the taints that the node should have: the taints for its
// conditions, plus all foreign taints unchanged. A node that is not ready has a
// NoExecute taint if evict is true.
func taints(n *corev1.Node, now time.Time, evict bool) []corev1.Taint {
	stamp := metav1.Time{Time: now.Truncate(time.Second)}
	var want []corev1.Taint
	ours := assignment.ConditionTaints()
	for _, t := range n.Spec.Taints {
		if slices.Contains(ours, t.Key) {
			continue
		}
		if t.Effect == corev1.TaintEffectNoExecute && t.TimeAdded == nil {
			t.TimeAdded = &stamp // tolerationSeconds count from when the taint was first seen
		}
		want = append(want, t)
	}
	add := func(key string, effect corev1.TaintEffect) {
		for _, t := range n.Spec.Taints {
			if t.Key == key && t.Effect == effect {
				want = append(want, t) // keep the time at which it was added
				return
			}
		}
		t := corev1.Taint{Key: key, Effect: effect}
		if effect == corev1.TaintEffectNoExecute {
			t.TimeAdded = &stamp
		}
		want = append(want, t)
	}
	if r := condition(n, corev1.NodeReady); r == nil {
		add(corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule)
	} else if r.Status != corev1.ConditionTrue {
		key := corev1.TaintNodeNotReady
		if r.Status == corev1.ConditionUnknown {
			key = corev1.TaintNodeUnreachable
		}
		add(key, corev1.TaintEffectNoSchedule)
		if evict {
			add(key, corev1.TaintEffectNoExecute)
		}
	}
	for t, key := range map[corev1.NodeConditionType]string{
		corev1.NodeMemoryPressure: corev1.TaintNodeMemoryPressure, corev1.NodeDiskPressure: corev1.TaintNodeDiskPressure,
		corev1.NodePIDPressure: corev1.TaintNodePIDPressure, corev1.NodeNetworkUnavailable: corev1.TaintNodeNetworkUnavailable,
		conditionStale: assignment.TaintStale, assignment.DiskUnwritable: assignment.TaintUnwritable,
	} {
		if c := condition(n, t); c != nil && c.Status == corev1.ConditionTrue {
			add(key, corev1.TaintEffectNoSchedule)
		}
	}
	if n.Spec.Unschedulable {
		add(corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
	}
	for i, t := range want {
		if t.TimeAdded != nil && wallclock.Ahead(t.TimeAdded.Time, now) {
			want[i].TimeAdded = &stamp
		}
	}
	return inOrder(n.Spec.Taints, want)
}

// evicting reports whether the node has a NoExecute taint because of its
// condition, so that its pods are being evicted.
func evicting(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool {
		byCondition := t.Key == corev1.TaintNodeNotReady || t.Key == corev1.TaintNodeUnreachable
		return byCondition && t.Effect == corev1.TaintEffectNoExecute
	})
}

// inOrder keeps the existing taints in their order and appends new taints, to
// avoid needless updates.
func inOrder(was, want []corev1.Taint) []corev1.Taint {
	var out, fresh []corev1.Taint
	for _, t := range was {
		for _, w := range want {
			if w.Key == t.Key && w.Effect == t.Effect {
				out = append(out, w)
			}
		}
	}
	for _, w := range want {
		if !slices.ContainsFunc(was, func(t corev1.Taint) bool { return w.Key == t.Key && w.Effect == t.Effect }) {
			fresh = append(fresh, w)
		}
	}
	slices.SortFunc(fresh, func(a, b corev1.Taint) int { // map iteration order is random
		return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.Effect, b.Effect))
	})
	return append(out, fresh...)
}

// unready marks the pods of an unreachable node as not ready.
func (c *controller) unready(ctx context.Context, s *store.Snapshot, node string) error {
	var failed error
	for r := range s.ByField("pods", "spec.nodeName", node) {
		shared, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return err
		}
		if !podstate.Ready(shared) {
			continue
		}
		pod := shared.DeepCopy()
		ready := podstate.Condition(pod, corev1.PodReady)
		ready.Status = corev1.ConditionFalse
		ready.LastTransitionTime = metav1.Time{Time: time.Now().Truncate(time.Second)}
		if _, err := c.write.UpdateStatus(ctx, pod); apierr.IgnoreNotFound(err) != nil {
			failed = errors.Join(failed, err)
			continue
		}
		c.events.Event(pod, corev1.EventTypeWarning, "NodeNotReady", "Node is not ready")
	}
	return failed
}

// evict deletes the pods that no longer tolerate the node's NoExecute taints,
// and returns the time until the next eviction.
func (c *controller) evict(
	ctx context.Context, s *store.Snapshot, n *corev1.Node, set settings.Settings, now time.Time,
) (next time.Duration, failed error) {
	var taints []corev1.Taint
	for _, t := range n.Spec.Taints {
		if t.Effect == corev1.TaintEffectNoExecute {
			taints = append(taints, t)
		}
	}
	if len(taints) == 0 {
		return 0, nil
	}
	for r := range s.ByField("pods", "spec.nodeName", n.Name) {
		pod, err := store.Decode[*corev1.Pod](s, r)
		if err != nil {
			return 0, err
		}
		if pod.DeletionTimestamp != nil {
			continue
		}
		at, limited := until(pod, taints, set, now)
		switch {
		case !limited:
		case at.After(now):
			if d := at.Sub(now); next == 0 || d < next {
				next = d
			}
		default:
			failed = errors.Join(failed, c.deletePod(ctx, pod))
		}
	}
	return next, failed
}

// until returns when a pod stops tolerating the taints under the present settings; limited is false if it tolerates them forever.
func until(pod *corev1.Pod, taints []corev1.Taint, set settings.Settings, now time.Time) (at time.Time, limited bool) {
	var tolerations []corev1.Toleration
	for _, t := range pod.Spec.Tolerations {
		tolerations = append(tolerations, current(t, set))
	}
	return workload.ToleratedUntil(tolerations, taints, now)
}

// current replaces a default toleration with the corresponding toleration from the
// cluster's settings, so that changed settings also apply to existing pods.
func current(t corev1.Toleration, set settings.Settings) corev1.Toleration {
	for i, usual := range settings.Default().Tolerations() {
		if equality.Semantic.DeepEqual(t, usual) {
			return set.Tolerations()[i]
		}
	}
	return t
}

// deletePod sets the pod's DisruptionTarget condition and deletes the pod.
func (c *controller) deletePod(ctx context.Context, pod *corev1.Pod) error {
	if err := c.write.Disrupt(ctx, pod, "DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint"); err != nil {
		return apierr.IgnoreNotFound(err)
	}
	c.events.Event(pod, corev1.EventTypeNormal, "TaintManagerEviction", fmt.Sprintf("Marking for deletion Pod %s/%s",
		pod.Namespace, pod.Name))
	return nil
}
