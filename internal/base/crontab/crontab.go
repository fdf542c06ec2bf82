// Package crontab parses schedules that users have written.
package crontab

import (
	"fmt"

	"github.com/robfig/cron/v3"
)

// Parse parses a schedule in the syntax of a CronJob.
func Parse(text string) (s cron.Schedule, err error) {
	defer func() {
		if r := recover(); r != nil { // the library panics on some invalid schedules
			err = fmt.Errorf("invalid schedule format: %v", r)
		}
	}()
	s, err = cron.ParseStandard(text)
	// The field "," is valid, and matches nothing. Without months, Next gives up at once instead of trying five years of minutes.
	if spec, ok := s.(*cron.SpecSchedule); ok && hasNoTime(spec) {
		spec.Month = 0
	}
	return s, err
}

// hasNoTime reports whether a schedule matches no minute, no hour, or no day.
func hasNoTime(spec *cron.SpecSchedule) bool {
	noDay := spec.Dom == 0 && spec.Dow == 0
	return spec.Minute == 0 || spec.Hour == 0 || noDay
}
