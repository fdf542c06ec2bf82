package backupcatalog

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func reasons(e *Entry, now time.Time) string {
	c := &Catalog{Settings: settings.Default().Backup}
	var list []string
	for _, p := range c.Problems(e, now) {
		list = append(list, p.Reason)
	}
	return strings.Join(list, " ")
}

func TestBackupsInTwoDays(t *testing.T) {
	for _, c := range []struct {
		name      string
		schedule  string
		annotated bool
		err       error
		runs      int
		// problem is the problem after the two days, and later after two more days without backups.
		problem, later string
	}{
		{name: "nightly", schedule: "0 3 * * *", runs: 2, later: "BackupOverdue"},
		{
			name: "retries become rarer", schedule: "0 3 * * *", err: errors.New("down"),
			runs: 11, problem: "BackupFailed", later: "BackupFailed",
		},
		{
			name: "an annotation is limited", schedule: "* * * * *", annotated: true, runs: 96,
			later: "BackupOverdue",
		},
		{name: "opted out", schedule: claims.Never, annotated: true},
	} {
		e := &Entry{since: start, annotated: c.annotated}
		e.backups, _ = claims.ParseSchedule(c.schedule)
		end := start.Add(2 * day)
		for now := start; !now.After(end); now = now.Add(time.Minute) {
			if e.BackupDue(now) {
				e.Add(Generation{Time: now})
				e.Backup.Finish(e.Backup, now, "", c.err)
			}
		}
		if runs := len(e.Generations); runs != c.runs {
			t.Errorf("%s: %d runs, want %d", c.name, runs, c.runs)
		}
		if got := reasons(e, end); got != c.problem {
			t.Errorf("%s: problem %q, want %q", c.name, got, c.problem)
		}
		if got := reasons(e, end.Add(2*day)); got != c.later {
			t.Errorf("%s: later problem %q, want %q", c.name, got, c.later)
		}
		if due := e.BackupDue(start.AddDate(-1, 0, 0)); due != (c.runs > 0) {
			t.Errorf("%s: after the clock was set back, a backup is due: %v, want %v",
				c.name, due, c.runs > 0)
		}
	}
}

func TestRetentionDue(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*Entry)
		want   bool
	}{
		{"after a backup", func(*Entry) {}, true},
		{"without generations", func(e *Entry) { e.Generations = nil }, false},
		{"after a failed backup", func(e *Entry) { e.Backup.Failures = 1 }, false},
		{"after a failed drill", func(e *Entry) { e.Drill.Error = "damaged" }, false},
		{"after the end of the series", func(e *Entry) { e.Claim = &corev1.PersistentVolumeClaim{} }, false},
		{"soon after the last removal", func(e *Entry) { e.Retention.Tried = start.Add(-time.Hour) }, false},
		{"without a new backup", func(e *Entry) { e.Backup.Tried = e.Retention.Tried }, false},
		{"after a removal in the future", func(e *Entry) { e.Retention.Tried = start.Add(900 * day) }, true},
		{"just after a failure", func(e *Entry) { e.Retention = Task{Tried: start, Failures: 1} }, false},
		{
			"an hour after a failure",
			func(e *Entry) { e.Retention = Task{Tried: start.Add(-time.Hour), Failures: 1} }, true,
		},
		{
			"at once if the location is full",
			func(e *Entry) {
				e.Full = true
				e.Backup.Failures = 1
				e.Retention.Tried = start
			},
			true,
		},
	} {
		e := &Entry{Series: Series{
			Generations: []Generation{{Time: start}},
			Backup:      Task{Tried: start},
			Retention:   Task{Tried: start.Add(-day)},
		}}
		c.change(e)
		if got := e.RetentionDue(start); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestProblems(t *testing.T) {
	failed := Task{Error: "down", Failures: 1}
	for _, c := range []struct {
		name   string
		series Series
		want   string
	}{
		{"healthy", Series{}, ""},
		{"not consistent", Series{Backup: Task{Error: "too slow", Inconsistent: true}}, "BackupNotConsistent"},
		{
			"two failures", Series{Backup: failed, Drill: failed, Generations: []Generation{{}}},
			"BackupFailed DrillFailed",
		},
		{"retention may meet a stale lock", Series{Retention: Task{Failures: 2}}, ""},
		{"retention keeps failing", Series{Retention: Task{Failures: 3}}, "RetentionFailed"},
		{"the series has ended", Series{Backup: failed, Claim: &corev1.PersistentVolumeClaim{}}, ""},
	} {
		if got := reasons(&Entry{Series: c.series}, start); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
