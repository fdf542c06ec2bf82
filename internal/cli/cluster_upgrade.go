package cli

import (
	"cmp"
	"context"
	"fmt"
	"text/tabwriter"

	"github.com/spf13/cobra"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
)

func (c *clusterCommands) upgrade() *cobra.Command {
	var finish bool
	var output string
	cmd := &cobra.Command{
		Use: "upgrade [--finish]", Short: "Show the versions of all controlds and nodes, and finish an upgrade", Args: cobra.NoArgs,
		Long: "Show the versions of all controlds and nodes, and the cluster's level.\n\n" +
			"Nothing newer than the level is written, so until an upgrade is finished you can go back to the former version, " +
			"machine by machine. " +
			"With --finish, the level rises to the newest one that the controlds understand. " +
			"Older versions can no longer be used after that. " +
			"The command fails while a controld or node is too old, or a controld does not respond.",
		Example: "  wherry cluster upgrade\n  wherry cluster upgrade --finish",
		RunE: run(func(ctx context.Context, _ []string) error {
			if output != "" && output != "json" {
				return fmt.Errorf("--output must be json or empty, not %q", output)
			}
			conn, err := c.connect(c.address)
			if err != nil {
				return err
			}
			defer conn.Close()
			r, err := wherryv1.NewClusterClient(conn).Upgrade(ctx, &wherryv1.UpgradeRequest{Finish: finish})
			if err != nil {
				return err
			}
			if output == "json" {
				return c.printJSON(r)
			}
			return c.printVersions(r)
		}),
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "raise the cluster's level; older versions can then no longer be used")
	cmd.Flags().StringVarP(&output, "output", "o", "", "output format: json; default: a table")
	return cmd
}

func (c *clusterCommands) printVersions(r *wherryv1.UpgradeResponse) error {
	newest := r.GetLevel()
	for _, m := range r.GetMembers() {
		newest = max(newest, m.GetLevel())
	}
	w := tabwriter.NewWriter(c.Out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "PROGRAM\tNAME\tVERSION\tLEVEL")
	for _, p := range []struct {
		program string
		list    []*wherryv1.ProgramVersion
	}{{"controld", r.GetMembers()}, {"noded", r.GetNodes()}} {
		for _, one := range p.list {
			version, level := cmp.Or(one.GetVersion(), "(unknown)"), fmt.Sprint(one.GetLevel())
			switch {
			case one.GetLevel() == 0:
				version, level = "(does not respond)", "?"
			case one.GetLevel() < newest:
				level += " (too old for " + fmt.Sprint(newest) + ")"
			}
			printRow(w, p.program, one.GetName(), version, level)
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	next := ""
	switch {
	case newest > r.GetLevel() && r.GetPossible() == newest:
		next = fmt.Sprintf("; `wherry cluster upgrade --finish` raises it to %d", newest)
	case newest > r.GetLevel():
		next = fmt.Sprintf("; it can rise to %d when all of them understand it", newest)
	}
	_, err := fmt.Fprintf(c.Out, "\nThe cluster has level %d%s.\n", r.GetLevel(), next)
	return err
}
