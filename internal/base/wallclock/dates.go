package wallclock

import (
	"maps"
	"sync"
	"time"
)

// forgetAfter is how long Dates remembers a date that nobody asks about.
const forgetAfter = time.Hour

// Past returns t, the stored date of a past event, or now if t is later. The result has the monotonic reading of now,
// so a delay that starts at the result ignores later changes of the clock.
func Past(t, now time.Time) time.Time { return now.Add(min(t.Sub(now), 0)) }

// Dates is [Past] for code that reads the same date again and again, as controllers do. A date in the future counts as
// the moment at which it was first seen, so a delay that starts there is never cut short, and still ends. Other dates
// take no memory. The zero value is ready, and safe for concurrent use. A nil Dates corrects nothing.
type Dates struct {
	mu    sync.Mutex
	seen  map[date]sighting
	swept time.Time
}

type date struct {
	owner string
	unix  int64
}

type sighting struct{ first, last time.Time }

// Past returns the latest time at which an event with the date t can have happened. owner identifies the object that
// has the date.
func (d *Dates) Past(owner string, t, now time.Time) time.Time {
	if d == nil {
		return t
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.swept) > forgetAfter {
		maps.DeleteFunc(d.seen, func(_ date, s sighting) bool { return now.Sub(s.last) > forgetAfter })
		d.swept = now
	}
	key := date{owner, t.Unix()}
	s, ok := d.seen[key]
	if !ok && !t.After(now) {
		return t
	} else if !ok {
		s.first = now
	}
	s.last = now
	if d.seen == nil {
		d.seen = map[date]sighting{}
	}
	d.seen[key] = s
	return now.Add(-max(now.Sub(t), now.Sub(s.first))) // the second difference is monotonic
}
