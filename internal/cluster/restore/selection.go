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
func (s selection) choose(all []backupscheduler.SavedState) (_ backupscheduler.SavedState, upTo time.Time, found bool) {
	for _, saved := range slices.Backward(all) {
		inTime := s.upTo.IsZero() || !saved.Time.After(s.upTo)
		switch {
		case s.id == saved.ID:
			return saved, saved.Time, true
		case s.id == "" && inTime:
			return saved, s.upTo, true
		}
	}
	return backupscheduler.SavedState{}, time.Time{}, false
}

// describeStates returns a table of the backups, the newest first, in which the backup with an ID is marked.
func describeStates(all []backupscheduler.SavedState, chosen string, now time.Time) string {
	if len(all) == 0 {
		return ""
	}
	var text strings.Builder
	text.WriteString("copies of the cluster's state:\n")
	w := tabwriter.NewWriter(&text, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "  COPY\tAGE\tSIZE\tTIME")
	for _, saved := range slices.Backward(all) {
		size := "unknown"
		if saved.Bytes > 0 {
			size = fmt.Sprint((saved.Bytes+1023)/1024, "Ki")
		}
		taken := saved.Time.Local().Format(time.DateTime)
		if saved.ID == chosen {
			taken += " (selected)"
		}
		fmt.Fprintf(w, "  %s\t%s\t%s\t%s\n", saved.ID, duration.HumanDuration(max(now.Sub(saved.Time), 0)), size, taken)
	}
	_ = w.Flush() // a strings.Builder does not fail
	return text.String()
}
