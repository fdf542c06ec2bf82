package backupcatalog

import (
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Generation is one backup.
type Generation struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	// Consistent means that the backup is known to show one moment.
	Consistent bool `json:"consistent,omitempty"`
	// Found means that no leader has recorded the backup, so only the repository vouches for it.
	Found bool `json:"found,omitempty"`
	// Bytes is the space that the files took, or 0 if unknown.
	Bytes int64 `json:"bytes,omitempty"`
}

const (
	// maxGenerations limits a record while no generation is removed.
	maxGenerations = 1000
	// Besides the generations of the settings, up to maxRecent generations of the last day stay, so that a backup just after a
	// mistake does not replace the backup from just before.
	maxRecent = 48
	// preferConsistent is how much older a consistent generation may be, and still be preferred.
	preferConsistent = 50 * time.Hour
)

// Add adds the newest generation.
func (s *Series) Add(g Generation) {
	s.Generations = append(slices.Clip(s.Generations[max(len(s.Generations)+1-maxGenerations, 0):]), g)
}

// Merge returns the generations that the repository really has, and the IDs of first passes whose second pass was completed.
func Merge(known []Generation, snapshots []restic.Snapshot, now time.Time) (merged []Generation, superseded []string) {
	present, parents := map[string]bool{}, map[string]bool{}
	for _, s := range snapshots {
		if present[s.ID] = true; slices.Contains(s.Tags, job.Consistent) {
			parents[s.Parent[:min(len(s.Parent), restic.IDLength)]] = true
		}
	}
	merged = slices.DeleteFunc(slices.Clone(known), func(g Generation) bool { return !present[g.ID] })
	for _, s := range slices.Backward(snapshots) {
		switch first := slices.Contains(s.Tags, job.FirstPass); {
		case slices.ContainsFunc(known, func(g Generation) bool { return g.ID == s.ID }):
		case !slices.ContainsFunc(s.Tags, job.OwnTag): // somebody has added it by hand
		case first && parents[s.ID]:
			superseded = append(superseded, s.ID)
		case len(merged) < maxGenerations && !wallclock.Ahead(s.Time, now):
			at := len(merged)
			for at > 0 && merged[at-1].Time.After(s.Time) {
				at--
			}
			merged = slices.Insert(merged, at, Generation{ID: s.ID, Time: s.Time.Truncate(time.Second), Consistent: !first, Found: true})
		}
	}
	return merged, superseded
}

// Retain returns the generations that stay, and the IDs of the others. Only periods with a backup count, so time alone removes
// nothing. A generation that is not consistent, or that was only found, never displaces a better generation.
func Retain(all []Generation, rule settings.Backup) (retained []Generation, expired []string) {
	stay := map[string]bool{}
	mark(stay, all, rule)
	mark(stay, slices.DeleteFunc(slices.Clone(all), func(g Generation) bool { return g.Found }), rule)
	mark(stay, slices.DeleteFunc(slices.Clone(all), func(g Generation) bool { return g.Found || !g.Consistent }), rule)
	for _, g := range all {
		if stay[g.ID] {
			retained = append(retained, g)
		} else {
			expired = append(expired, g.ID)
		}
	}
	return retained, expired
}

func mark(stay map[string]bool, list []Generation, rule settings.Backup) {
	var last [3]string
	left := [3]int64{rule.Daily, rule.Weekly, rule.Monthly}
	for i, g := range slices.Backward(list) {
		if len(list)-i <= maxRecent && list[len(list)-1].Time.Sub(g.Time).Abs() < 24*time.Hour {
			stay[g.ID] = true
		}
		t := g.Time.Local()
		for n, period := range [3]string{t.Format(time.DateOnly), fmt.Sprint(t.ISOWeek()), t.Format("2006-01")} {
			if left[n] > 0 && period != last[n] {
				stay[g.ID], last[n], left[n] = true, period, left[n]-1
			}
		}
	}
}

// Pick returns the generation to restore: the newest up to a time, or a slightly older generation if only that is consistent. A
// zero time means no limit.
func Pick(list []Generation, at time.Time) (newest Generation, ok bool) {
	for _, g := range slices.Backward(list) {
		if !at.IsZero() && g.Time.After(at) {
			continue
		}
		if !ok {
			newest, ok = g, true
		}
		if g.Consistent && newest.Time.Sub(g.Time) < preferConsistent {
			return g, true
		}
	}
	return newest, ok
}
