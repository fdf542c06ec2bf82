package volumeservice

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// handoverState says how far the handover of a volume has come.
func handoverState(pv *corev1.PersistentVolume) string {
	r, _ := claims.ReplicationOf(pv)
	t := claims.TransferOf(pv)
	targetInSync := r.Secondary == t.To && r.InSync && t.State != claims.Syncing
	switch {
	case r.Primary == t.To:
		return t.To + " is the primary"
	case targetInSync && !r.Wanted:
		return replicaState(r) + "; waiting for the pods to stop"
	default:
		return replicaState(r)
	}
}

// checkHandover checks the handover of one claim. A node that has no replica yet must have room for needed bytes.
func (c *call) checkHandover(ctx context.Context, t transfers.Target, evict bool, needed int64) error {
	name := t.Claim.Name
	r, _ := claims.ReplicationOf(t.Volume)
	if err := t.Accepts(claims.Handover); err != nil || t.Node == r.Primary {
		return err
	}
	pods, err := c.Users(ctx, name)
	if err != nil {
		return err
	}
	primary, err := c.readyNode(ctx, r.Primary)
	if err != nil {
		return err
	}
	inSync := t.Node == r.Secondary && r.InSync && r.Unverified == 0
	works := primary != nil && !r.Failed && r.Unverified == 0
	if !works && !inSync {
		return transfers.Refuse(transfers.Replicas,
			"claim %s has no working primary from which node %s could get all writes: `wherry status` says how to continue",
			name, t.Node)
	}
	if primary != nil && !moves(t, evict) {
		if err := transfers.Movable(name, pods, evict); err != nil {
			return err
		}
	}
	if t.Node == r.Secondary {
		if err := c.checkPrimary(ctx, t.Node); err != nil {
			return err
		}
		evictsWorkingPods := works && len(pods) > 0 && !moves(t, evict)
		if !evictsWorkingPods {
			return nil
		}
		return c.checkPodsFollow(ctx, t, pods)
	}
	request, err := c.SecondaryRequest(ctx, t, pods)
	if err != nil {
		return err
	}
	request.Size = needed
	if err := c.CheckSecondary(ctx, request, t.Node); err != nil {
		return fmt.Errorf("claim %s cannot move: %w", name, err)
	}
	return nil
}

// checkPodsFollow returns an error if pods may not run on the target's node. They would be evicted in vain, and the scheduler would
// move the claim back.
func (c *call) checkPodsFollow(ctx context.Context, t transfers.Target, pods []*corev1.Pod) error {
	node, err := c.Node(ctx, t.Node)
	if err != nil {
		return err
	}
	request := secondaries.Request{Pods: pods}
	if why := request.Refusal(node, 0); why != "" { // the node has its replica already, so it needs no room
		return transfers.Refuse(transfers.WrongNode, "claim %s cannot move: %s", t.Claim.Name, why)
	}
	return nil
}
