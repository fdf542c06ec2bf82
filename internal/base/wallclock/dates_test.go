package wallclock

import (
	"testing"
	"time"
)

func TestDatesInTheFuture(t *testing.T) {
	var d Dates
	began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	if old := began.Add(-time.Minute); !d.Past("a", old, began).Equal(old) || len(d.seen) > 0 {
		t.Errorf("a date in the past was changed or remembered: %v", d.seen)
	}
	wrong, now := began.Add(2*time.Hour), began
	for ; now.Sub(began) < 3*time.Hour; now = now.Add(10 * time.Minute) {
		if got := d.Past("a", wrong, now); !got.Equal(began) {
			t.Errorf("at %v, the date counts as %v", now, got)
		}
	}
	if got := d.Past("b", wrong, now); !got.Equal(wrong) {
		t.Errorf("the same date of another object counts as %v", got)
	}
	d.Past("b", wrong, now.Add(2*forgetAfter))
	if len(d.seen) > 0 {
		t.Errorf("still remembered: %v", d.seen)
	}
}
