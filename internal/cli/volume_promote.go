package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func (c *volumeCommands) volumePromote() *cobra.Command {
	r := &wherryv1.PromoteVolumeRequest{}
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
	cmd.Flags().BoolVar(&r.AcceptLoss, "accept-loss", false, "promote a copy that may lack the last writes, which are then lost")
	cmd.Flags().BoolVar(&r.Evict, "evict", false, "evict the pods that use the claim on a primary that works")
	timeout := cmd.Flags().Duration("timeout", 15*time.Minute, "how long the command waits for the node")
	cmd.RunE = c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
		r.Namespace = namespace
		r.Claim = args[0]
		r.Node = args[1]
		call := func(ctx context.Context, f *follower) error {
			r.RequestId = f.requestID
			r.FollowOnly = f.stored
			stream, err := service.PromoteVolume(ctx, r)
			return receiveAll(stream, err, func(m *wherryv1.PromoteVolumeResponse) error {
				f.show(m.GetProgress(), true)
				return nil
			})
		}
		continues := func(err error) error { return errContinues("the promotion of node "+args[1], err) }
		if err := c.follow(ctx, "promoting node "+args[1], *timeout, call, continues); err != nil {
			return err
		}
		_, err := fmt.Fprintf(c.Out, "node %s is the primary of claim %s/%s\n", args[1], namespace, args[0])
		return err
	})
	return cmd
}
