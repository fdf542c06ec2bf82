package volumeservice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// MoveVolume implements wherryv1.VolumesServer.
func (s *Service) MoveVolume(r *wherryv1.MoveVolumeRequest, stream wherryv1.Volumes_MoveVolumeServer) error {
	var moving []*wherryv1.MovingClaim // for the first response
	send := func(p *wherryv1.Progress) error {
		response := &wherryv1.MoveVolumeResponse{Progress: p, Claims: moving}
		moving = nil
		return stream.Send(response)
	}
	return s.serveLong(stream.Context(), r, send, func(ctx context.Context, c *call) error {
		if err := cmp.Or(checkName("node", r.GetNode()), c.mayWriteVolumes()); err != nil {
			return err
		}
		all, err := c.startMove(ctx, r.GetClaim(), r.GetNode(), r.GetEvict())
		if err != nil {
			return err
		}
		for _, each := range all {
			moving = append(moving, &wherryv1.MovingClaim{Claim: each.claim, Node: each.from})
		}
		c.progress.begin()
		return c.awaitMoves(ctx, all, r.GetNode())
	})
}

// started is a claim with a stored request.
type started struct {
	claim string
	// from is the node that has the data.
	from string
	// transfer has no ID if the request has needed no transfer.
	transfer transfers.Ref
}

// resume returns what an earlier call with the same request_id has started, or nil unless that call has come as far as the claim.
func (c *call) resume(ctx context.Context, claim string) (all []started, err error) {
	if c.request == "" {
		return nil, nil
	}
	pvs, err := c.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	if pvs, err = requested(c.request, pvs); err != nil {
		return nil, err
	}
	for _, pv := range pvs {
		if _, id := transfers.RequestOf(pv); pv.Spec.ClaimRef != nil {
			all = append(all,
				started{claim: pv.Spec.ClaimRef.Name, from: claims.Home(pv), transfer: transfers.Ref{Volume: pv.Name, ID: id}})
		}
	}
	if !slices.ContainsFunc(all, func(s started) bool { return s.claim == claim }) {
		return nil, nil
	}
	return all, nil
}

// startMove requests the move of a claim, and of the claims that must stay with it.
func (c *call) startMove(ctx context.Context, name, to string, evict bool) ([]started, error) {
	if all, err := c.resume(ctx, name); err != nil || all != nil {
		return all, err
	}
	claim, pv, err := c.Local(ctx, name)
	if err != nil {
		return nil, err
	}
	if claims.ForPod(claim) {
		return nil, transfers.Refuse(transfers.ClaimEnds,
			"claim %s belongs to an ephemeral volume, which ends with its pod: delete the pod instead", name)
	}
	return c.moveTogether(ctx, transfers.Target{Claim: claim, Volume: pv, Node: to}, &mover{evict: evict})
}

// mover is the plan of a move.
type mover struct {
	evict bool
	// onlyReplicated leaves the pods' local claims where they are.
	onlyReplicated bool

	group   transfers.Group
	targets []transfers.Target
	// needed is the space that the targets take on the new node, in bytes.
	needed int64
}

// moveTogether checks the moves of all claims of t's pods to t's node, and only then requests them.
func (c *call) moveTogether(ctx context.Context, t transfers.Target, m *mover) (_ []started, err error) {
	if m.group, err = c.Group(ctx, t.Claim.Name); err != nil {
		return nil, err
	}
	siblings, err := c.Siblings(ctx, m.group)
	if err != nil {
		return nil, err
	}
	if err := c.planMove(ctx, m, t, true); err != nil {
		return nil, err
	}
	for _, other := range siblings {
		other.Node = t.Node
		if err := c.planMove(ctx, m, other, false); err != nil {
			return nil, fmt.Errorf("claim %s must move too, because the same pods use it: %w", other.Claim.Name, err)
		}
	}
	if len(m.targets) > 1 && !c.ValidateOnly { // admission may refuse any of the writes
		if _, err := c.trial().requestMoves(ctx, m); err != nil {
			return nil, err
		}
	}
	// The claims of a pod belong together, so the end of the call does not stop the requests halfway.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
	defer cancel()
	return c.requestMoves(ctx, m)
}

// requestMoves writes the request of the claim that the user has named last, so that resume knows that none is missing.
func (c *call) requestMoves(ctx context.Context, m *mover) ([]started, error) {
	all := make([]started, len(m.targets))
	var begun []string
	for i, t := range slices.Backward(m.targets) {
		t.Request = c.request
		ref, err := c.requestMove(ctx, t, m.evict)
		if err != nil && len(begun) > 0 {
			return nil, fmt.Errorf("the move of claim %s has begun, but not that of claim %s (%w): repeat the command, "+
				"because the pods need them on one node", strings.Join(begun, " and "), t.Claim.Name, err)
		}
		if err != nil {
			return nil, err
		}
		if !c.ValidateOnly && !c.followOnly {
			begun = append(begun, t.Claim.Name)
		}
		all[i] = started{claim: t.Claim.Name, from: claims.Home(t.Volume), transfer: ref}
	}
	return all, nil
}

// planMove checks the move of one claim, and adds it to the plan if it has to move. named means that the user has named the claim.
func (c *call) planMove(ctx context.Context, m *mover, t transfers.Target, named bool) error {
	r, replicated := claims.ReplicationOf(t.Volume)
	arrived := claims.LocalNode(t.Volume) == t.Node && claims.MovingFrom(t.Volume) == "" && !claims.Steered(t.Volume)
	switch {
	case arrived:
		return nil
	case replicated:
		if !r.Has(t.Node) {
			m.needed += claims.Bytes(t.Volume.Spec.Capacity.Storage())
		}
		m.targets = append(m.targets, t)
		return c.checkHandover(ctx, t, m.evict, m.needed)
	case m.onlyReplicated:
		c.Warn("the pods also use the local claim %s, and wait until that claim is moved too", t.Claim.Name)
		return nil
	default:
		return c.planLocalMove(ctx, m, t, named)
	}
}

func (c *call) planLocalMove(ctx context.Context, m *mover, t transfers.Target, named bool) error {
	name := t.Claim.Name
	home := claims.Home(t.Volume)
	pods, err := c.Users(ctx, name)
	if err != nil {
		return err
	}
	if err := cmp.Or(transfers.Movable(name, pods, m.evict), t.Accepts(claims.Move)); err != nil {
		return err
	}
	if t.Node == home || t.Node == claims.LocalNode(t.Volume) { // a move is cancelled or repeated, and the space is counted already
		m.targets = append(m.targets, t)
		return nil
	}
	if proceeds, err := c.checkSource(ctx, t, named); err != nil || !proceeds {
		return err
	}
	if err := transfers.CheckClass(ctx, c.Client, t); err != nil {
		return err
	}
	m.needed += transfers.DemandOf(t.Volume).Bytes
	if err := c.CheckNode(ctx, t.Node, transfers.Demand{Bytes: m.needed}); err != nil {
		return err
	}
	m.targets = append(m.targets, t)
	err = c.CheckNode(ctx, t.Node, transfers.Demand{Pods: m.group.Pods})
	if _, unsuited := errors.AsType[*transfers.Refusal](err); !unsuited {
		return err
	}
	if len(pods) > 0 { // they would be evicted, and could not start again
		return fmt.Errorf("claim %s cannot move: %w", name, err)
	}
	c.Warn("the pods cannot start after the move: %v", err)
	return nil
}

// checkSource reports whether a claim may move, given what its node says about the data. Only a person may choose older data, and a
// move continues with an older copy if its source is removed. So a claim that the user has not named moves only if its data are there.
func (c *call) checkSource(ctx context.Context, t transfers.Target, named bool) (bool, error) {
	if !metav1.HasAnnotation(t.Volume.ObjectMeta, claims.HasData) {
		return true, nil
	}
	name := t.Claim.Name
	home := claims.Home(t.Volume)
	lost, err := c.Lost(ctx, home)
	if err != nil {
		return false, err
	}
	if !lost {
		err = c.Look(ctx, home, t.Volume.Name)
	}
	missing := lost || apierrors.IsNotFound(err)
	silent := apierrors.IsServiceUnavailable(err)
	switch {
	case missing && named:
		c.Warn("node %s does not have the data of claim %s: the move uses the copy on node %s, which may be older", home, name, t.Node)
	case missing:
		c.Warn("the pods also use claim %s, which stays, because node %s does not have its data: `wherry status` says how to continue",
			name, home)
	case silent && named:
		c.Warn("the move waits for node %s, which has the data: %v", home, err)
	case silent:
		c.Warn("the pods also use claim %s, which stays, because node %s does not answer (%v): repeat the command when that node is back",
			name, home, err)
	case err == nil, apierrors.IsConflict(err):
		return true, nil
	case !named:
		return false, err
	}
	return named, nil
}

// moves reports whether the same move of a target's volume is under way.
func moves(t transfers.Target, evict bool) bool {
	running := claims.TransferOf(t.Volume)
	if running.Kind == claims.Handover {
		return running.Active() && running.To == t.Node && running.Evict == evict
	}
	return claims.MovingFrom(t.Volume) != "" && claims.LocalNode(t.Volume) == t.Node && running.Evict == evict
}

// requestMove requests a move, unless the same move is under way: a new request would start the copy again.
func (c *call) requestMove(ctx context.Context, t transfers.Target, evict bool) (transfers.Ref, error) {
	running := claims.TransferOf(t.Volume)
	restarts := running.Problem != "" && !c.followOnly
	if moves(t, evict) && !restarts {
		return transfers.Ref{Volume: t.Volume.Name, ID: running.ID}, nil
	}
	return c.Submit(ctx, t, claims.Transfer{Kind: claims.Move, Evict: evict})
}

// awaitMoves waits until the claims are on a node.
func (c *call) awaitMoves(ctx context.Context, all []started, node string) error {
	for _, each := range all {
		if c.ValidateOnly || each.transfer.ID == "" {
			continue
		}
		err := c.Watch(ctx, each.transfer, func(pv *corev1.PersistentVolume) bool {
			var detail []string
			if len(all) > 1 {
				detail = append(detail, "claim "+each.claim)
			}
			if claims.Replicated(pv) {
				detail = append(detail, handoverState(pv))
			}
			c.Report.Show(strings.Join(detail, ": "))
			return false
		})
		if err != nil {
			return fmt.Errorf("move claim %s to node %s: %w", each.claim, node, err)
		}
	}
	return nil
}
