package cronjob

import (
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/wherry-project/wherry/internal/base/crontab"
)

// wallClock is a schedule of fixed times of day. As in cron, each time is due once when daylight saving time
// begins or ends: a repeated time at its first occurrence, and a skipped time at the moment of the change.
type wallClock struct {
	// times is the schedule in UTC, which stands for the readings of the wall clock.
	times crontab.Calendar
	zone  *time.Location
}

// followDaylight returns s as a wallClock, unless its text has a wildcard for the minute or the hour. Such a
// schedule keeps its rhythm through a change.
func followDaylight(s cron.Schedule, text string) cron.Schedule {
	spec, ok := s.(crontab.Calendar)
	if !ok {
		return s
	}
	fields := strings.Fields(text)
	if strings.Contains(fields[0], "TZ=") {
		fields = fields[1:]
	}
	for _, f := range fields[:min(2, len(fields))] {
		if f == "@hourly" || strings.ContainsAny(f, "*?") {
			return s
		}
	}
	w := wallClock{spec, spec.Location}
	w.times.Location = time.UTC
	return w
}

// Next implements cron.Schedule.
func (w wallClock) Next(after time.Time) time.Time {
	reading := after.UTC().Add(w.offset(after))
	for {
		reading = w.times.Next(reading)
		if reading.IsZero() {
			return reading
		}
		if t := w.reached(reading); t.After(after) { // false only within a repeated hour
			return t
		}
	}
}

// reached returns the first moment at which the wall clock shows reading or a later time.
func (w wallClock) reached(reading time.Time) time.Time {
	before := w.offset(reading.Add(-24 * time.Hour))
	t := reading.Add(-before)
	if w.offset(t) == before {
		return t
	}
	change, _ := t.In(w.zone).ZoneBounds()
	t = reading.Add(-w.offset(t))
	if t.Before(change) {
		return change
	}
	return t
}

func (w wallClock) offset(t time.Time) time.Duration {
	_, seconds := t.In(w.zone).Zone()
	return time.Duration(seconds) * time.Second
}
