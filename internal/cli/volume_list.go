package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

func (c *volumeCommands) volumeList() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:               "list",
		Aliases:           []string{"ls"},
		Short:             "List claims, where their data are, deleted ones that can be restored, and snapshots",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: c.connected(func(ctx context.Context, service wherryv1.VolumesClient, namespace string, _ []string) error {
			if all {
				namespace = ""
			}
			rows, taken, err := c.list(ctx, service, namespace)
			if err != nil {
				return err
			}
			if len(rows) == 0 {
				fmt.Fprintln(c.ErrOut, "No claims found")
			} else if err := printVolumes(c.Out, rows, c.lastBackups(ctx)); err != nil {
				return err
			}
			return printSnapshots(c.Out, taken)
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list the claims of all namespaces")
	return cmd
}

// volumeRow is a line of `wherry volume list`.
type volumeRow struct{ namespace, claim, node, size, status string }

// printVolumes prints the table. backups is the result of lastBackups.
func printVolumes(out io.Writer, rows []volumeRow, backups map[string]string) error {
	w := newTable(out)
	fmt.Fprintln(w, "NAMESPACE\tCLAIM\tNODE\tSIZE\tBACKUP\tDRILL\tSTATUS")
	for _, r := range rows {
		key := r.namespace + "/" + r.claim
		times := cmp.Or(backups[key], "-\t-")
		delete(backups, key) // a later row with the name is a deleted claim
		fmt.Fprintln(w, strings.Join([]string{r.namespace, r.claim, r.node, r.size, times, r.status}, "\t"))
	}
	return w.Flush()
}

// lastBackups returns the columns BACKUP and DRILL by NAMESPACE/CLAIM. The list is useful without them, so
// an error is only printed.
func (c *volumeCommands) lastBackups(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, transfers.NodeTimeout)
	defer cancel()
	var list *wherryv1.ListBackupsResponse
	conn, err := c.connect("")
	if err == nil {
		defer conn.Close()
		list, err = wherryv1.NewBackupsClient(conn).ListBackups(ctx, &wherryv1.ListBackupsRequest{})
	}
	if err != nil {
		fmt.Fprintln(c.ErrOut, "the times of backups are missing here:", err)
	}
	columns := map[string]string{}
	for _, s := range list.GetSeries() {
		if s.GetCurrent() {
			key := s.GetNamespace() + "/" + s.GetClaim()
			columns[key] = report.Ago(s.GetLastBackupTime()) + "\t" + report.Ago(s.GetLastDrillTime())
		}
	}
	return columns
}

// list returns the rows of the claims, followed by those of the data without a claim, and the snapshots.
func (c *volumeCommands) list(
	ctx context.Context, service wherryv1.VolumesClient, namespace string,
) (rows []volumeRow, taken []*wherryv1.ClaimSnapshot, err error) {
	present, err := service.ListVolumes(ctx, &wherryv1.ListVolumesRequest{Namespace: namespace})
	err = receiveAll(present, err, func(r *wherryv1.ListVolumesResponse) error {
		switch v := r.GetVolume(); {
		case v != nil:
			nodes := cmp.Or(strings.Join(v.GetNodes(), ","), "-")
			rows = append(rows, volumeRow{v.GetNamespace(), v.GetClaim(), nodes, v.GetCapacity(), oneLine(v.GetSummary())})
		case r.GetSnapshot() != nil:
			taken = append(taken, r.GetSnapshot())
		case r.GetWarning() != "":
			fmt.Fprintln(c.ErrOut, printable(r.GetWarning()))
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	pointsOf := c.restorePoints(ctx)
	gone, err := service.ListDeletedVolumes(ctx, &wherryv1.ListDeletedVolumesRequest{Namespace: namespace})
	err = receiveAll(gone, err, func(r *wherryv1.ListDeletedVolumesResponse) error {
		if d := r.GetVolume(); d != nil {
			rows = append(rows, deletedRow(d, pointsOf))
		}
		if n := r.GetUnlisted(); n != nil {
			printUnlisted(c.ErrOut, n)
		}
		return nil
	})
	return rows, taken, err
}

// restorePoints returns a function that asks once for the points of each namespace. The list is useful without them.
func (c *volumeCommands) restorePoints(ctx context.Context) func(namespace string) []*wherryv1.RestorePoint {
	known := map[string][]*wherryv1.RestorePoint{}
	return func(namespace string) []*wherryv1.RestorePoint {
		if list, asked := known[namespace]; asked {
			return list
		}
		ctx, cancel := context.WithTimeout(ctx, transfers.NodeTimeout)
		defer cancel()
		var list *wherryv1.ListRestorePointsResponse
		if conn, err := c.connect(""); err == nil {
			defer conn.Close()
			request := &wherryv1.ListRestorePointsRequest{Namespace: namespace}
			list, _ = wherryv1.NewHistoryClient(conn).ListRestorePoints(ctx, request, grpc.MaxCallRecvMsgSize(maxHistory))
		}
		known[namespace] = list.GetPoints()
		return list.GetPoints()
	}
}

// deletedRow says whose data these were, why they have no claim, and how long they stay.
func deletedRow(d *wherryv1.DeletedVolume, pointsOf func(namespace string) []*wherryv1.RestorePoint) volumeRow {
	claim, suffix := points.CutSuffix(d.GetClaim())
	if suffix != "" && isOwnName(d, pointsOf(d.GetNamespace())) {
		claim = d.GetClaim()
		suffix = ""
	}
	status := string(points.TrashReason(suffix))
	if suffix == claims.ReplicaSuffix {
		status += " (a secondary's copy)"
	}
	switch {
	case d.GetExpireTime() != nil:
		status += ", kept until " + localTime(d.GetExpireTime())
	case suffix != "":
		status += ", retained"
	default:
		status = "retained"
	}
	return volumeRow{cmp.Or(d.GetNamespace(), "-"), cmp.Or(claim, "-"), d.GetNode(), d.GetCapacity(), status + ", volume " + d.GetVolume()}
}

// isOwnName reports whether the restore points know the data under their whole name, which only ends like a suffix.
func isOwnName(d *wherryv1.DeletedVolume, list []*wherryv1.RestorePoint) bool {
	isSame := func(c *wherryv1.DataCopy) bool {
		return c.GetNode() == d.GetNode() && c.GetSource() == d.GetVolume() && c.GetClaim() == d.GetClaim()
	}
	return slices.ContainsFunc(list, func(p *wherryv1.RestorePoint) bool { return slices.ContainsFunc(p.GetCopies(), isSame) })
}

// printSnapshots prints the second table of `wherry volume list`, unless it is empty.
func printSnapshots(out io.Writer, list []*wherryv1.ClaimSnapshot) error {
	if len(list) == 0 {
		return nil
	}
	w := newTable(out)
	fmt.Fprintln(w, "\nNAMESPACE\tSNAPSHOT\tCLAIM\tNODE\tSIZE\tTAKEN\tSTATUS")
	for _, s := range list {
		var taken string
		if s.GetCreateTime() != nil {
			taken = localTime(s.GetCreateTime())
		}
		row := []string{s.GetNamespace(), s.GetName(), s.GetClaim(), s.GetNode(), s.GetCapacity(), taken, s.GetSummary()}
		for i, cell := range row {
			row[i] = cmp.Or(cell, "-")
		}
		printRow(w, row...)
	}
	return w.Flush()
}
