package backupcatalog

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
)

var start = time.Date(2030, 1, 1, 3, 0, 0, 0, time.Local)

func ids(list []Generation) (out string) {
	for _, g := range list {
		out += " " + g.ID
	}
	return strings.TrimSpace(out)
}

// nightly adds a generation for each day, and applies the default retention after each.
func nightly(s *Series, from time.Time, days int, like Generation) {
	for day := range days {
		like.Time = from.AddDate(0, 0, day)
		like.ID = like.Time.Format("060102")
		s.Add(like)
		s.Generations, _ = Retain(s.Generations, settings.Default().Backup)
	}
}

func TestRetention(t *testing.T) {
	var s Series
	nightly(&s, start, 3*365, Generation{Consistent: true})
	const want = "320131 320229 320331 320430 320531 320630 320731 320831 320930 321031 321130 321212 321219 " +
		"321224 321225 321226 321227 321228 321229 321230"
	if got := ids(s.Generations); got != want {
		t.Errorf("after three years: %s", got)
	}
	for _, worse := range []Generation{{}, {Consistent: true, Found: true}} {
		later := s
		if nightly(&later, start.AddDate(3, 0, 0), 800, worse); !strings.HasPrefix(ids(later.Generations), want) ||
			len(later.Generations) > 46 {
			t.Errorf("after 800 of %+v: %s", worse, ids(later.Generations))
		}
	}
	for _, year := range []int{-60, 60} {
		later := s
		if nightly(&later, start.AddDate(year, 0, 0), 1, Generation{Consistent: true}); len(later.Generations) < len(s.Generations)-2 {
			t.Errorf("after one backup with a wrong clock: %s", ids(later.Generations))
		}
	}
	s.Add(Generation{ID: "noon", Time: s.Generations[19].Time.Add(9 * time.Hour), Consistent: true})
	if retained, _ := Retain(s.Generations, settings.Backup{}); ids(retained) != "321230 noon" {
		t.Errorf("with no generations in the settings: %s", ids(retained))
	}
}

func TestMerge(t *testing.T) {
	first, second := []string{job.FirstPass}, []string{job.Consistent}
	merged, superseded := Merge([]Generation{{ID: "gone"}, {ID: "quiet"}, {ID: "second"}}, []restic.Snapshot{
		{ID: "manual", Tags: []string{"mine"}},
		{ID: "quiet", Tags: first}, {ID: "first", Tags: first, Parent: "quiet"}, {ID: "second", Tags: second, Parent: "first"},
		{ID: "forged", Tags: second, Parent: "quiet", Time: start.AddDate(1, 0, 0)},
		{ID: "cut", Tags: first, Parent: "second", Time: start},
	}, start)
	if ids(merged) != "quiet second cut" || merged[2].Consistent || !merged[2].Found || !slices.Equal(superseded, []string{"first"}) {
		t.Error(merged, superseded)
	}
}

func TestPick(t *testing.T) {
	list := []Generation{{ID: "good", Time: start, Consistent: true}, {ID: "a", Time: start.AddDate(0, 0, 1)},
		{ID: "b", Time: start.AddDate(0, 0, 9)}}
	for at, want := range map[time.Time]string{{}: "b", list[1].Time: "good", start: "good", start.Add(-1): ""} {
		if got, _ := Pick(list, at); got.ID != want {
			t.Errorf("up to %v: %q, want %q", at, got.ID, want)
		}
	}
}

func TestSchedule(t *testing.T) {
	for _, c := range []struct {
		schedule  string
		annotated bool
		err       error
		runs      int
		problem   string
	}{
		{"0 3 * * *", false, nil, 2, ""},
		{"0 3 * * *", false, errors.New("down"), 11, "BackupFailed"},
		{"* * * * *", true, nil, 96, ""},
		{"never", true, nil, 0, ""},
	} {
		e, runs, now := &Entry{since: start, annotated: c.annotated}, 0, start
		e.backups, _ = claims.ParseSchedule(c.schedule)
		for ; now.Sub(start) <= 48*time.Hour; now = now.Add(time.Minute) {
			if e.BackupDue(now) {
				runs++
				e.Add(Generation{Time: now})
				e.Backup.Finish(e.Backup, now, "", c.err)
			}
		}
		reason := func(now time.Time) string { return append(new(Catalog).Problems(e, now), Problem{})[0].Reason }
		if runs != c.runs || reason(now) != c.problem {
			t.Errorf("%+v: %d runs, problem %q", c, runs, reason(now))
		}
		if succeeded := c.err == nil && runs > 0; e.RetentionDue(now) != succeeded || succeeded &&
			reason(now.AddDate(0, 0, 2)) != "BackupOverdue" {
			t.Errorf("%+v: retention is due: %v; two days later: %q", c, e.RetentionDue(now), reason(now.AddDate(0, 0, 2)))
		}
		if e.BackupDue(start.AddDate(-1, 0, 0)) != (runs > 0) {
			t.Errorf("%+v: a date in the future holds the backups up", c)
		}
		if e.Drill.Error = "damaged"; e.RetentionDue(now) {
			t.Errorf("%+v: generations expire after a failed drill", c)
		}
	}
}
