package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

func (c *clusterCommands) nodes() *cobra.Command {
	root := &cobra.Command{
		Use:   "nodes",
		Short: "Remove nodes from the cluster",
		Long: "Remove nodes from the cluster. `wherry get nodes` lists them, " +
			"and new ones join with a token from `wherry cluster token create --role node`.",
		Example: "  wherry cluster nodes remove n3",
	}
	root.AddCommand(c.nodesRemove())
	return root
}

func (c *clusterCommands) nodesRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a node from the cluster permanently",
		Args:  cobra.ExactArgs(1),
		Long: "Remove a node from the cluster permanently: its certificate is no longer accepted, its " +
			"connection is closed, and its Node object and its pods are deleted. Drain it first if it " +
			"still works. The command names the claims whose data stay behind on it.\n\n" +
			"A machine that knows a valid join token can join again. If you distrust the machine, first delete the tokens " +
			"that `wherry cluster token list` shows.\n\n" +
			"`wherry delete node` deletes only the Node object: the machine is still trusted, and " +
			"registers again as soon as it can.",
		Example: "  # Decommission n3\n" +
			"  wherry drain n3 --ignore-daemonsets\n" +
			"  wherry cluster nodes remove n3\n\n" +
			"  # n4 was stolen\n  wherry cluster nodes remove n4",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, args []string) error {
			r, err := client.RemoveNode(ctx, &wherryv1.RemoveNodeRequest{Name: args[0]})
			if err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "node %s removed; before it joins again, stop noded there "+
				"and run `noded leave`, which keeps the data of its claims\n", args[0])
			printStranded(c.Out, r.GetStrandedClaims())
			return nil
		}),
	}
}

// printStranded names the claims whose data are on a removed node, each with the command that restores it.
func printStranded(w io.Writer, claims []*wherryv1.Subject) {
	if len(claims) == 0 {
		return
	}
	fmt.Fprintf(w, "It has the data of %s. The pods wait until it joins again, or until you restore the data:\n",
		report.Count(len(claims), "claim"))
	for _, claim := range claims {
		fmt.Fprintf(w, "  wherry -n %s restore pvc/%s --to last-backup\n", claim.GetNamespace(), claim.GetName())
	}
}

func (c *clusterCommands) rotateTokenKey() *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use:   "rotate-token-key [--finish]",
		Short: "Replace the key that signs service account tokens",
		Args:  cobra.NoArgs,
		Long: "Create a new key that signs service account tokens from now on. Tokens signed with an " +
			"older key remain valid until they expire, so nothing needs a restart. A later rotation " +
			"deletes the older key when all its tokens must have expired, a year after it was replaced.\n\n" +
			"With --finish, no new key is created, and the older ones are deleted immediately: use it when " +
			"someone may have them, for example after removing a member whose disk was not wiped. Wait " +
			"two minutes after the first step: within one, pods receive tokens signed with the new key, " +
			"and within another, programs read them. Tokens from `wherry create token` must be created " +
			"again.",
		Example: "  wherry cluster rotate-token-key\n  wherry cluster rotate-token-key --finish",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			r, err := client.RotateTokenKey(ctx, &wherryv1.RotateTokenKeyRequest{Finish: finish})
			if err != nil {
				return err
			}
			if finish {
				fmt.Fprintf(c.Out, "only tokens signed with key %s are accepted\n", r.GetKey())
				return nil
			}
			fmt.Fprintf(c.Out, "new tokens are signed with key %s; tokens signed with %d keys are accepted\n",
				r.GetKey(), r.GetAccepted())
			return nil
		}),
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "delete the older keys immediately")
	return cmd
}
