package volumeservice

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// ReplicateVolume implements wherryv1.VolumesServer.
func (s *Service) ReplicateVolume(r *wherryv1.ReplicateVolumeRequest, stream wherryv1.Volumes_ReplicateVolumeServer) error {
	send := func(p *wherryv1.Progress) error { return stream.Send(&wherryv1.ReplicateVolumeResponse{Progress: p}) }
	return s.serveLong(stream.Context(), r, send, func(ctx context.Context, c *call) error {
		if r.GetOff() && r.GetNode() != "" {
			return apierr.BadField("node", "is not for off, which keeps the primary's copy: move the claim first")
		}
		if err := cmp.Or(checkOptionalName("node", r.GetNode()), c.mayWriteVolumes()); err != nil {
			return err
		}
		if warning := claims.FreezeWarning(s.Voters()); warning != "" && !r.GetOff() {
			c.Report.Warn(warning)
		}
		nodes, err := converter{c}.replicate(ctx, r)
		if err != nil || nodes == nil {
			return err
		}
		return stream.Send(&wherryv1.ReplicateVolumeResponse{Nodes: nodes})
	})
}

// converter is a call of ReplicateVolume.
type converter struct{ *call }

// replicate converts a claim, unless it is as wanted already. For a replicated claim, it waits until both replicas are in sync,
// and returns their nodes.
func (c converter) replicate(ctx context.Context, request *wherryv1.ReplicateVolumeRequest) ([]string, error) {
	name := request.GetClaim()
	t, err := c.conversionTarget(ctx, name)
	if err != nil {
		return nil, err
	}
	var transfer transfers.Ref
	earlier, err := c.resume(ctx, name)
	if earlier != nil {
		transfer = earlier[0].transfer
	} else if err == nil {
		transfer, err = c.startConversion(ctx, t, request)
	}
	if err != nil {
		return nil, err
	}
	c.progress.begin()
	if c.ValidateOnly {
		return nil, nil
	}
	if transfer.ID != "" {
		if err := c.Await(ctx, transfer); err != nil {
			return nil, transfers.Describe("the conversion of claim "+name, err)
		}
	}
	if request.GetOff() {
		return nil, nil
	}
	r, err := c.awaitReplicas(ctx, t, func(r claims.Replication) bool { return r.InSync })
	if err != nil {
		return nil, transfers.Describe("the copy of claim "+name, err)
	}
	return r.Nodes(), nil
}

// startConversion returns the transfer that a request needs, or the zero value.
func (c converter) startConversion(
	ctx context.Context, t transfers.Target, request *wherryv1.ReplicateVolumeRequest,
) (transfers.Ref, error) {
	node := request.GetNode()
	evict := request.GetEvict()
	r, replicated := claims.ReplicationOf(t.Volume)
	running := claims.TransferOf(t.Volume)
	if request.GetOff() {
		becomesReplicated := running.Active() && running.Replicate
		if replicated || becomesReplicated {
			return c.convert(ctx, t, claims.Transfer{Kind: claims.Unreplicate, Evict: evict})
		}
		return transfers.Ref{}, nil
	}
	hasOtherSecondary := node != "" && r.Secondary != "" && r.Secondary != node
	switch {
	case replicated && hasOtherSecondary:
		return transfers.Ref{}, transfers.Refuse(transfers.Replicas,
			"claim %s is replicated already, on the nodes %s and %s: `wherry volume move` gives it another node",
			t.Claim.Name, r.Primary, r.Secondary)
	case !replicated:
		return c.convert(ctx, t, claims.Transfer{Kind: claims.Replicate, Secondary: node, Evict: evict})
	case running.Active() && (running.Kind == claims.Replicate || running.Kind == claims.Unreplicate):
		return c.convert(ctx, t, claims.Transfer{Kind: claims.Replicate, Evict: evict})
	}
	return transfers.Ref{}, nil
}

// convert requests a conversion, unless the same conversion is under way.
func (c converter) convert(ctx context.Context, t transfers.Target, request claims.Transfer) (transfers.Ref, error) {
	running := claims.TransferOf(t.Volume)
	underWay := running.Active() && running.Kind == request.Kind
	addsEviction := request.Evict && !running.Evict
	if underWay && !addsEviction {
		return transfers.Ref{Volume: t.Volume.Name, ID: running.ID}, nil
	}
	if err := c.checkConversion(ctx, t, request); err != nil {
		return transfers.Ref{}, err
	}
	return c.Submit(ctx, t, request)
}

func (c converter) conversionTarget(ctx context.Context, name string) (transfers.Target, error) {
	claim, pv, err := c.Local(ctx, name)
	switch {
	case err != nil:
		return transfers.Target{}, err
	case claims.ForPod(claim):
		return transfers.Target{}, transfers.Refuse(transfers.ClaimEnds,
			"claim %s ends with its pod, so it cannot be converted: use a claim of its own", name)
	case claim.DeletionTimestamp != nil || pv.DeletionTimestamp != nil:
		return transfers.Target{}, transfers.Refuse(transfers.ClaimEnds,
			"claim %s or its volume is being deleted: `wherry restore` brings it back afterwards", name)
	}
	return transfers.Target{Claim: claim, Volume: pv, Node: claims.Home(pv), Request: c.request}, nil
}

// checkConversion returns why a conversion cannot begin, and warns about claims that would keep the pods from failing over.
func (c converter) checkConversion(ctx context.Context, t transfers.Target, request claims.Transfer) error {
	name := t.Claim.Name
	pods, err := c.Users(ctx, name)
	if err != nil {
		return err
	}
	if err := t.Accepts(request.Kind); err != nil {
		return err
	}
	if request.Kind == claims.Unreplicate || claims.Replicated(t.Volume) {
		return errors.Join(c.checkPrimaryWorks(ctx, t), transfers.Movable(name, pods, request.Evict))
	}
	second, err := c.SecondaryRequest(ctx, t, pods)
	if err != nil {
		return err
	}
	if err := errors.Join(c.checkPrimary(ctx, t.Node), c.CheckSecondary(ctx, second, request.Secondary)); err != nil {
		return fmt.Errorf("claim %s cannot be replicated: %w", name, err)
	}
	if err := transfers.Movable(name, pods, request.Evict); err != nil {
		return err
	}
	group, err := c.Group(ctx, name)
	if err != nil {
		return err
	}
	siblings, err := c.Siblings(ctx, group)
	for _, other := range siblings {
		if !claims.Replicated(other.Volume) {
			c.Warn("the pods also use claim %s, and cannot fail over until that claim is replicated too",
				other.Claim.Name)
		}
	}
	return err
}

// checkPrimaryWorks returns an error unless the primary has the replica to keep.
func (c converter) checkPrimaryWorks(ctx context.Context, t transfers.Target) error {
	r, replicated := claims.ReplicationOf(t.Volume)
	node, err := c.readyNode(ctx, t.Node)
	works := node != nil && !r.Failed && r.Unverified == 0 // otherwise the secondary may have the only good data
	if err != nil || !replicated || works {
		return err
	}
	return transfers.Refuse(transfers.Replicas,
		"claim %s has no working primary, so both copies may be needed: `wherry status` says how to continue", t.Claim.Name)
}
