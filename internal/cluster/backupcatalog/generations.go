package backupcatalog

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wallclock"
)

// Generation is one backup.
type Generation struct {
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	// Consistent means that the backup is known to be crash-consistent.
	Consistent bool `json:"consistent,omitempty"`
	// Found means that no leader has recorded the backup, so only the repository vouches for it.
	Found bool `json:"found,omitempty"`
	// Bytes is the space that the files took, or 0 if unknown.
	Bytes int64 `json:"bytes,omitempty"`
	Occasion
	// Stamp is the generation in the volume's stamp, and Images has the stamp's images.
	Stamp  uint64   `json:"stamp,omitempty"`
	Images []string `json:"images,omitempty"`
}

// Occasion is the cause of a backup. The backups of one occasion are one restore point.
type Occasion struct {
	// Due is when the schedule or a user has asked for the backup, and Requested means that it was a user.
	Due       time.Time `json:"due,omitzero"`
	Requested bool      `json:"requested,omitempty"`
}

const (
	// maxGenerations limits a record while no generation is removed.
	maxGenerations = 1000
	// maxImageBytes limits the images of all generations, as JSON. A record that outgrew the store's limit could record no attempt,
	// and its backup would always be due.
	maxImageBytes = 256 << 10
	// preferConsistent is how much older a consistent generation may be, and still be preferred.
	preferConsistent = 50 * time.Hour
)

// Add adds the newest generation. A full record drops a generation that was only found, or else its oldest, which
// Merge finds again later. It never drops the newest good generation, because only the record knows for certain
// which one that is.
func (s *Series) Add(g Generation) {
	list := append(slices.Clone(s.Generations), g)
	if len(list) > maxGenerations {
		drop := 0
		if found := slices.IndexFunc(s.Generations, func(g Generation) bool { return g.Found }); found >= 0 {
			drop = found
		} else if list[0].good() && !slices.ContainsFunc(list[1:], Generation.good) {
			drop = 1
		}
		list = slices.Delete(list, drop, drop+1)
	}
	limitImages(list)
	s.Generations = list
}

// limitImages removes the images from the oldest generations until the rest has at most maxImageBytes.
func limitImages(list []Generation) {
	size := 0
	for i, g := range slices.Backward(list) {
		encoded, _ := json.Marshal(g.Images) // strings always have an encoding
		size += len(encoded)
		if size > maxImageBytes {
			list[i].Images = nil
		}
	}
}

// good reports whether a leader has recorded the generation as consistent.
func (g Generation) good() bool { return g.Consistent && !g.Found }

// Merge returns the generations that the repository really has, and the IDs of first passes whose second pass
// was completed. Snapshots that somebody has added by hand are in neither list.
func Merge(
	known []Generation, snapshots []restic.Snapshot, now time.Time,
) (merged []Generation, superseded []string) {
	present := map[string]bool{}
	hasSecondPass := map[string]bool{}
	for _, s := range snapshots {
		present[s.ID] = true
		if slices.Contains(s.Tags, job.Consistent) {
			hasSecondPass[s.ParentID()] = true
		}
	}
	isKnown := map[string]bool{}
	for _, g := range known {
		isKnown[g.ID] = true
		if present[g.ID] {
			merged = append(merged, g)
		}
	}
	for _, s := range slices.Backward(snapshots) {
		if isKnown[s.ID] || !slices.ContainsFunc(s.Tags, job.OwnTag) {
			continue
		}
		firstPass := slices.Contains(s.Tags, job.FirstPass)
		switch {
		case firstPass && hasSecondPass[s.ID]:
			superseded = append(superseded, s.ID)
		case len(merged) < maxGenerations && !wallclock.Ahead(s.Time, now):
			found := Generation{ID: s.ID, Time: s.Time.Truncate(time.Second), Consistent: !firstPass, Found: true}
			merged = slices.Insert(merged, positionOf(s.Time, merged), found)
		}
	}
	return merged, superseded
}

// Recorded returns the generations that a leader has recorded.
func Recorded(list []Generation) []Generation {
	return slices.DeleteFunc(slices.Clone(list), func(g Generation) bool { return g.Found })
}

// Lost returns the recorded generation that Pick would choose, if it is not among those that are present.
func Lost(known, present []Generation, at time.Time) (Generation, bool) {
	want, ok := Pick(Recorded(known), at)
	if !ok || slices.ContainsFunc(present, func(g Generation) bool { return g.ID == want.ID }) {
		return Generation{}, false
	}
	return want, true
}

// Insert returns a copy of a list with another generation, which is placed by its time.
func Insert(list []Generation, g Generation) []Generation {
	return slices.Insert(slices.Clone(list), positionOf(g.Time, list), g)
}

// positionOf returns the index after the last generation that is not later than t.
func positionOf(t time.Time, list []Generation) int {
	i := len(list)
	for i > 0 && list[i-1].Time.After(t) {
		i--
	}
	return i
}

// Pick returns the generation to restore: the newest up to a time, or a slightly older generation if only
// that is consistent. A zero time means no limit.
func Pick(list []Generation, at time.Time) (Generation, bool) {
	if !at.IsZero() {
		list = slices.DeleteFunc(slices.Clone(list), func(g Generation) bool { return g.Time.After(at) })
	}
	if len(list) == 0 {
		return Generation{}, false
	}
	newest := list[len(list)-1]
	for _, g := range slices.Backward(list) {
		if g.Consistent && newest.Time.Sub(g.Time) < preferConsistent {
			return g, true
		}
	}
	return newest, true
}
