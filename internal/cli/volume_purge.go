package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func (c *volumeCommands) volumePurge() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "purge [CLAIM|VOLUME[@NODE]…]",
		Short: "Remove the data of deleted claims for good",
		Long: "Remove the data of deleted claims now, instead of seven days after their deletion: " +
			"those of the given claims, or the whole trash of the namespace. The data cannot be " +
			"brought back afterwards.\n\n" +
			"A claim's name selects only the data that are listed as deleted. For data from before a restore or a move, name the volume.\n\n" +
			"Retained data are never included. The name of their volume, which `wherry volume list` " +
			"shows, moves them to the trash. VOLUME@NODE names only the data on that node.",
		RunE: c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, args []string) error {
			if all && len(args) > 0 {
				return errors.New("claims cannot be given by name with --all-namespaces")
			}
			if all {
				namespace = ""
			}
			stream, err := service.PurgeVolumes(ctx, &wherryv1.PurgeVolumesRequest{Namespace: namespace, AllNamespaces: all, Names: args})
			return receiveAll(stream, err, func(r *wherryv1.PurgeVolumesResponse) error {
				if d := r.GetRemoved(); d != nil {
					fmt.Fprintf(c.Out, "claim %s/%s, volume %s: %s removed from node %s\n", d.GetNamespace(), d.GetClaim(),
						d.GetVolume(), d.GetCapacity(), d.GetNode())
				}
				if d := r.GetDiscarded(); d != nil {
					fmt.Fprintf(c.Out, "volume %s moved to the trash of node %s\n", d.GetVolume(), d.GetNode())
				}
				if n := r.GetUnlisted(); n != nil {
					printUnlisted(c.ErrOut, n)
				}
				return nil
			})
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "remove the data of deleted claims of all namespaces")
	return cmd
}
