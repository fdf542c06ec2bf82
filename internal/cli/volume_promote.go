package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

// promotion holds the flags of `wherry volume promote`.
type promotion struct {
	acceptLoss, evict bool
	timeout           time.Duration
}

func (c *volumeCommands) volumePromote() *cobra.Command {
	var f promotion
	cmd := &cobra.Command{
		Use:   "promote CLAIM NODE",
		Short: "Continue a replicated claim with the copy on a node",
		Args:  cobra.ExactArgs(2),
		Long: "Make a node the primary of a replicated claim, so that the claim's pods run there. A claim that is in sync fails " +
			"over by itself: this command is for a claim that waits for a person, as `wherry status` shows.\n\n" +
			"A copy that is in sync is promoted without loss. Any other copy may lack the last writes, and needs --accept-loss. " +
			"Make sure first that the former primary is switched off: otherwise both nodes acknowledge writes. When the former " +
			"primary returns, its copy is overwritten.",
		Example:           "  wherry volume promote data-db-0 n2 --accept-loss",
		ValidArgsFunction: c.complete(claimsResource, nodesResource),
	}
	cmd.Flags().BoolVar(&f.acceptLoss, "accept-loss", false, "promote a copy that may lack the last writes, which are then lost")
	cmd.Flags().BoolVar(&f.evict, "evict", false, "evict the pods that use the claim on a primary that works")
	cmd.Flags().DurationVar(&f.timeout, "timeout", 15*time.Minute, "how long the command waits for the node")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		return c.long("promoting node "+args[1], f.timeout, func(v *volumes) error { return v.promote(ctx, args[0], args[1], f) })
	})
	return cmd
}

// promote makes a node the primary of a claim, and waits until that node serves the volume.
func (v *volumes) promote(ctx context.Context, name, node string, f promotion) error {
	claim, pv, err := v.local(ctx, name)
	if err != nil {
		return err
	}
	t := target{claim: claim, volume: pv, node: node}
	if err := v.checkReplica(ctx, t); err != nil {
		return err
	}
	r, _ := claims.ReplicationOf(pv)
	inSync := node == r.Secondary && r.InSync && r.Unverified == 0
	switch {
	case node == r.Primary && !r.Failed && r.Unverified == 0: // an earlier run has done it
	case inSync && !f.acceptLoss,
		inSync && t.accepts(claims.Handover) == nil: // a handover loses no write, so it is preferred even with --accept-loss
		err = v.handOver(ctx, t, f.evict, f.timeout)
	case f.acceptLoss:
		err = v.force(ctx, t)
	default:
		err = v.errStale(t, r)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	serves := func(r claims.Replication) bool { return r.Primary == node && r.Reports[node].Promoted }
	if _, err := v.awaitReplicas(ctx, t, serves); err != nil {
		return transferError(ctx, "the promotion of node "+node, err)
	}
	_, err = fmt.Fprintf(v.out, "node %s is the primary of claim %s/%s\n", node, v.namespace, name)
	return err
}

// checkReplica returns an error unless the target's node is ready and has a replica that can be promoted.
func (v *volumes) checkReplica(ctx context.Context, t target) error {
	name := t.claim.Name
	r, replicated := claims.ReplicationOf(t.volume)
	report, reported := r.Reports[t.node]
	restore := fmt.Sprintf("promote another node, or run `wherry -n %s backup restore %s`", v.namespace, name)
	reportedComplete := reported && report.Complete
	switch holders := claims.Holders(t.volume); {
	case !replicated:
		return fmt.Errorf("claim %s is not replicated: `wherry volume move` moves its data, and `wherry volume replicate` converts it",
			name)
	case !slices.Contains(holders, t.node):
		return fmt.Errorf("node %s has no copy of claim %s: name %s, or use `wherry volume move`",
			t.node, name, strings.Join(holders, " or "))
	case report.DiskFailed && !report.Complete: // a disk may work again
		return fmt.Errorf("the disk of node %s has failed, or has lost the copy: repair the disk, %s", t.node, restore)
	case t.node == r.Secondary && !r.InSync && !reportedComplete: // a sync that has not ended leaves no consistent file system
		return fmt.Errorf("the copy on node %s is incomplete, so it cannot be promoted: %s", t.node, restore)
	}
	return v.checkPrimary(ctx, t.node)
}

// errStale returns the refusal to promote a replica that may lack writes.
func (v *volumes) errStale(t target, r claims.Replication) error {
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
	return fmt.Errorf("the copy on node %[1]s may lack the last writes, because %[2]s; or give those writes up with "+
		"`wherry -n %[3]s volume promote %[4]s %[1]s --accept-loss`", t.node, why, v.namespace, t.claim.Name)
}

// force makes the target's node the primary, whatever the other replicas have.
func (v *volumes) force(ctx context.Context, t target) error {
	_, err := v.update(ctx, t.volume.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		was, _ := claims.ReplicationOf(t.volume)
		is, _ := claims.ReplicationOf(pv)
		// The user has accepted the loss only for the state that the command has checked.
		sameReplicas := samePlace(pv, t.volume) && is.ID == was.ID && is.Secondary == was.Secondary
		sameState := is.InSync == was.InSync && is.Unverified == was.Unverified
		if !sameReplicas || !sameState {
			return nil, errors.New("the claim's copies have changed meanwhile: look at `wherry status`, and repeat the command")
		}
		return claims.Forced(pv, t.node)
	})
	return err
}

// handOver makes the target's node the primary without loss, together with the other replicated claims of the same pods.
func (v *volumes) handOver(ctx context.Context, t target, evict bool, timeout time.Duration) error {
	all, err := v.planHandover(ctx, t, evict)
	if err != nil {
		return err
	}
	// The claims of a pod belong together, so an interrupt does not stop the requests halfway.
	steady, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	transfers := make([]transferRef, len(all))
	for i, each := range all {
		if transfers[i], err = v.requestMove(steady, each, evict); err != nil {
			return err
		}
	}
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	for i, each := range all {
		err := v.watch(ctx, transfers[i], func(pv *corev1.PersistentVolume) bool {
			state := handoverState(pv)
			if each.claim.Name != t.claim.Name {
				state = "claim " + each.claim.Name + ": " + state
			}
			v.show(state)
			return false
		})
		if err != nil {
			return moveError(ctx, each, evict, err)
		}
	}
	return nil
}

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

// planHandover returns the targets of a handover, and changes nothing.
func (v *volumes) planHandover(ctx context.Context, t target, evict bool) ([]target, error) {
	pods, err := v.users(ctx, t.claim.Name)
	if err != nil {
		return nil, err
	}
	siblings, err := v.siblings(ctx, t.claim.Name, pods)
	if err != nil {
		return nil, err
	}
	var all []target
	var needed int64
	for _, each := range append([]target{t}, siblings...) {
		each.node = t.node
		r, replicated := claims.ReplicationOf(each.volume)
		switch {
		case claims.LocalNode(each.volume) == t.node && !claims.Steered(each.volume):
			continue
		case !replicated:
			fmt.Fprintf(v.errOut, "Warning: the pods also use the local claim %s, and wait until that claim is moved too\n",
				each.claim.Name)
			continue
		case !r.Has(t.node):
			needed += claims.Bytes(each.volume.Spec.Capacity.Storage())
		}
		if err := v.checkHandover(ctx, each, evict, needed); err != nil {
			return nil, err
		}
		all = append(all, each)
	}
	return all, nil
}

// checkHandover checks the handover of one claim. A node that has no replica yet must have room for needed bytes.
func (v *volumes) checkHandover(ctx context.Context, t target, evict bool, needed int64) error {
	name := t.claim.Name
	r, _ := claims.ReplicationOf(t.volume)
	if err := t.accepts(claims.Handover); err != nil || t.node == r.Primary {
		return err
	}
	pods, err := v.users(ctx, name)
	if err != nil {
		return err
	}
	primary, err := v.readyNode(ctx, r.Primary)
	if err != nil {
		return err
	}
	inSync := t.node == r.Secondary && r.InSync && r.Unverified == 0
	works := primary != nil && !r.Failed && r.Unverified == 0
	if !works && !inSync {
		return fmt.Errorf("claim %s has no working primary from which node %s could get all writes: `wherry status` says how to continue",
			name, t.node)
	}
	if primary != nil && !moves(t, evict) {
		if err := movable(name, pods, evict); err != nil {
			return err
		}
	}
	if t.node == r.Secondary {
		if err := v.checkPrimary(ctx, t.node); err != nil {
			return err
		}
		evictsWorkingPods := works && len(pods) > 0 && !moves(t, evict)
		if !evictsWorkingPods {
			return nil
		}
		return v.checkPodsFollow(ctx, t, pods)
	}
	request, err := v.secondaryRequest(ctx, t, pods)
	if err != nil {
		return err
	}
	request.Size = needed
	if err := v.checkSecondary(ctx, request, t.node); err != nil {
		return fmt.Errorf("claim %s cannot move: %w", name, err)
	}
	return nil
}

// checkPodsFollow returns an error if pods may not run on the target's node. They would be evicted in vain, and the scheduler would
// move the claim back.
func (v *volumes) checkPodsFollow(ctx context.Context, t target, pods []corev1.Pod) error {
	node, err := v.kube.CoreV1().Nodes().Get(ctx, t.node, metav1.GetOptions{})
	if err != nil {
		return err
	}
	request := secondaries.Request{Pods: pointers(pods)}
	if why := request.Refusal(node, 0); why != "" { // the node has its replica already, so it needs no room
		return fmt.Errorf("claim %s cannot move: %s", t.claim.Name, printable(why))
	}
	return nil
}
