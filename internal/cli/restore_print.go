package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

func (r *restoring) printPlan(namespace string, plan *wherryv1.RestorePlan) error {
	if plan.GetRunning() {
		fmt.Fprintf(r.Out, "This restore is running in %s %s:\n", r.word("namespace"), cmp.Or(r.project.name, namespace))
	} else {
		fmt.Fprintf(r.Out, "Plan for %s %s:\n", r.word("namespace"), cmp.Or(r.project.name, namespace))
	}
	w := newTable(r.Out)
	if len(plan.GetClaims()) > 0 {
		printRow(w, "  CLAIM", "GETS", "AS OF", "NODE", "PRESENT DATA")
	}
	for _, c := range plan.GetClaims() {
		present := "none"
		if c.GetReplacesData() {
			present = "go to the trash"
		}
		printRow(w, "  "+c.GetClaim(), copyName(c.GetCopy()), momentOf(c.GetCopy().GetCreateTime()), c.GetNode(), present)
	}
	if len(plan.GetDirectories()) > 0 {
		printRow(w, "  DIRECTORY", "GETS", "AS OF", "NODE", "PRESENT DATA")
	}
	for _, d := range plan.GetDirectories() {
		present := "none"
		if d.GetReplacesData() {
			present = "stay beside it"
		}
		printRow(w, "  "+oneLine(d.GetPath()), copyName(d.GetCopy()), momentOf(d.GetCopy().GetCreateTime()), d.GetNode(), present)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	r.printList("  Stops the pods", plan.GetStoppedPods())
	r.printList("  Creates", plan.GetCreatedObjects())
	r.printList("  Sets back", plan.GetUpdatedObjects())
	if plan.GetObjectsTime() != nil {
		fmt.Fprintf(r.Out, "  The objects are as of %s.\n", momentOf(plan.GetObjectsTime()))
	}
	for _, warning := range plan.GetWarnings() {
		fmt.Fprintln(r.ErrOut, "Warning:", r.word(oneLine(warning)))
	}
	return nil
}

func (r *restoring) printList(label string, names []string) {
	if len(names) > 0 {
		fmt.Fprintln(r.Out, r.word(label+": "+oneLine(strings.Join(names, ", "))))
	}
}

func momentOf(t *timestamppb.Timestamp) string {
	if t == nil {
		return "unknown"
	}
	return fmt.Sprintf("%s (%s ago)", localTime(t), report.Age(t))
}

func copyName(c *wherryv1.DataCopy) string {
	switch c.GetForm() {
	case wherryv1.DataCopyForm_DATA_COPY_FORM_BACKUP:
		return "backup " + c.GetId()
	case wherryv1.DataCopyForm_DATA_COPY_FORM_SNAPSHOT:
		return "snapshot " + c.GetSource()
	default:
		if c.GetDirectory() != "" {
			return "its former files"
		}
		return "volume " + oneLine(c.GetSource())
	}
}

func (r *restoring) printResult(request *wherryv1.RestoreApplicationRequest, plan *wherryv1.RestorePlan) {
	replaced := len(plan.GetUpdatedObjects()) > 0
	for _, c := range plan.GetClaims() {
		fmt.Fprintf(r.Out, "claim %s/%s: restored %s\n", request.GetNamespace(), c.GetClaim(), copyName(c.GetCopy()))
		replaced = replaced || c.GetReplacesData()
	}
	for _, d := range plan.GetDirectories() {
		fmt.Fprintf(r.Out, "directory %s:%s: restored %s\n", d.GetNode(), oneLine(d.GetPath()), copyName(d.GetCopy()))
		replaced = replaced || d.GetReplacesData()
	}
	if !replaced {
		fmt.Fprintln(r.Out, "The restore is complete.")
		return
	}
	undo := (&restoring{project: r.project}).commandLine(request.GetNamespace(), nil)
	fmt.Fprintf(r.Out, "The restore is complete. `%s --to before-restore` undoes it.\n", undo)
}

// minEstimate is how long bytes must have been arriving before the time left is estimated.
const minEstimate = 3 * time.Second

// byteRate estimates the end of a transfer, from its first bytes on.
type byteRate struct {
	since time.Time
	base  int64
}

func (b *byteRate) describe(done, total int64, now time.Time) string {
	if b.base == 0 || done < b.base { // the transfer has begun, or has begun again
		b.since = now
		b.base = done
	}
	text := fmt.Sprintf("%d of %d MB", done/1e6, total/1e6)
	switch elapsed := now.Sub(b.since); {
	case done >= total:
		return text + ", verifying"
	case done == b.base || elapsed < minEstimate:
		return text
	default:
		left := time.Duration(float64(elapsed) * float64(total-done) / float64(done-b.base))
		return text + ", about " + duration.HumanDuration(left) + " left"
	}
}
