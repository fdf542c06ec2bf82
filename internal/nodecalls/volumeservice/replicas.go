package volumeservice

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// replicaState describes the replicas of a replicated volume.
func replicaState(r claims.Replication) string {
	second := r.Reports[r.Secondary]
	joined := r.Secret != ""
	syncing := second.Syncing || r.Reports[r.Primary].Syncing
	switch {
	case r.Unverified != 0:
		return "waiting for both nodes after a restore"
	case r.Failed || r.Reports[r.Primary].DiskFailed:
		return "the disk of " + r.Primary + " has failed"
	case r.Reports[r.Primary].Suspended:
		return "suspended"
	case r.Wanted:
		return r.Secondary + " is taking over"
	case r.InSync:
		return "in sync"
	case r.Secondary == "":
		return "no second copy"
	case joined && syncing:
		return fmt.Sprintf("copying to %s: %d%%", r.Secondary, max(second.Percent, r.Reports[r.Primary].Percent))
	default:
		return r.Secondary + " is not in sync"
	}
}

// replicaProblem returns what the nodes of a replicated volume report as their problems, or "".
func replicaProblem(r claims.Replication) string {
	var problems []string
	for _, node := range r.Nodes() {
		if problem := r.Reports[node].Problem; problem != "" {
			problems = append(problems, "node "+node+": "+problem)
		}
	}
	return strings.Join(problems, "; ")
}

// readyNode returns a node if it is ready, and otherwise nil.
func (c *call) readyNode(ctx context.Context, name string) (*corev1.Node, error) {
	node, err := c.Node(ctx, name)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err == nil && !placement.NodeReady(node) {
		return nil, nil
	}
	return node, err
}

// checkPrimary returns an error unless a node can be the primary of a replicated volume now.
func (c *call) checkPrimary(ctx context.Context, name string) error {
	node, err := c.readyNode(ctx, name)
	if err != nil {
		return err
	}
	if node == nil {
		return transfers.Refuse(transfers.WrongNode, "node %s is not ready: repeat the command when that node is back", name)
	}
	return transfers.HoldsReplicas(node)
}

// awaitReplicas waits until the record of a target's volume is as wanted. It shows the state, and reports the nodes' problems.
func (c *call) awaitReplicas(ctx context.Context, t transfers.Target, wanted func(claims.Replication) bool) (claims.Replication, error) {
	var reported string
	for ; ; wake.Sleep(ctx, transfers.FollowInterval) {
		pv, err := c.Volume(ctx, t.Volume.Name)
		switch {
		case ctx.Err() != nil:
			return claims.Replication{}, context.Cause(ctx)
		case apierrors.IsNotFound(err):
			return claims.Replication{}, transfers.ErrRemoved
		case apierrors.IsForbidden(err):
			return claims.Replication{}, err
		case err != nil:
			c.Report.Show(err.Error())
			continue
		}
		r, replicated := claims.ReplicationOf(pv)
		if !replicated {
			return r, transfers.Refuse(transfers.Replicas, "the volume is no longer replicated")
		}
		if wanted(r) {
			return r, nil
		}
		c.Report.Show(c.replicaDetail(ctx, t.Claim.Name, r))
		if problem := replicaProblem(r); problem != "" && problem != reported {
			c.Report.Retry(problem)
			reported = problem
		}
	}
}

// replicaDetail is replicaState, or the controller's reason for a missing secondary.
func (c *call) replicaDetail(ctx context.Context, name string, r claims.Replication) string {
	if r.Secondary != "" {
		return replicaState(r)
	}
	claim, err := c.Claim(ctx, name)
	if err != nil || claims.ReplicatedConditionOf(claim) == nil {
		return replicaState(r)
	}
	return claims.ReplicatedConditionOf(claim).Message
}
