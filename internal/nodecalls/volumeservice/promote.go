package volumeservice

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// PromoteVolume implements wherryv1.VolumesServer.
func (s *Service) PromoteVolume(r *wherryv1.PromoteVolumeRequest, stream wherryv1.Volumes_PromoteVolumeServer) error {
	send := func(p *wherryv1.Progress) error { return stream.Send(&wherryv1.PromoteVolumeResponse{Progress: p}) }
	return s.serveLong(stream.Context(), r, send, func(ctx context.Context, c *call) error {
		if err := cmp.Or(checkName("node", r.GetNode()), c.mayWriteVolumes()); err != nil {
			return err
		}
		return c.promote(ctx, r)
	})
}

// promote makes a node the primary of a claim, and waits until that node serves the volume.
func (c *call) promote(ctx context.Context, request *wherryv1.PromoteVolumeRequest) error {
	node := request.GetNode()
	claim, pv, err := c.Local(ctx, request.GetClaim())
	if err != nil {
		return err
	}
	t := transfers.Target{Claim: claim, Volume: pv, Node: node}
	all, err := c.resume(ctx, claim.Name)
	if err == nil && all == nil {
		all, err = c.startPromotion(ctx, t, request.GetAcceptLoss(), request.GetEvict())
	}
	if err != nil {
		return err
	}
	c.progress.begin()
	if err := c.awaitMoves(ctx, all, node); err != nil || c.ValidateOnly {
		return err
	}
	serves := func(r claims.Replication) bool { return r.Primary == node && r.Reports[node].Promoted }
	if _, err := c.awaitReplicas(ctx, t, serves); err != nil {
		return transfers.Describe("the promotion of node "+node, err)
	}
	return nil
}

// startPromotion returns the handovers that it has requested, if any.
func (c *call) startPromotion(ctx context.Context, t transfers.Target, acceptLoss, evict bool) ([]started, error) {
	if err := c.checkReplica(ctx, t); err != nil {
		return nil, err
	}
	r, _ := claims.ReplicationOf(t.Volume)
	inSync := t.Node == r.Secondary && r.InSync && r.Unverified == 0
	switch {
	case t.Node == r.Primary && !r.Failed && r.Unverified == 0: // an earlier call has done it
		return nil, nil
	case inSync && !acceptLoss,
		inSync && t.Accepts(claims.Handover) == nil: // a handover loses no write, so it is preferred even with accept_loss
		return c.moveTogether(ctx, t, &mover{evict: evict, onlyReplicated: true})
	case acceptLoss:
		return nil, c.force(ctx, t)
	default:
		return nil, c.errStale(t, r)
	}
}

// checkReplica returns an error unless the target's node is ready and has a replica that can be promoted.
func (c *call) checkReplica(ctx context.Context, t transfers.Target) error {
	name := t.Claim.Name
	r, replicated := claims.ReplicationOf(t.Volume)
	report, reported := r.Reports[t.Node]
	restore := fmt.Sprintf("promote another node, or run `wherry -n %s restore pvc/%s --to last-backup`", c.Namespace, name)
	reportedComplete := reported && report.Complete
	switch holders := claims.Holders(t.Volume); {
	case !replicated:
		return transfers.Refuse(transfers.Replicas,
			"claim %s is not replicated: `wherry volume move` moves its data, and `wherry volume replicate` converts it",
			name)
	case !slices.Contains(holders, t.Node):
		return transfers.Refuse(transfers.WrongNode, "node %s has no copy of claim %s: name %s, or use `wherry volume move`",
			t.Node, name, strings.Join(holders, " or "))
	case report.DiskFailed && !report.Complete: // a disk may work again
		return transfers.Refuse(transfers.Replicas,
			"the disk of node %s has failed, or has lost the copy: repair the disk, %s", t.Node, restore)
	case t.Node == r.Secondary && !r.InSync && !reportedComplete: // a sync that has not ended leaves no consistent file system
		return transfers.Refuse(transfers.Replicas, "the copy on node %s is incomplete, so it cannot be promoted: %s", t.Node, restore)
	}
	return c.checkPrimary(ctx, t.Node)
}

// errStale returns the refusal to promote a replica that may lack writes.
func (c *call) errStale(t transfers.Target, r claims.Replication) error {
	var why string
	switch {
	case r.Unverified != 0:
		why = "the cluster was restored, and waits for the nodes " + strings.Join(r.Nodes(), " and ") + ": switch them on"
	case r.Failed && r.InSync:
		why = "its disk has failed: promote node " + r.Secondary + ", which is in sync"
	case r.Failed:
		why = "the disk of node " + r.Primary + " has failed, and no copy is in sync: restore a backup"
	default:
		why = "only node " + r.Primary + " has all writes: switch that node on, and wait until the copies are in sync"
	}
	return transfers.Refuse(transfers.StaleCopy,
		"the copy on node %[1]s may lack the last writes, because %[2]s; or give those writes up with "+
			"`wherry -n %[3]s volume promote %[4]s %[1]s --accept-loss`", t.Node, why, c.Namespace, t.Claim.Name)
}

// force makes the target's node the primary, whatever the other replicas have.
func (c *call) force(ctx context.Context, t transfers.Target) error {
	_, err := c.Update(ctx, t.Volume.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		was, _ := claims.ReplicationOf(t.Volume)
		is, _ := claims.ReplicationOf(pv)
		// The user has accepted the loss only for the state that the call has checked.
		sameReplicas := transfers.SamePlace(pv, t.Volume) && is.ID == was.ID && is.Secondary == was.Secondary
		sameState := is.InSync == was.InSync && is.Unverified == was.Unverified
		if !sameReplicas || !sameState {
			return nil, transfers.Refuse(transfers.Busy,
				"the claim's copies have changed meanwhile: look at `wherry status`, and repeat the command")
		}
		next, err := claims.Forced(pv, t.Node)
		if err != nil {
			return nil, transfers.Refuse(transfers.Replicas, "%w", err)
		}
		transfers.SetRequest(&next.ObjectMeta, c.request, "")
		return next, nil
	})
	return err
}
