// Package crontab parses schedules that users have written.
package crontab

import (
	"fmt"
	"time"

	"github.com/robfig/cron/v3"
)

// Calendar is a schedule of dates and times of day.
type Calendar struct{ cron.SpecSchedule }

// Next returns the first scheduled time that is later than after, or the zero time if the next five years have none.
func (c Calendar) Next(after time.Time) time.Time {
	next := c.SpecSchedule.Next(after)
	// The library returns an earlier time if clocks were just set back in the middle of an hour, as in Pacific/Chatham.
	from := after.Truncate(time.Minute).Add(-time.Second)
	for range 24 * 60 {
		if next.IsZero() || next.After(after) {
			return next
		}
		from = from.Add(time.Minute)
		next = c.SpecSchedule.Next(from)
	}
	return time.Time{}
}

// Parse parses a schedule in the syntax of a CronJob. The result is a Calendar, or a cron.ConstantDelaySchedule for @every.
func Parse(text string) (s cron.Schedule, err error) {
	defer func() {
		if r := recover(); r != nil { // the library panics on some invalid schedules
			err = fmt.Errorf("invalid schedule format: %v", r)
		}
	}()
	s, err = cron.ParseStandard(text)
	spec, ok := s.(*cron.SpecSchedule)
	if !ok {
		return s, err
	}
	// The field "," is valid, and matches nothing. Without months, Next gives up at once instead of trying five years of minutes.
	if hasNoTime(spec) {
		spec.Month = 0
	}
	return Calendar{*spec}, nil
}

// hasNoTime reports whether a schedule matches no minute, no hour, or no day.
func hasNoTime(spec *cron.SpecSchedule) bool {
	noDay := spec.Dom == 0 && spec.Dow == 0
	return spec.Minute == 0 || spec.Hour == 0 || noDay
}
