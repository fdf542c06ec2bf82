package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/report"
)

func (b *backups) list() *cobra.Command {
	cmd := &cobra.Command{
		Use:       "list [cluster]",
		Aliases:   []string{"ls"},
		Short:     "List the backups",
		ValidArgs: []string{stateSeries},
		Long: "List the last backup and drill of the cluster's state and of each claim and directory, " +
			"what has failed, and the writable host paths that are not backed up. " +
			"With `cluster`, list the backups of the state. `wherry history` lists those of claims and directories.",
		RunE: b.connected(b.printList),
	}
	cmd.Flags().BoolP("all-namespaces", "A", true, "list all namespaces, unless -n names one")
	return cmd
}

// printList prints the series, or the generations of the state.
func (b *backups) printList(ctx context.Context, names []string) error {
	if i := slices.IndexFunc(names, func(name string) bool { return name != stateSeries }); i >= 0 {
		subject := names[i]
		if _, isDirectory, _ := parseDirectory(subject); !isDirectory {
			subject = "pvc/" + subject
		}
		return fmt.Errorf("these backups are among the restore points: run `wherry -n %s history %s`",
			b.namespace, translate.ShellLine(subject))
	}
	list, err := b.selected(ctx, names)
	if err != nil {
		return err
	}
	w := newTable(b.Out)
	if len(names) == 0 {
		printSeries(w, list.GetSeries())
	} else {
		printStates(w, list.GetSeries())
	}
	if err := w.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(b.ErrOut, "\nRepository:", list.GetAddress())
	fmt.Fprintln(b.ErrOut, "No backup has the files that a container keeps outside its volumes.")
	for _, s := range list.GetSeries() {
		b.warnAll(s.GetProblems())
	}
	b.warnOfOmitted(list.GetOmittedPaths())
	return nil
}

// addDirectory says how a directory gets into the backups.
const addDirectory = "run `wherry compose up -d --backup PATH`, or name its volume in the pod's annotation " + podspec.BackupDirectories

// warnOfOmitted names the paths to which pods write, and which no backup has.
func (c *console) warnOfOmitted(list []*wherryv1.OmittedPath) {
	for _, o := range list {
		fmt.Fprintf(c.ErrOut, "Warning: %s, to which namespace %s writes, is not backed up\n", oneLine(o.GetPath()), o.GetNamespace())
	}
	if len(list) > 0 {
		fmt.Fprintf(c.ErrOut, "To back up a directory, %s.\n", addDirectory)
	}
}

func printSeries(w io.Writer, list []*wherryv1.BackupSeries) {
	fmt.Fprintln(w, "NAMESPACE\tDATA\tGENERATIONS\tBACKUP\tDRILL\tSTATUS")
	for _, s := range list {
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n",
			cmp.Or(s.GetNamespace(), "-"), cmp.Or(s.GetClaim(), oneLine(s.GetDirectory()), "<cluster>"), len(s.GetGenerations()),
			report.Ago(s.GetLastBackupTime()), report.Ago(s.GetLastDrillTime()), seriesStatus(s, time.Now()))
	}
}

func seriesStatus(s *wherryv1.BackupSeries, now time.Time) string {
	next := prototime.Time(s.GetNextBackupTime())
	scheduled := !next.IsZero()
	switch {
	case !s.GetCurrent():
		return "ended; stays until `wherry backup forget`"
	case scheduled && !next.After(now):
		return "running, or waiting for its turn"
	case len(s.GetProblems()) > 0:
		return "needs attention"
	case !scheduled:
		return "no schedule"
	default:
		return "next at " + localTime(s.GetNextBackupTime())
	}
}

// printStates prints the backups of the state, the oldest first.
func printStates(w io.Writer, list []*wherryv1.BackupSeries) {
	printRow(w, "TIME", "ID", "SIZE")
	for _, s := range list {
		if s.GetClaim() != "" { // a claim may be named like the state
			continue
		}
		for _, g := range s.GetGenerations() {
			printRow(w, localTime(g.GetCreateTime()), g.GetId(), size(g.GetSizeBytes()))
		}
	}
}

func localTime(t *timestamppb.Timestamp) string { return t.AsTime().Local().Format(time.DateTime) }
