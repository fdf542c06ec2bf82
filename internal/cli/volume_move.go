package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func (c *volumeCommands) volumeMove() *cobra.Command {
	var evict bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "move CLAIM NODE",
		Short: "Move the data of a claim to another node",
		Args:  cobra.ExactArgs(2),
		Long: "Move the data of a claim to another node. From then on, pods that use the claim are " +
			"placed there. They wait until the data have arrived.\n\n" +
			"No pod may use the claim during the move: stop its pods, or let --evict replace them. The " +
			"former node keeps its copy until the new one is complete, so a failure of a node or of the " +
			"control plane only delays the move. The move continues when the command is interrupted; " +
			"moving the claim back to its former node cancels it.\n\n" +
			"For a replicated claim, the node becomes the primary. A third node first takes the place of the secondary, " +
			"and the pods run until its copy is in sync. The other replicated claims of the same pods move too.",
		Example: "  wherry volume move data n2\n\n  # The StatefulSet db starts the pod again on n2\n" +
			"  wherry volume move data-db-0 n2 --evict",
		ValidArgsFunction: c.complete(claimsResource, nodesResource),
		RunE: run(func(ctx context.Context, args []string) error {
			return c.long("moving claim "+args[0], timeout, func(v *volumes) error {
				if err := v.move(ctx, args[0], args[1], evict, timeout); err != nil {
					return err
				}
				_, err := fmt.Fprintf(c.Out, "claim %s/%s is on node %s\n", v.namespace, args[0], args[1])
				return err
			})
		}),
	}
	cmd.Flags().BoolVar(&evict, "evict", false,
		"evict the pods that use the claim, so that their controllers start them again on the new node")
	cmd.Flags().DurationVar(&timeout, "timeout", 24*time.Hour,
		"how long the command waits for the end of the move")
	return cmd
}

// move moves a claim in the current namespace to a node, and waits up to timeout for the data to arrive.
func (v *volumes) move(ctx context.Context, name, to string, evict bool, timeout time.Duration) error {
	t, err := v.moveTarget(ctx, name, to, evict)
	if err != nil {
		return err
	}
	if claims.Replicated(t.volume) {
		return v.handOver(ctx, t, evict, timeout)
	}
	r, err := v.requestMove(ctx, t, evict)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := v.await(ctx, r); err != nil {
		return moveError(ctx, t, evict, err)
	}
	return nil
}

// moveError explains why the wait for a move has ended.
func moveError(ctx context.Context, t target, evict bool, err error) error {
	name := t.claim.Name
	if ctx.Err() == nil {
		return fmt.Errorf("move claim %s to node %s: %w", name, t.node, err)
	}
	back := fmt.Sprintf("wherry volume move %s %s", name, claims.Home(t.volume))
	if evict { // the pods' successors are waiting on the new node
		back += " --evict"
	}
	return fmt.Errorf("the move of claim %s continues without this command: "+
		"`wherry volume list` shows it, and `%s` cancels it: %w", name, back, err)
}

// moves reports whether the same move of a target's volume is under way.
func moves(t target, evict bool) bool {
	running := claims.TransferOf(t.volume)
	if running.Kind == claims.Handover {
		return running.Active() && running.To == t.node && running.Evict == evict
	}
	return claims.MovingFrom(t.volume) != "" && claims.LocalNode(t.volume) == t.node && running.Evict == evict
}

// requestMove requests a move, unless the same move is under way: a new request would start the copy again.
func (v *volumes) requestMove(ctx context.Context, t target, evict bool) (transferRef, error) {
	if running := claims.TransferOf(t.volume); moves(t, evict) && running.Problem == "" {
		return transferRef{volume: t.volume.Name, id: running.ID}, nil
	}
	return v.submit(ctx, t, claims.Transfer{Kind: claims.Move, Evict: evict})
}

// moveTarget checks a move, and changes nothing.
func (v *volumes) moveTarget(ctx context.Context, name, to string, evict bool) (target, error) {
	claim, pv, err := v.local(ctx, name)
	if err != nil {
		return target{}, err
	}
	if claims.ForPod(claim) {
		return target{}, fmt.Errorf(
			"claim %s belongs to an ephemeral volume, which ends with its pod: delete the pod instead", name)
	}
	if claims.LocalNode(pv) == to && claims.MovingFrom(pv) == "" && !claims.Steered(pv) {
		return target{}, fmt.Errorf("claim %s is on node %s already", name, to)
	}
	t := target{claim: claim, volume: pv, node: to}
	if claims.Replicated(pv) { // planHandover has the other checks
		return t, nil
	}
	pods, err := v.users(ctx, name)
	if err != nil {
		return target{}, err
	}
	if err := movable(name, pods, evict); err != nil {
		return target{}, err
	}
	if err := t.accepts(claims.Move); err != nil {
		return target{}, err
	}
	if to == claims.Home(pv) || to == claims.LocalNode(pv) { // the space there is counted already
		return t, nil
	}
	if _, err := v.place(ctx, to, "", demandOf(pv)); err != nil {
		return target{}, err
	}
	return t, v.warnOfMissingSource(ctx, t)
}

func (v *volumes) warnOfMissingSource(ctx context.Context, t target) error {
	if !metav1.HasAnnotation(t.volume.ObjectMeta, claims.HasData) {
		return nil
	}
	home := claims.Home(t.volume)
	lost, err := v.lost(ctx, home)
	if err != nil {
		return err
	}
	if !lost {
		err = v.look(ctx, home, t.volume.Name)
	}
	if apierrors.IsServiceUnavailable(err) {
		fmt.Fprintf(v.errOut, "the move waits for node %s, which has the data: %v\n", home, err)
	}
	if lost || apierrors.IsNotFound(err) {
		fmt.Fprintf(v.errOut,
			"node %s does not have the data of claim %s: the move uses the copy on node %s, which may be "+
				"older\n",
			home, t.claim.Name, t.node)
	}
	return nil
}

// movable returns an error if pods use a claim, unless they can be evicted.
func movable(claim string, pods []corev1.Pod, evict bool) error {
	var names []string
	for i := range pods {
		names = append(names, pods[i].Name)
		if evict && metav1.GetControllerOf(&pods[i]) == nil {
			return fmt.Errorf("pod %s uses claim %s, and has no controller that would start it again: "+
				"delete it yourself",
				pods[i].Name, claim)
		}
	}
	if len(names) > 0 && !evict {
		return fmt.Errorf("claim %s is in use by %s: stop the pods first, or use --evict if their "+
			"controllers may start them again",
			claim, strings.Join(names, ", "))
	}
	return nil
}
