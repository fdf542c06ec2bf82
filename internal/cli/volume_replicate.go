package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// conversion holds the flags of `wherry volume replicate`.
type conversion struct {
	node       string
	off, evict bool
}

func (c *volumeCommands) volumeReplicate() *cobra.Command {
	var f conversion
	cmd := &cobra.Command{
		Use:   "replicate CLAIM",
		Short: "Keep a second copy of a claim on another node, or stop doing so",
		Args:  cobra.ExactArgs(1),
		Long: "Convert a local claim to a replicated claim, which survives the loss of its node. The data stay in place, and a " +
			"second node gets a copy. No pod may use the claim at first: stop its pods, or let --evict restart them. The pods " +
			"run again while the data are copied. The claim keeps the name of its class.\n\n" +
			"With --off, convert a replicated claim to a local claim. The primary keeps its copy, and the other copy goes to " +
			"the trash, as CLAIM" + claims.ReplicaSuffix + ".\n\n" +
			"The conversion continues when the command is interrupted, and the same command waits for it again.",
		Example:           "  wherry volume replicate data-db-0 --evict\n  wherry volume replicate data-db-0 --off --evict",
		ValidArgsFunction: c.complete(claimsResource),
	}
	cmd.Flags().StringVar(&f.node, "node", "", "node for the second copy; default: the cluster chooses")
	cmd.Flags().BoolVar(&f.off, "off", false, "keep only the primary's copy")
	cmd.Flags().BoolVar(&f.evict, "evict", false, "evict the pods that use the claim, so that their controllers start them again")
	timeout := cmd.Flags().Duration("timeout", 24*time.Hour, "how long the command waits for the end of the conversion")
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		if f.off && f.node != "" {
			return errors.New("--node is not for --off, which keeps the primary's copy: run `wherry volume move` first")
		}
		return c.long("converting claim "+args[0], *timeout, func(v *volumes) error {
			ctx, cancel := context.WithTimeout(ctx, *timeout)
			defer cancel()
			if f.off {
				return v.unreplicate(ctx, args[0], f.evict)
			}
			return v.replicate(ctx, args[0], f)
		})
	})
	return cmd
}

// replicate converts a claim, unless it is replicated already, and waits until both replicas are in sync.
func (v *volumes) replicate(ctx context.Context, name string, f conversion) error {
	t, err := v.conversionTarget(ctx, name)
	if err != nil {
		return err
	}
	r, replicated := claims.ReplicationOf(t.volume)
	running := claims.TransferOf(t.volume)
	hasOtherSecondary := f.node != "" && r.Secondary != "" && r.Secondary != f.node
	switch {
	case replicated && hasOtherSecondary:
		return fmt.Errorf("claim %s is replicated already, on the nodes %s and %s: `wherry volume move` gives it another node",
			name, r.Primary, r.Secondary)
	case !replicated:
		err = v.convert(ctx, t, claims.Transfer{Kind: claims.Replicate, Secondary: f.node, Evict: f.evict})
	case running.Active() && (running.Kind == claims.Replicate || running.Kind == claims.Unreplicate):
		err = v.convert(ctx, t, claims.Transfer{Kind: claims.Replicate, Evict: f.evict})
	}
	if err != nil {
		return err
	}
	r, err = v.awaitReplicas(ctx, t, func(r claims.Replication) bool { return r.InSync })
	if err != nil {
		return transferError(ctx, "the copy of claim "+name, err)
	}
	_, err = fmt.Fprintf(v.out, "claim %s/%s is replicated on the nodes %s and %s\n", v.namespace, name, r.Primary, r.Secondary)
	return err
}

// unreplicate converts a claim back, unless it is local already.
func (v *volumes) unreplicate(ctx context.Context, name string, evict bool) error {
	t, err := v.conversionTarget(ctx, name)
	if err != nil {
		return err
	}
	running := claims.TransferOf(t.volume)
	becomesReplicated := running.Active() && running.Replicate
	if claims.Replicated(t.volume) || becomesReplicated {
		if err := v.convert(ctx, t, claims.Transfer{Kind: claims.Unreplicate, Evict: evict}); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(v.out, "claim %s/%s is not replicated\n", v.namespace, name)
	return err
}

func (v *volumes) conversionTarget(ctx context.Context, name string) (target, error) {
	claim, pv, err := v.local(ctx, name)
	switch {
	case err != nil:
		return target{}, err
	case claims.ForPod(claim):
		return target{}, fmt.Errorf("claim %s ends with its pod, so it cannot be converted: use a claim of its own", name)
	case claim.DeletionTimestamp != nil || pv.DeletionTimestamp != nil:
		return target{}, fmt.Errorf("claim %s or its volume is being deleted: `wherry volume undelete` brings it back afterwards", name)
	}
	return target{claim: claim, volume: pv, node: claims.Home(pv)}, nil
}

// convert requests a conversion, unless the same conversion is under way, and waits for its end.
func (v *volumes) convert(ctx context.Context, t target, request claims.Transfer) error {
	running := claims.TransferOf(t.volume)
	r := transferRef{volume: t.volume.Name, id: running.ID}
	underWay := running.Active() && running.Kind == request.Kind
	addsEviction := request.Evict && !running.Evict
	if !underWay || addsEviction {
		err := v.checkConversion(ctx, t, request)
		if err == nil {
			r, err = v.submit(ctx, t, request)
		}
		if err != nil {
			return err
		}
	}
	if err := v.await(ctx, r); err != nil {
		return transferError(ctx, "the conversion of claim "+t.claim.Name, err)
	}
	return nil
}

// checkConversion returns why a conversion cannot begin, and warns about claims that would keep the pods from failing over.
func (v *volumes) checkConversion(ctx context.Context, t target, request claims.Transfer) error {
	name := t.claim.Name
	pods, err := v.users(ctx, name)
	if err != nil {
		return err
	}
	if err := t.accepts(request.Kind); err != nil {
		return err
	}
	if request.Kind == claims.Unreplicate || claims.Replicated(t.volume) {
		return errors.Join(v.checkPrimaryWorks(ctx, t), movable(name, pods, request.Evict))
	}
	second, err := v.secondaryRequest(ctx, t, pods)
	if err != nil {
		return err
	}
	if err := errors.Join(v.checkPrimary(ctx, t.node), v.checkSecondary(ctx, second, request.Secondary)); err != nil {
		return fmt.Errorf("claim %s cannot be replicated: %w", name, err)
	}
	if err := movable(name, pods, request.Evict); err != nil {
		return err
	}
	siblings, err := v.siblings(ctx, name, pods)
	for _, other := range siblings {
		if !claims.Replicated(other.volume) {
			fmt.Fprintf(v.errOut, "Warning: the pods also use claim %s, and cannot fail over until that claim is replicated too\n",
				other.claim.Name)
		}
	}
	return err
}

// checkPrimaryWorks returns an error unless the primary has the replica to keep.
func (v *volumes) checkPrimaryWorks(ctx context.Context, t target) error {
	r, replicated := claims.ReplicationOf(t.volume)
	node, err := v.readyNode(ctx, t.node)
	works := node != nil && !r.Failed && r.Unverified == 0 // otherwise the secondary may have the only good data
	if err != nil || !replicated || works {
		return err
	}
	return fmt.Errorf("claim %s has no working primary, so both copies may be needed: `wherry status` says how to continue", t.claim.Name)
}
