package backupcatalog

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/settings"
)

var start = time.Date(2030, 1, 1, 3, 0, 0, 0, time.Local)

const day = 24 * time.Hour

func ids(list []Generation) string {
	var names []string
	for _, g := range list {
		names = append(names, g.ID)
	}
	return strings.Join(names, " ")
}

// nightly adds a generation for each day, and applies the default retention after each.
func nightly(s *Series, from time.Time, days int, like Generation) {
	for n := range days {
		like.Time = from.AddDate(0, 0, n)
		like.ID = like.Time.Format("060102")
		s.Add(like)
		s.Generations, _ = Retain(s.Generations, settings.Default().Backup)
	}
}

func TestRetentionOverYears(t *testing.T) {
	var s Series
	nightly(&s, start, 3*365, Generation{Consistent: true})
	const good = "320131 320229 320331 320430 320531 320630 320731 320831 320930 321031 321130 321212 321219 " +
		"321224 321225 321226 321227 321228 321229 321230"
	if got := ids(s.Generations); got != good {
		t.Fatalf("after three years:\ngot  %s\nwant %s", got, good)
	}
	for _, c := range []struct {
		name        string
		years, days int
		like        Generation
		// mayLose is the number of the good generations that may go.
		mayLose int
	}{
		{name: "800 inconsistent backups", years: 3, days: 800},
		{
			name: "800 backups that were only found", years: 3, days: 800,
			like: Generation{Consistent: true, Found: true},
		},
		{name: "a clock in the past", years: -60, days: 1, like: Generation{Consistent: true}, mayLose: 3},
		{name: "a clock in the future", years: 60, days: 1, like: Generation{Consistent: true}, mayLose: 3},
	} {
		later := s
		nightly(&later, start.AddDate(c.years, 0, 0), c.days, c.like)
		lost := slices.DeleteFunc(slices.Clone(s.Generations), func(g Generation) bool { return hasGeneration(later.Generations, g) })
		if len(lost) > c.mayLose || len(later.Generations) > 46 {
			t.Errorf("%s: lost %s and has %d generations, want at most %d lost and 46 generations",
				c.name, ids(lost), len(later.Generations), c.mayLose)
		}
	}
}

func TestRetain(t *testing.T) {
	good := func(id string, after time.Duration) Generation {
		return Generation{ID: id, Time: start.Add(after), Consistent: true}
	}
	inconsistent := func(id string, after time.Duration) Generation { return Generation{ID: id, Time: start.Add(after)} }
	found := func(id string, after time.Duration) Generation {
		return Generation{ID: id, Time: start.Add(after), Consistent: true, Found: true}
	}
	for _, c := range []struct {
		name string
		rule settings.Backup
		all  []Generation
		want string
	}{
		{name: "no generations"},
		{name: "the newest always stays", all: []Generation{good("a", 0), good("b", 2*day)}, want: "b"},
		{
			name: "the 24 hours before the newest stay",
			all:  []Generation{good("a", 0), good("b", time.Hour), good("c", day)},
			want: "b c",
		},
		{
			name: "the last of each day",
			rule: settings.Backup{Daily: 2},
			all:  []Generation{good("a", 0), good("b", day), good("c", day+time.Hour), good("d", 3*day)},
			want: "c d",
		},
		{
			name: "only weeks with a backup count",
			rule: settings.Backup{Weekly: 2},
			all:  []Generation{good("a", 0), good("b", day), good("c", 100*day), good("d", 101*day)},
			want: "b d",
		},
		{
			name: "the same month of another year is another month",
			rule: settings.Backup{Monthly: 2},
			all:  []Generation{good("a", 0), good("b", day), good("c", 366*day)},
			want: "b c",
		},
		{
			name: "the order counts, not the clock",
			all:  []Generation{good("future", 900*day), good("newest", 0)},
			want: "newest",
		},
		{
			name: "inconsistent does not displace consistent",
			all:  []Generation{good("a", 0), inconsistent("b", 2*day), inconsistent("c", 4*day)},
			want: "a c",
		},
		{
			name: "found does not displace recorded",
			all:  []Generation{good("a", 0), inconsistent("b", 2*day), found("c", 4*day), found("d", 6*day)},
			want: "a b d",
		},
		{
			name: "inconsistent does not displace found",
			all:  []Generation{good("a", 0), found("b", 2*day), inconsistent("c", 4*day)},
			want: "a b c",
		},
	} {
		retained, expired := Retain(c.all, c.rule)
		if ids(retained) != c.want {
			t.Errorf("%s: of %q, retained %q, want %q", c.name, ids(c.all), ids(retained), c.want)
		}
		rest := slices.DeleteFunc(slices.Clone(c.all), func(g Generation) bool { return hasGeneration(retained, g) })
		if got := strings.Join(expired, " "); got != ids(rest) {
			t.Errorf("%s: expired %q, want %q", c.name, got, ids(rest))
		}
	}
}

func TestRecentGenerationsAreLimited(t *testing.T) {
	var s Series
	for n := range 100 {
		s.Add(Generation{ID: fmt.Sprint(n), Time: start.Add(time.Duration(n) * time.Minute), Consistent: true})
	}
	if retained, _ := Retain(s.Generations, settings.Backup{}); !cmp.Equal(retained, s.Generations[100-maxRecent:]) {
		t.Errorf("retained %s, want the last %d", ids(retained), maxRecent)
	}
}

// A generation that leaves the record is only found later, and a first pass then counts as not consistent.
func TestFullRecordKeepsNewestConsistentGeneration(t *testing.T) {
	var s Series
	s.Add(Generation{ID: "older", Consistent: true})
	s.Add(Generation{ID: "good", Consistent: true})
	for n := range maxGenerations + 5 {
		s.Add(Generation{ID: fmt.Sprint(n)})
	}
	if got := ids(s.Generations[:2]); got != "good 6" || len(s.Generations) != maxGenerations {
		t.Errorf("%d generations that begin with %q, want %d and %q",
			len(s.Generations), got, maxGenerations, "good 6")
	}
}

// A node can fill the record with snapshots of its own.
func TestFullRecordDropsFoundGenerationsFirst(t *testing.T) {
	s := Series{Generations: []Generation{{ID: "oldest", Consistent: true}}}
	s.Generations = append(s.Generations, slices.Repeat([]Generation{{ID: "found", Found: true}}, maxGenerations-1)...)
	s.Add(Generation{ID: "newest", Consistent: true})
	good := slices.DeleteFunc(slices.Clone(s.Generations), func(g Generation) bool { return !g.good() })
	if got := ids(good); got != "oldest newest" || len(s.Generations) != maxGenerations {
		t.Errorf("recorded %q among %d generations, want %q among %d", got, len(s.Generations), "oldest newest", maxGenerations)
	}
}

func TestMerge(t *testing.T) {
	snapshot := func(id, tag, parent string, after time.Duration) restic.Snapshot {
		return restic.Snapshot{ID: id, Tags: []string{tag}, Parent: parent, Time: start.Add(after)}
	}
	recorded := Generation{ID: "recorded", Time: start, Consistent: true}
	for _, c := range []struct {
		name       string
		known      []Generation
		snapshots  []restic.Snapshot
		merged     []Generation
		superseded []string
	}{
		{name: "a lost generation goes", known: []Generation{recorded}},
		{name: "a user's snapshot is ignored", snapshots: []restic.Snapshot{snapshot("a", "mine", "", 0)}},
		{
			name:      "a snapshot from the future is ignored",
			snapshots: []restic.Snapshot{snapshot("a", job.Consistent, "", 9*day)},
		},
		{
			name:  "unknown snapshots are found, in the order of their times",
			known: []Generation{recorded},
			snapshots: []restic.Snapshot{
				snapshot("before", job.ClusterTag+"id", "", -day),
				snapshot("recorded", job.Consistent, "", 0),
				snapshot("cut", job.FirstPass, "recorded", day),
			},
			merged: []Generation{
				{ID: "before", Time: start.Add(-day), Consistent: true, Found: true},
				recorded,
				{ID: "cut", Time: start.Add(day), Found: true},
			},
		},
		{
			name:  "a second pass supersedes its first pass",
			known: []Generation{recorded},
			snapshots: []restic.Snapshot{
				snapshot("0123abcd", job.FirstPass, "", 0),
				snapshot("recorded", job.Consistent, "0123abcd99999999", 0),
			},
			merged:     []Generation{recorded},
			superseded: []string{"0123abcd"},
		},
		{
			name:  "a forged second pass does not supersede a recorded generation",
			known: []Generation{recorded},
			snapshots: []restic.Snapshot{
				snapshot("recorded", job.FirstPass, "", 0),
				snapshot("forged", job.Consistent, "recorded", 9*day),
			},
			merged: []Generation{recorded},
		},
	} {
		merged, superseded := Merge(c.known, c.snapshots, start.Add(2*day))
		if diff := cmp.Diff(c.merged, merged); diff != "" {
			t.Errorf("%s: generations (-want +got):\n%s", c.name, diff)
		}
		if diff := cmp.Diff(c.superseded, superseded); diff != "" {
			t.Errorf("%s: superseded (-want +got):\n%s", c.name, diff)
		}
	}
}

func TestPick(t *testing.T) {
	list := []Generation{
		{ID: "good", Time: start, Consistent: true},
		{ID: "soon", Time: start.Add(day)},
		{ID: "late", Time: start.Add(9 * day)},
	}
	for _, c := range []struct {
		name string
		at   time.Time
		want string
	}{
		{"the consistent generation is much older", time.Time{}, "late"},
		{"the consistent generation is slightly older", start.Add(day), "good"},
		{"the limit is inclusive", start, "good"},
		{"before the first", start.Add(-1), ""},
	} {
		if got, ok := Pick(list, c.at); got.ID != c.want || ok != (c.want != "") {
			t.Errorf("%s: up to %v: got %q, %v, want %q", c.name, c.at, got.ID, ok, c.want)
		}
	}
}

func hasGeneration(list []Generation, g Generation) bool {
	return slices.ContainsFunc(list, func(other Generation) bool { return cmp.Equal(other, g) })
}

func TestImagesDoNotFillARecord(t *testing.T) {
	var s Series
	images := slices.Repeat([]string{strings.Repeat("<", 500)}, 16)
	for i := range 100 {
		s.Add(Generation{ID: fmt.Sprint(i), Images: images})
	}
	encoded, err := json.Marshal(s)
	if err != nil || len(encoded) > 2*maxImageBytes {
		t.Errorf("the record has %d bytes, %v; want at most %d", len(encoded), err, 2*maxImageBytes)
	}
	if len(s.Generations) != 100 || s.Generations[99].Images == nil {
		t.Errorf("got %d generations, want 100, of which the newest has its images", len(s.Generations))
	}
}
