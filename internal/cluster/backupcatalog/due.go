package backupcatalog

import (
	"cmp"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

const (
	// minInterval limits how often the annotation of a user can cause a backup.
	minInterval = 30 * time.Minute
	// retentionInterval is the least time between two removals of old generations.
	retentionInterval = 12 * time.Hour
	// overdueAfter is how long a task may be late before that is a problem.
	overdueAfter = 12 * time.Hour
)

// due reports whether a task is to start. Retries begin after firstRetry, and become rarer until the schedule comes first.
func (t Task) due(schedule cron.Schedule, since time.Time, firstRetry time.Duration, now time.Time) bool {
	last := cmp.Or(t.Tried, since)
	return schedule != nil && (wallclock.Ahead(last, now) || !schedule.Next(last.Local()).After(now) || t.retry(firstRetry, now))
}

func (t Task) retry(first time.Duration, now time.Time) bool {
	return t.Failures > 0 && now.Sub(t.Tried).Abs() >= backoff.Delay(first, 64*first, t.Failures-1)
}

// OptedOut reports whether an annotation turns the backups of a claim off.
func (e *Entry) OptedOut() bool { return e.annotated && e.backups == nil }

// NextBackup returns the next time on the schedule, now while a backup is due or running, or zero.
func (e *Entry) NextBackup(now time.Time) time.Time {
	if e.Backup.Pending() || e.BackupDue(now) {
		return now
	} else if e.backups == nil {
		return time.Time{}
	}
	return e.backups.Next(now.Local())
}

// BackupDue reports whether the schedule or a failure calls for a backup.
func (e *Entry) BackupDue(now time.Time) bool {
	tooSoon := e.annotated && now.Sub(e.Backup.Tried).Abs() < minInterval
	return !tooSoon && e.Backup.due(e.backups, e.since, 5*time.Minute, now)
}

// DrillDue is like BackupDue for a drill.
func (e *Entry) DrillDue(now time.Time) bool {
	return len(e.Generations) > 0 && e.Drill.due(e.drill, e.Generations[0].Time, time.Hour, now)
}

// MayExpire reports whether generations may be removed: not after a failed backup or drill, when an old generation may be the only
// good copy, and not after the end of the series.
func (e *Entry) MayExpire() bool { return e.Current() && e.Backup.Failures == 0 && e.Drill.Error == "" }

// RetentionDue reports whether old generations are to be removed, or the remains of a backup that has filled the location.
func (e *Entry) RetentionDue(now time.Time) bool {
	switch t := e.Retention; {
	case !e.Full && (!e.MayExpire() || len(e.Generations) == 0):
		return false
	case t.Failures > 0:
		return t.retry(20*time.Minute, now)
	default:
		return e.Full || e.Backup.Tried.Sub(t.Tried).Abs() >= retentionInterval && now.Sub(t.Tried).Abs() >= retentionInterval
	}
}

// Problem is a task that has failed or is overdue.
type Problem struct {
	// Reason is the reason of the Event, such as BackupFailed.
	Reason, Message string
	Since           time.Time
}

// Problems returns what is wrong with a series.
func (c *Catalog) Problems(e *Entry, now time.Time) (out []Problem) {
	if !e.Current() || e.OptedOut() {
		return nil
	}
	check := func(name string, t Task, schedule cron.Schedule, since time.Time) {
		what := "the " + strings.ToLower(name) + " of " + e.Subject()
		switch {
		case t.Error != "" && t.Failures == 0:
			out = append(out, Problem{"BackupNotConsistent", what + " is " + t.Error, t.Failing})
		case t.Error != "":
			out = append(out, Problem{name + "Failed", what + " failed: " + t.Error, t.Failing})
		case schedule != nil:
			if due := schedule.Next(cmp.Or(t.Succeeded, since).Local()); now.Sub(due) > overdueAfter {
				out = append(out, Problem{name + "Overdue", what + " was due at " + due.Format(time.RFC3339), due.Add(overdueAfter)})
			}
		}
	}
	check("Backup", e.Backup, e.backups, e.since)
	if len(e.Generations) > 0 {
		check("Drill", e.Drill, e.drill, e.Generations[0].Time)
	}
	if t := e.Retention; t.Failures > 2 && c.Settings.Retention { // the lock of a killed backup explains the first failures
		out = append(out, Problem{"RetentionFailed", "removing old backups of " + e.Subject() + " failed: " + t.Error, t.Failing})
	}
	return out
}
