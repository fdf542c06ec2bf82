package scheduler

import (
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
)

// A pod does not take the room that a more important pod waits for, only to be preempted when that pod's back-off has expired.
func TestBackOffEndsBeforeALowerPriority(t *testing.T) {
	q, now := newQueue(), time.Unix(1, 0)
	var order []string
	try := func() {
		w := q.take(now)
		if w == nil {
			return
		}
		order = append(order, w.record.UID)
		q.move(w, unschedulable, now)
		q.helped(helpsOthers, now)
	}
	q.put(&api.Record{UID: "high"}, 10, false, now)
	try()
	q.put(&api.Record{UID: "same"}, 10, false, now)
	try()
	q.drop("same")
	q.put(&api.Record{UID: "low"}, 1, false, now)
	try()
	try()
	if got, want := strings.Join(order, " "), "high same high low"; got != want {
		t.Errorf("the attempts are %q, want %q", got, want)
	}
}
