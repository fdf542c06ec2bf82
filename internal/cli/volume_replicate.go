package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func (c *volumeCommands) volumeReplicate() *cobra.Command {
	r := &wherryv1.ReplicateVolumeRequest{}
	cmd := &cobra.Command{
		Use:   "replicate CLAIM",
		Short: "Keep a second copy of a claim on another node, or stop doing so",
		Args:  cobra.ExactArgs(1),
		Long: "Convert a local claim to a replicated claim, which survives the loss of its node. The data stay in place, and a " +
			"second node gets a copy. No pod may use the claim at first: stop its pods, or let --evict restart them. The pods " +
			"run again while the data are copied. The claim keeps the name of its class.\n\n" +
			"With --off, convert a replicated claim to a local claim. The primary keeps its copy, and the other copy goes to " +
			"the trash.\n\n" +
			"The conversion continues when the command is interrupted, and the same command waits for it again.",
		Example:           "  wherry volume replicate data-db-0 --evict\n  wherry volume replicate data-db-0 --off --evict",
		ValidArgsFunction: c.complete(claimsResource),
	}
	cmd.Flags().StringVar(&r.Node, "node", "", "node for the second copy; default: the cluster chooses")
	cmd.Flags().BoolVar(&r.Off, "off", false, "keep only the primary's copy")
	cmd.Flags().BoolVar(&r.Evict, "evict", false, "evict the pods that use the claim, so that their controllers start them again")
	timeout := cmd.Flags().Duration("timeout", 24*time.Hour, "how long the command waits for the end of the conversion")
	cmd.RunE = c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
		if r.GetOff() && r.GetNode() != "" {
			return errors.New("--node is not for --off, which keeps the primary's copy: run `wherry volume move` first")
		}
		r.Namespace = namespace
		r.Claim = args[0]
		result := "not replicated"
		call := func(ctx context.Context, f *follower) error {
			r.RequestId = f.requestID
			r.FollowOnly = f.stored
			stream, err := service.ReplicateVolume(ctx, r)
			return receiveAll(stream, err, func(m *wherryv1.ReplicateVolumeResponse) error {
				if len(m.GetNodes()) > 0 {
					result = "replicated on the nodes " + strings.Join(m.GetNodes(), " and ")
				}
				f.show(m.GetProgress(), true)
				return nil
			})
		}
		continues := func(err error) error { return errContinues("the conversion of claim "+args[0], err) }
		if err := c.follow(ctx, "converting claim "+args[0], *timeout, call, continues); err != nil {
			return err
		}
		_, err := fmt.Fprintf(c.Out, "claim %s/%s is %s\n", namespace, args[0], result)
		return err
	})
	return cmd
}
