package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func (c *volumeCommands) volumeMove() *cobra.Command {
	var evict bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "move CLAIM NODE",
		Short: "Move the data of a claim to another node",
		Args:  cobra.ExactArgs(2),
		Long: "Move the data of a claim to another node. From then on, pods that use the claim are " +
			"placed there. They wait until the data have arrived. The other claims of the same pods move too, so the node must have " +
			"room for all, and must suit the pods.\n\n" +
			"No pod may use the claim during the move: stop its pods, or let --evict replace them. The " +
			"former node keeps its copy until the new one is complete, so a failure of a node or of the " +
			"control plane only delays the move. The move continues when the command is interrupted; " +
			"moving the claim back to its former node cancels it.\n\n" +
			"For a replicated claim, the node becomes the primary. A third node first takes the place of the secondary, " +
			"and the pods run until its copy is in sync.",
		Example: "  wherry volume move data n2\n\n  # The StatefulSet db starts the pod again on n2\n" +
			"  wherry volume move data-db-0 n2 --evict",
		ValidArgsFunction: c.complete(claimsResource, nodesResource),
		RunE: c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
			request := &wherryv1.MoveVolumeRequest{Namespace: namespace, Claim: args[0], Node: args[1], Evict: evict}
			return c.move(ctx, service, request, timeout)
		}),
	}
	cmd.Flags().BoolVar(&evict, "evict", false,
		"evict the pods that use the claim, so that their controllers start them again on the new node")
	cmd.Flags().DurationVar(&timeout, "timeout", 24*time.Hour,
		"how long the command waits for the end of the move")
	return cmd
}

func (c *volumeCommands) move(
	ctx context.Context, service wherryv1.VolumesClient, r *wherryv1.MoveVolumeRequest, timeout time.Duration,
) error {
	var moving []*wherryv1.MovingClaim
	call := func(ctx context.Context, f *follower) error {
		r.RequestId = f.requestID
		r.FollowOnly = f.stored
		stream, err := service.MoveVolume(ctx, r)
		return receiveAll(stream, err, func(m *wherryv1.MoveVolumeResponse) error {
			if !f.stored {
				moving = m.GetClaims()
			}
			f.show(m.GetProgress(), true)
			return nil
		})
	}
	continues := func(err error) error {
		if len(moving) == 0 {
			return err
		}
		back := fmt.Sprintf("wherry volume move %s %s", moving[0].GetClaim(), moving[0].GetNode())
		if r.GetEvict() { // the pods' successors are waiting on the new node
			back += " --evict"
		}
		return fmt.Errorf("the move of claim %s continues without this command: `wherry volume list` shows it, and `%s` cancels it: %w",
			moving[0].GetClaim(), back, err)
	}
	if err := c.follow(ctx, "moving claim "+r.GetClaim(), timeout, call, continues); err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "claim %s/%s is on node %s\n", r.GetNamespace(), r.GetClaim(), r.GetNode())
	for _, other := range moving {
		if other.GetClaim() != r.GetClaim() {
			fmt.Fprintf(c.Out, "claim %s/%s is on node %s, because the same pods use it\n", r.GetNamespace(), other.GetClaim(), r.GetNode())
		}
	}
	return nil
}
