package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"strings"
	"text/tabwriter"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// itemList is the answer to a list request.
type itemList[T any] struct {
	Items []*T `json:"items"`
}

// snapshotRows returns the cells of the snapshots of all drivers. A list of all namespaces also has the contents of the
// built-in driver that belong to no snapshot.
func (v *volumes) snapshotRows(ctx context.Context) ([][]string, error) {
	list, err := fetchJSON[itemList[snapshots.Snapshot]](ctx, snapshotAPI(v.raw().Get(), snapshots.Resource, v.namespace))
	if apierrors.IsNotFound(err) { // the definitions are not installed
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	contents, err := fetchJSON[itemList[snapshots.Content]](ctx, snapshotAPI(v.raw().Get(), snapshots.ContentResource, ""))
	if err != nil {
		return nil, err
	}
	unbound := map[string]*snapshots.Content{}
	for _, content := range contents.Items {
		unbound[content.Name] = content
	}
	var rows [][]string
	for _, snap := range list.Items {
		var at snapshots.Place
		if content := unbound[snapshots.ContentName(snap)]; content != nil && snapshots.Bound(content, snap) {
			at, _ = snapshots.PlaceOf(content)
			delete(unbound, content.Name)
		}
		rows = append(rows, snapshotRow(snap, at.Node))
	}
	for _, content := range contents.Items {
		if data, err := snapshots.ContentData(content); err == nil && v.namespace == "" && unbound[content.Name] != nil {
			rows = append(rows, []string{"", "", content.Annotations[snapshots.Orphan], data.Node, data.Quantity().String(),
				data.Time.Local().Format(time.DateTime), "retained, volumesnapshotcontent " + content.Name})
		}
	}
	return rows, nil
}

func snapshotRow(snap *snapshots.Snapshot, node string) []string {
	var size, taken, status string
	if snap.Status != nil && snap.Status.RestoreSize != nil {
		size = snap.Status.RestoreSize.String()
	}
	if at := snapshots.Time(snap); !at.IsZero() {
		taken = at.Local().Format(time.DateTime)
	}
	switch {
	case snap.DeletionTimestamp != nil:
		status = "being deleted"
	case snapshots.Ready(snap):
		status = "ready"
	case snapshots.Problem(snap) == "":
		status = "being taken"
	case taken == "":
		status = "failed: " + snapshots.Problem(snap)
	default:
		status = "lost: " + snapshots.Problem(snap)
	}
	return []string{snap.Namespace, snap.Name, snapshots.ClaimOf(snap), node, size, taken, status}
}

// printSnapshots prints the second table of `wherry volume list`, unless it is empty.
func printSnapshots(out io.Writer, rows [][]string) error {
	if len(rows) == 0 {
		return nil
	}
	w := tabwriter.NewWriter(out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "\nNAMESPACE\tSNAPSHOT\tCLAIM\tNODE\tSIZE\tTAKEN\tSTATUS")
	for _, row := range rows {
		for i, cell := range row {
			row[i] = cmp.Or(cell, "-")
		}
		printRow(w, row...)
	}
	return w.Flush()
}

// withSnapshotHint is like withInstallHint for the kinds of snapshots.
func withSnapshotHint(text string) string {
	const (
		inFile     = `no matches for kind "VolumeSnapshot\w*" in version "snapshot\.storage\.k8s\.io/`
		inArgument = `(?i)doesn't have a resource type "(volumesnapshot(s|class|classes|contents?)?|vs|vsc|vscs|vsclass|vsclasses)"`
	)
	if !regexp.MustCompile(inFile + "|" + inArgument).MatchString(text) {
		return text
	}
	return strings.TrimSuffix(text, "\n") + "\nFirst " + snapshots.InstallAdvice
}
