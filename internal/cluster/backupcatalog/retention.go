package backupcatalog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/settings"
)

// Besides the generations of the settings, up to maxRecent generations of the last day stay, so that a backup
// just after a mistake does not replace the backup from just before.
const maxRecent = 48

// Retain returns the generations that stay, and the IDs of the others. Only periods with a backup count, so
// time alone removes nothing. The rule is applied to each grade of generations by itself, so a generation
// that is not consistent, or that was only found, never displaces a better generation.
func Retain(all []Generation, rule settings.Backup) (retained []Generation, expired []string) {
	stay := map[string]bool{}
	for _, grade := range []func(Generation) bool{
		func(Generation) bool { return true },
		func(g Generation) bool { return g.Consistent },
		func(g Generation) bool { return !g.Found },
		Generation.good,
	} {
		graded := slices.DeleteFunc(slices.Clone(all), func(g Generation) bool { return !grade(g) })
		for _, g := range selected(graded, rule) {
			stay[g.ID] = true
		}
	}
	for _, g := range all {
		if stay[g.ID] {
			retained = append(retained, g)
		} else {
			expired = append(expired, g.ID)
		}
	}
	return retained, expired
}

// selected returns the generations that a rule keeps, some of them more than once.
func selected(list []Generation, rule settings.Backup) []Generation {
	return slices.Concat(
		recent(list),
		lastOfPeriods(list, rule.Daily, func(t time.Time) string { return t.Format(time.DateOnly) }),
		lastOfPeriods(list, rule.Weekly, func(t time.Time) string { return fmt.Sprint(t.ISOWeek()) }),
		lastOfPeriods(list, rule.Monthly, func(t time.Time) string { return t.Format("2006-01") }),
	)
}

// recent returns the newest generation, and the generations of the 24 hours before it.
func recent(list []Generation) []Generation {
	if len(list) == 0 {
		return nil
	}
	newest := list[len(list)-1]
	last := list[max(len(list)-maxRecent, 0):]
	return slices.DeleteFunc(slices.Clone(last), func(g Generation) bool { return newest.Time.Sub(g.Time).Abs() >= 24*time.Hour })
}

// lastOfPeriods returns the last generation of each of the newest n periods that have a generation.
func lastOfPeriods(list []Generation, n int64, periodOf func(time.Time) string) []Generation {
	var retained []Generation
	var previous string
	for _, g := range slices.Backward(list) {
		period := periodOf(g.Time.Local())
		if period != previous && int64(len(retained)) < n {
			retained = append(retained, g)
		}
		previous = period
	}
	return retained
}

// Retain is the function Retain for a series. A directory that was lost and has begun empty continues its series, unlike a claim. So
// its largest good backup stays for as long as the newest backup is far smaller.
func (s *Series) Retain(all []Generation, rule settings.Backup) (retained []Generation, expired []string) {
	retained, expired = Retain(all, rule)
	good := filter.Slice(all, Generation.good)
	if s.Directory == nil || len(good) == 0 {
		return retained, expired
	}
	slices.Reverse(good) // among equals, MaxFunc returns the first
	largest := slices.MaxFunc(good, func(a, b Generation) int { return cmp.Compare(a.Bytes, b.Bytes) })
	if good[0].Bytes >= largest.Bytes/maxShrinkage {
		return retained, expired
	}
	expired = slices.DeleteFunc(expired, func(id string) bool { return id == largest.ID })
	return filter.Slice(all, func(g Generation) bool { return !slices.Contains(expired, g.ID) }), expired
}

// FarLarger returns the last generation before g that is more than twice as large, and reports whether there is one.
func (s *Series) FarLarger(g Generation) (Generation, bool) {
	for _, earlier := range slices.Backward(s.Generations) {
		if !g.Found && earlier.Time.Before(g.Time) && g.Bytes < earlier.Bytes/maxShrinkage {
			return earlier, true
		}
	}
	return Generation{}, false
}
