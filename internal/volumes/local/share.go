package local

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/filter"
)

// An owner's share of the trash is counted in the bytes of its descriptions, because every list of the trash reads them all.
const (
	maxOwnerBytes = 4 << 20
	// minEntryBytes limits an owner to 1,024 volumes.
	minEntryBytes = 4 << 10
)

// ErrShareFull means that protected volumes fill an owner's share of the trash.
var ErrShareFull = errors.New("the namespace has deleted too many volumes on this node within a day")

func entryBytes(v Stored) int { return max(len(v.About), minEntryBytes) }

func bytesOfEntries(list []Stored) (bytes int) {
	for _, v := range list {
		bytes += entryBytes(v)
	}
	return bytes
}

// CheckShare returns an error while protected volumes fill an owner's share of the trash. The owner must then get nothing
// that can add to the trash, because Sweep cannot make room.
func (t *Trash) CheckShare(owner string) error {
	if t.o.Owner == nil {
		return nil
	}
	trash, err := t.List()
	if err != nil || bytesOfEntries(trash) < maxOwnerBytes {
		return err
	}
	protected, err := t.Protected(time.Now())
	if err != nil {
		return err
	}
	bytes := 0
	for _, p := range protected {
		if t.o.Owner(p.About) == owner {
			bytes += entryBytes(p.Stored)
		}
	}
	if bytes < maxOwnerBytes {
		return nil
	}
	return fmt.Errorf("%w: wait, or remove some of them with `wherry volume purge`", ErrShareFull)
}

// purgeExcessLocked purges each owner's volumes beyond its share: first the worthless volumes, then the oldest. Protected volumes stay.
func (t *Trash) purgeExcessLocked(now time.Time) error {
	trash, err := t.files.list(trashDir)
	if err != nil || t.o.Owner == nil {
		return err
	}
	byOwner := map[string][]Stored{}
	for _, v := range trash {
		owner := t.o.Owner(v.About)
		byOwner[owner] = append(byOwner[owner], v)
	}
	protected, err := t.space.protectedLocked(now)
	if err != nil {
		return err
	}
	var failed error
	for _, own := range byOwner {
		excess := bytesOfEntries(own) - maxOwnerBytes
		if excess <= 0 {
			continue
		}
		for _, v := range t.space.worthlessFirst(without(own, protected)) {
			if excess <= 0 {
				break
			}
			excess -= entryBytes(v)
			failed = errors.Join(failed, t.space.remove(trashDir, v, TooMany))
		}
	}
	return failed
}

// worthlessFirst returns volumes of the trash in the order in which they should be purged. It modifies trash.
func (s *Space) worthlessFirst(trash []Stored) []Stored {
	worthless := filter.Slice(trash, s.isWorthless)
	return slices.Concat(worthless, slices.DeleteFunc(trash, s.isWorthless))
}
