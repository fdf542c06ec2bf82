package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/report"
)

func (b *backups) list() *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [CLAIM…]", Aliases: []string{"ls"}, Short: "List the backups", ValidArgsFunction: b.complete(claimsResource),
		Long: "List the last backup and drill of the cluster's state and of each claim, and what has failed. " +
			"With the name of a claim, or with `cluster` for the state, list its generations.",
		RunE: b.connected(func(ctx context.Context, args []string) error {
			list, err := b.selected(ctx, args)
			if err != nil {
				return err
			}
			w := tabwriter.NewWriter(b.Out, 0, 8, 3, ' ', 0)
			if len(args) == 0 {
				printSeries(w, list.GetSeries())
			} else {
				printGenerations(w, list.GetSeries())
			}
			err = w.Flush()
			fmt.Fprintln(b.ErrOut, "\nRepository:", list.GetAddress())
			for _, s := range list.GetSeries() {
				b.warn(s.GetProblems()...)
			}
			return err
		}),
	}
	cmd.Flags().BoolP("all-namespaces", "A", true, "list all namespaces, unless -n names one")
	return cmd
}

func printSeries(w io.Writer, list []*wherryv1.BackupSeries) {
	fmt.Fprintln(w, "NAMESPACE\tCLAIM\tGENERATIONS\tBACKUP\tDRILL\tSTATUS")
	for _, s := range list {
		status := "next at " + localTime(s.GetNextBackup())
		switch next, err := time.Parse(time.RFC3339, s.GetNextBackup()); {
		case !s.GetCurrent():
			status = "ended; stays until `wherry backup forget`"
		case err == nil && time.Until(next) <= 0:
			status = "running, or waiting for its turn"
		case len(s.GetProblems()) > 0:
			status = "needs attention"
		case s.GetNextBackup() == "":
			status = "no schedule"
		}
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n", cmp.Or(s.GetNamespace(), "-"), cmp.Or(s.GetClaim(), "<cluster>"),
			len(s.GetGenerations()), report.Ago(s.GetLastBackup()), report.Ago(s.GetLastDrill()), status)
	}
}

func printGenerations(w io.Writer, list []*wherryv1.BackupSeries) {
	var rows []string
	for _, s := range list {
		for _, g := range s.GetGenerations() {
			rows = append(rows, fmt.Sprintf("%s\t%s\t%s\t%v\t%s\n", localTime(g.GetTime()), g.GetId(), size(g.GetBytes()),
				g.GetConsistent(), s.GetName()))
		}
	}
	slices.Sort(rows)
	fmt.Fprint(w, "TIME\tID\tSIZE\tCONSISTENT\tSERIES\n", strings.Join(rows, ""))
}

func localTime(text string) string {
	t, _ := time.Parse(time.RFC3339, text) // from controld
	return t.Local().Format(time.DateTime)
}
