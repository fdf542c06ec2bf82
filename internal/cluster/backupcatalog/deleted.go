package backupcatalog

import (
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// MaxDeleted is a namespace's share of series whose claims were deleted.
	MaxDeleted = 50
	// A claim is short-lived if all its backups are from the first shortLife of its volume. They stay for at
	// least as long again.
	shortLife = 7 * 24 * time.Hour
	// Successors is how many later volumes with its name must have backups before a short-lived claim's go.
	Successors = 5
	// A later volume does not count if the claim's data were more than maxShrinkage times as large.
	maxShrinkage = 2
)

// CheckShare returns an error if a namespace has used up its share of series of deleted claims. Removing the
// oldest instead would let an editor destroy any backup.
func (c *Catalog) CheckShare(namespace string) error {
	deleted := 0
	for _, e := range c.Claims() {
		if e.KeyID != "" && e.Claim.Namespace == namespace && c.isDeleted(e) {
			deleted++
		}
	}
	if deleted < MaxDeleted {
		return nil
	}
	return fmt.Errorf("namespace %s has the backups of %d deleted claims, so its new claims get no scheduled "+
		"backups: remove some with `wherry backup forget`, or admit this claim with `wherry backup now`",
		namespace, deleted)
}

// isDeleted reports whether the volume of a series is no longer backed up in any series.
func (c *Catalog) isDeleted(e *Entry) bool {
	continues := func(other *Entry) bool { return other.VolumeUID == e.VolumeUID && other.Current() }
	return !e.Current() && !slices.ContainsFunc(c.Data(), continues)
}

// ForgetDue reports whether a series is to be removed because its claim is created again and again. The first
// series with the claim's name stays, and so do the latest, and those of claims that were not short-lived.
// An editor can create later claims at will, so they never displace data that an administrator has chosen, or
// far more data than they have. CheckShare limits what stays.
func (c *Catalog) ForgetDue(e *Entry, now time.Time) bool {
	if e.Current() || e.Claim == nil || e.Created.IsZero() || !c.Settings.Retention {
		return false
	}
	if e.Forget.Failures > 0 && !e.Forget.retryDue(time.Hour, now) {
		return false
	}
	last := e.Created
	if !e.Backup.Tried.IsZero() {
		last = e.Backup.Tried
	}
	if last.Sub(e.Created).Abs() >= shortLife || now.Sub(last) < shortLife {
		return false
	}
	earlier, later := c.namesakes(e)
	if earlier == 0 || later < Successors { // the first series of a name stays, and so do the latest
		return false
	}
	return c.isDeleted(e) && !c.isChosen(e) && !c.isBeingRestored(e)
}

// isChosen reports whether any series of the volume of e has recorded chosen data.
func (c *Catalog) isChosen(e *Entry) bool {
	return slices.ContainsFunc(c.Data(), func(other *Entry) bool { return other.VolumeUID == e.VolumeUID && other.Chosen })
}

// mayDisplace reports whether s has a good backup that is not far smaller than any backup of former. Backups
// whose sizes are all unknown are never displaced.
func (s *Series) mayDisplace(former *Series) bool {
	var largest int64
	for _, g := range former.Generations {
		largest = max(largest, g.Bytes)
	}
	if largest == 0 && len(former.Generations) > 0 {
		return false
	}
	return slices.ContainsFunc(s.Generations, func(g Generation) bool {
		return g.good() && g.Bytes >= (largest+maxShrinkage-1)/maxShrinkage
	})
}

// namesakes counts the volumes with the claim name of e: the earlier that have a good backup, and the later
// that may displace e.
func (c *Catalog) namesakes(e *Entry) (earlier, later int) {
	before := map[types.UID]bool{}
	after := map[types.UID]bool{}
	for _, other := range c.Claims() {
		switch {
		case other.Claim.Namespace != e.Claim.Namespace || other.Claim.Name != e.Claim.Name:
		case other.Created.Before(e.Created) && slices.ContainsFunc(other.Generations, Generation.good):
			before[other.VolumeUID] = true
		case other.Created.After(e.Created) && other.mayDisplace(&e.Series):
			after[other.VolumeUID] = true
		}
	}
	return len(before), len(after)
}

// isBeingRestored reports whether a volume is waiting for a backup of a series.
func (c *Catalog) isBeingRestored(source *Entry) bool {
	return slices.ContainsFunc(c.Data(), func(e *Entry) bool {
		return e.Volume != nil && claims.Arriving(e.Volume) != "" && claims.TransferOf(e.Volume).Series == source.Name
	})
}
