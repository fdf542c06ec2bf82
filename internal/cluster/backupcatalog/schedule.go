package backupcatalog

import (
	"cmp"
	"slices"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

const (
	// minInterval limits how often a user can cause a backup of a volume. It also applies from the volume's
	// creation, so that new volumes get no more backups than old ones.
	minInterval = 30 * time.Minute
	// retentionInterval is the least time between two removals of old generations.
	retentionInterval = 12 * time.Hour
)

// due reports whether a task is to start. Retries begin after firstRetry, and become rarer until the schedule
// comes first.
func (t Task) due(schedule cron.Schedule, since time.Time, firstRetry time.Duration, now time.Time) bool {
	if schedule == nil {
		return false
	}
	last := cmp.Or(t.Tried, since)
	scheduled := !schedule.Next(last.Local()).After(now)
	return scheduled || wallclock.Ahead(last, now) || t.retryDue(firstRetry, now)
}

func (t Task) retryDue(first time.Duration, now time.Time) bool {
	return t.Failures > 0 && now.Sub(t.Tried).Abs() >= backoff.Delay(first, 64*first, t.Failures-1)
}

// OptedOut reports whether an annotation turns the backups of a claim off.
func (e *Entry) OptedOut() bool { return e.annotated && e.backups == nil }

// NextBackup returns the next time on the schedule, now while a backup is due or running, or zero.
func (e *Entry) NextBackup(now time.Time) time.Time {
	switch {
	case e.Backup.Pending() || e.BackupDue(now):
		return now
	case e.backups == nil:
		return time.Time{}
	default:
		return e.backups.Next(now.Local())
	}
}

// BackupDue reports whether the schedule or a failure calls for a backup.
func (e *Entry) BackupDue(now time.Time) bool {
	throttled := e.annotated && e.resting(now) // tenants write the annotation, so its schedule gets a minimum interval
	justWithdrawn := now.Sub(e.Withdrawn).Abs() < minInterval
	tooSoon := throttled || justWithdrawn
	return !tooSoon && e.Backup.due(e.backups, e.since, 5*time.Minute, now)
}

// Occasion returns the cause of the backup that is due.
func (e *Entry) Occasion(now time.Time) Occasion {
	if e.Backup.Pending() {
		return Occasion{Due: e.Backup.Asked, Requested: true}
	}
	if e.backups != nil {
		if due := e.backups.Next(cmp.Or(e.Backup.Tried, e.since).Local()); !due.After(now) {
			return Occasion{Due: due}
		}
	}
	return Occasion{Due: now} // a retry is of another moment than the backups that have succeeded
}

// resting reports whether the last attempt, or the creation of the volume, is less than minInterval ago.
func (e *Entry) resting(now time.Time) bool {
	last := cmp.Or(e.Backup.Tried, e.since)
	return now.Sub(last).Abs() < minInterval || now.Sub(e.Withdrawn).Abs() < minInterval
}

// GroupMayStart reports whether the schedule of one volume may cause a backup of its group. Otherwise small
// claims could take turns to pull a large claim into their backups.
func GroupMayStart(group []*Entry, now time.Time) bool {
	return !slices.ContainsFunc(group, func(e *Entry) bool { return e.resting(now) && !e.BackupDue(now) })
}

// DrillDue is like BackupDue for a drill.
func (e *Entry) DrillDue(now time.Time) bool {
	return len(e.Generations) > 0 && e.Drill.due(e.drill, e.Generations[0].Time, time.Hour, now)
}

// MayExpire reports whether generations may be removed: not after a failed backup or drill, when an old
// generation may be the only good copy, and not after the end of the series.
func (e *Entry) MayExpire() bool { return e.Current() && e.Backup.Failures == 0 && e.Drill.Error == "" }

// RetentionDue reports whether old generations are to be removed, or the remains of a backup that has filled
// the location.
func (e *Entry) RetentionDue(now time.Time) bool {
	hasExpirable := e.MayExpire() && len(e.Generations) > 0
	hasWork := e.Full || hasExpirable
	switch {
	case !hasWork:
		return false
	case e.Retention.Failures > 0:
		return e.Retention.retryDue(20*time.Minute, now)
	case e.Full:
		return true
	default:
		last := e.Retention.Tried
		return e.Backup.Tried.Sub(last).Abs() >= retentionInterval && now.Sub(last).Abs() >= retentionInterval
	}
}
