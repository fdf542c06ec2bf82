package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func (c *clusterCommands) upgrade() *cobra.Command {
	var finish bool
	var output outputFormat
	install := &installer{clusterCommands: c}
	cmd := &cobra.Command{
		Use:   "upgrade [--install | --finish]",
		Short: "Show the versions of all members and nodes, install a new version, or finish an upgrade",
		Args:  cobra.NoArgs,
		Long: "Show the versions of all members and nodes, and the cluster's level.\n\n" +
			"With --install, the command upgrades Wherry's package with apt or dnf on one machine after the other. It shows " +
			"its plan and asks, waits until each machine is healthy, and stops at the first that is not. It can be run again. " +
			"It uses your ssh, which must know each host's key and log in without a question, " +
			"as root or as a user who may use sudo without a password.\n\n" +
			"Nothing newer than the level is written, so until an upgrade is finished you can go back to " +
			"the former version, machine by machine. With --finish, the level rises to the newest one that " +
			"the members understand. Older versions can no longer be used after that. The command fails " +
			"while a member or node is too old, or a member does not respond.",
		Example: "  wherry cluster upgrade\n  wherry cluster upgrade --install\n  wherry cluster upgrade --finish",
		PreRunE: func(cmd *cobra.Command, _ []string) error {
			return errors.Join(output.validate(), install.validate(cmd))
		},
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			if finish {
				if _, err := client.FinishUpgrade(ctx, &wherryv1.FinishUpgradeRequest{}); err != nil {
					return err
				}
			}
			r, err := client.GetVersions(ctx, &wherryv1.GetVersionsRequest{})
			if err != nil {
				return err
			}
			if output.isJSON() {
				return c.printJSON(r)
			}
			return printVersions(c.Out, r)
		}),
	}
	cmd.Flags().BoolVar(&finish, "finish", false,
		"raise the cluster's level; older versions can then no longer be used")
	output.addFlag(cmd)
	install.addTo(cmd)
	return cmd
}

func printVersions(out io.Writer, r *wherryv1.GetVersionsResponse) error {
	newest := r.GetLevel()
	for _, m := range r.GetMembers() {
		newest = max(newest, m.GetLevel())
	}
	w := newTable(out)
	fmt.Fprintln(w, "PROGRAM\tNAME\tVERSION\tLEVEL")
	for _, v := range r.GetMembers() {
		printVersion(w, "controld", v, newest)
	}
	for _, v := range r.GetNodes() {
		printVersion(w, "noded", v, newest)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	next := ""
	switch {
	case newest > r.GetLevel() && r.GetPossibleLevel() == newest:
		next = fmt.Sprintf("; `wherry cluster upgrade --finish` raises it to %d", newest)
	case newest > r.GetLevel():
		next = fmt.Sprintf("; it can rise to %d when all of them understand it", newest)
	}
	_, err := fmt.Fprintf(out, "\nThe cluster has level %d%s.\n", r.GetLevel(), next)
	return err
}

// printVersion prints the row of one daemon. newest is the highest level that a member supports.
func printVersion(w io.Writer, program string, v *wherryv1.ProgramVersion, newest int32) {
	if v.GetLevel() == 0 {
		printRow(w, program, v.GetName(), "(does not respond)", "?")
		return
	}
	level := fmt.Sprint(v.GetLevel())
	if v.GetLevel() < newest {
		level += fmt.Sprintf(" (too old for %d)", newest)
	}
	printRow(w, program, v.GetName(), cmp.Or(v.GetVersion(), "(unknown)"), level)
}
