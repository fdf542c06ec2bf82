package restore

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupscheduler"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// selection selects the backup with an ID, or the last backup up to a time. Its zero value selects the newest.
type selection struct {
	id   string
	upTo time.Time
}

func parseSelection(text string, now time.Time) (selection, error) {
	if restic.IsSnapshotID(text) {
		return selection{id: text}, nil
	}
	upTo, err := statefile.ParseTime(text, now)
	return selection{upTo: upTo}, err
}

// choose returns the selected backup of a list that has the oldest first, and the time up to which the backups
// of volumes count.
func (s selection) choose(all []backupscheduler.StateBackup) (_ backupscheduler.StateBackup, upTo time.Time, found bool) {
	for _, b := range slices.Backward(all) {
		inTime := s.upTo.IsZero() || !b.Time.After(s.upTo)
		switch {
		case s.id == b.ID:
			return b, b.Time, true
		case s.id == "" && inTime:
			return b, s.upTo, true
		}
	}
	return backupscheduler.StateBackup{}, time.Time{}, false
}

// describeStates returns a table of the backups, the newest first, in which the backup with an ID is marked.
func describeStates(all []backupscheduler.StateBackup, chosen string, now time.Time) string {
	if len(all) == 0 {
		return ""
	}
	var text strings.Builder
	text.WriteString("copies of the cluster's state:\n")
	w := tabwriter.NewWriter(&text, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "  COPY\tAGE\tSIZE\tTIME")
	for _, b := range slices.Backward(all) {
		size := "unknown"
		if b.Bytes > 0 {
			size = fmt.Sprint((b.Bytes+1023)/1024, "Ki")
		}
		taken := b.Time.Local().Format(time.DateTime)
		if b.ID == chosen {
			taken += " (selected)"
		}
		fmt.Fprintf(w, "  %s\t%s\t%s\t%s\n", b.ID, duration.HumanDuration(max(now.Sub(b.Time), 0)), size, taken)
	}
	_ = w.Flush() // a strings.Builder does not fail
	return text.String()
}
