package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// The reasons why a pod's new replicated claims exclude a node. The Events of the claims have the remedies.
const (
	reasonNoReplicas  = "node(s) didn't support replicated volumes"
	reasonNoSecondary = "node(s) had no second node for a replicated claim"
)

// secondariesFor returns up to two nodes that can take the second replicas of all replicated claims that a pod still needs. With
// two such nodes, any primary has a secondary. The volume controller makes the choice.
func (v *View) secondariesFor(pod *corev1.Pod, n *needs) []string {
	open := v.unprovisioned(n, n.open)
	if len(open) == 0 {
		return nil
	}
	request := secondaries.Request{Pods: []*corev1.Pod{pod}}
	for _, c := range open {
		request.Size += claims.Bytes(c.Spec.Resources.Requests.Storage())
	}
	var found []string
	for _, on := range v.order {
		excluded := slices.ContainsFunc(open, func(c *corev1.PersistentVolumeClaim) bool {
			return !claims.InTopology(v.classOf(c).AllowedTopologies, on.node)
		})
		if !excluded && request.Refusal(on.node, n.local[on.name]) == "" {
			found = append(found, on.name)
		}
		if len(found) == 2 {
			break
		}
	}
	return found
}

// unprovisioned returns the claims whose class is replicated, and for which no volume exists.
func (s *storage) unprovisioned(n *needs, open []*corev1.PersistentVolumeClaim) []*corev1.PersistentVolumeClaim {
	return slices.DeleteFunc(slices.Clone(open), func(c *corev1.PersistentVolumeClaim) bool {
		return !claims.Replicates(s.classOf(c)) || n.reserved(c)
	})
}

// replicable returns why a node cannot be the primary of the replicated claims among provision, or "".
func (s *storage) replicable(n *needs, provision []*corev1.PersistentVolumeClaim, node *corev1.Node) string {
	switch {
	case len(s.unprovisioned(n, provision)) == 0:
		return ""
	case claims.ReplicaRefusal(node) != "":
		return reasonNoReplicas
	case !slices.ContainsFunc(n.secondaries, func(name string) bool { return name != node.Name }):
		return reasonNoSecondary
	}
	return ""
}

// readySecondary returns the node to which a replicated volume can move now, or "".
func readySecondary(v *corev1.PersistentVolume) string {
	r, replicated := claims.ReplicationOf(v)
	// A pod on the secondary would miss writes unless the record is known to be current and says that the replicas agree.
	upToDate := replicated && r.InSync && r.Unverified == 0
	if !upToDate || claims.TransferOf(v).Active() {
		return ""
	}
	return r.Secondary
}

// nodeOfSecondaries returns a node on which an unschedulable pod fits once its replicated volumes have moved there, or "".
// The pod is nominated for that node, and the replica controller then moves the volumes. That completes a drain, reunites volumes
// that have come apart, and undoes a failover to a node on which the pod cannot run.
func (a *attempt) nodeOfSecondaries() string {
	if a.needs == nil {
		return ""
	}
	a.needs.moved = true
	defer func() { a.needs.moved = false }()
	for _, b := range a.needs.bound {
		n := a.v.nodes[b.secondary]
		if n == nil || n.node == nil || a.usedElsewhere(n.name) {
			continue
		}
		if refused, _ := a.refuse(n); len(refused) == 0 {
			return n.name
		}
	}
	return ""
}

// usedElsewhere reports whether a pod on another node uses a volume that would have to move to a node.
func (a *attempt) usedElsewhere(node string) bool {
	var moving []string
	for _, b := range a.needs.bound {
		if b.secondary == node {
			moving = append(moving, b.claim)
		}
	}
	for _, p := range a.v.pods {
		if p.node != node && p.usesAny(a.namespace, moving) {
			return true
		}
	}
	return false
}
