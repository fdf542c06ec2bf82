package backupcatalog

import (
	"cmp"
	"time"

	"github.com/robfig/cron/v3"
)

// overdueAfter is how long a task may be late before that is a problem.
const overdueAfter = 12 * time.Hour

// The reasons of problems.
const (
	BackupFailed        = "BackupFailed"
	BackupOverdue       = "BackupOverdue"
	BackupNotConsistent = "BackupNotConsistent"
	DrillFailed         = "DrillFailed"
	DrillOverdue        = "DrillOverdue"
	RetentionFailed     = "RetentionFailed"
)

// taskKind has the words for the problems of a scheduled task.
type taskKind struct{ name, failed, overdue string }

var (
	backupTask = taskKind{name: "backup", failed: BackupFailed, overdue: BackupOverdue}
	drillTask  = taskKind{name: "drill", failed: DrillFailed, overdue: DrillOverdue}
)

// Problem is a task that has failed or is overdue.
type Problem struct {
	// Reason is the reason of the Event, such as BackupFailed.
	Reason, Message string
	Since           time.Time
}

// Problems returns what is wrong with a series.
func (c *Catalog) Problems(e *Entry, now time.Time) []Problem {
	if !e.Current() || e.OptedOut() {
		return nil
	}
	problems := e.taskProblems(backupTask, e.Backup, e.backups, e.since, now)
	if len(e.Generations) > 0 {
		problems = append(problems, e.taskProblems(drillTask, e.Drill, e.drill, e.Generations[0].Time, now)...)
	}
	// The lock of a killed backup explains the first failures.
	if e.Retention.Failures > 2 && c.Settings.Retention {
		problems = append(problems, Problem{
			Reason:  RetentionFailed,
			Message: "removing old backups of " + e.Subject() + " failed: " + e.Retention.Error,
			Since:   e.Retention.Failing,
		})
	}
	return problems
}

// taskProblems returns the problem of a scheduled task, if it has one. since is when it could have run first.
func (e *Entry) taskProblems(kind taskKind, t Task, schedule cron.Schedule, since, now time.Time) []Problem {
	what := "the " + kind.name + " of " + e.Subject()
	switch {
	case t.Inconsistent:
		return []Problem{{Reason: BackupNotConsistent, Message: what + " is " + t.Error, Since: t.Failing}}
	case t.Error != "":
		return []Problem{{Reason: kind.failed, Message: what + " failed: " + t.Error, Since: t.Failing}}
	case schedule == nil:
		return nil
	}
	due := schedule.Next(cmp.Or(t.Succeeded, since).Local())
	if now.Sub(due) <= overdueAfter {
		return nil
	}
	return []Problem{{
		Reason:  kind.overdue,
		Message: what + " was due at " + due.Format(time.RFC3339),
		Since:   due.Add(overdueAfter),
	}}
}
