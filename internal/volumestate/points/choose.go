package points

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// The names of the newest points with a reason.
const (
	LastBackup  = "last-backup"
	LastUpdate  = "before-update"
	LastRestore = "before-restore"
)

// preferConsistent is how much older a consistent backup may be, and still be preferred.
const preferConsistent = 50 * time.Hour

// ErrNoPoint means that no point matches.
var ErrNoPoint = errors.New("there is no such restore point")

// Ambiguity means that a person must choose among points.
type Ambiguity struct {
	Why string
	// Choices has the newest point first.
	Choices []Point
}

// Error implements error.
func (a *Ambiguity) Error() string { return a.Why }

// History is what the choice of a point depends on.
type History struct {
	// Points has the points of all namespaces that have had one name, the newest first.
	Points []Point
	// Wanted reports whether a claim is to be restored. It is nil for a whole namespace.
	Wanted func(claim string) bool
	// Namespace is empty if no namespace has the name now.
	Namespace types.UID
	// Predecessor is a lost namespace that an administrator has restored as the present namespace. It may be empty.
	Predecessor types.UID
	// Present has the UIDs of the present claims, by name, and an empty UID for each directory that is backed up.
	Present map[string]types.UID
	// Silent has the nodes whose copies are unknown.
	Silent []string
}

// narrow returns the points with only the wanted claims.
func (h History) narrow(all []Point) []Point {
	if h.Wanted == nil {
		return all
	}
	return Select(all, h.Wanted)
}

// Candidates returns the points among which a person can choose.
func (h History) Candidates() []Point { return h.narrow(h.Points) }

func filter(all []Point, keep func(Point) bool) []Point {
	return slices.DeleteFunc(slices.Clone(all), func(p Point) bool { return !keep(p) })
}

// isNamed reports whether name is the copy's ID, or the name of its VolumeSnapshot or its volume.
func (c Copy) isNamed(name string) bool {
	if name == c.ID || name == c.Snapshot {
		return true
	}
	return c.final() && slices.Contains([]string{c.Handle, c.Handle + "@" + c.Node}, name)
}

// Named returns the point with a name, which must not be empty. The error is ErrNoPoint or an Ambiguity.
func (h History) Named(name string) (Point, error) {
	matches := filter(h.Points, func(p Point) bool {
		return p.ID() == name || slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.isNamed(name) })
	})
	hasID := func(p Point) bool {
		return p.ID() == name || slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.ID == name })
	}
	if slices.ContainsFunc(matches, hasID) { // a tenant or a node may have given its data the same name
		matches = filter(matches, hasID)
	}
	if len(matches) == 1 && len(matches[0].Copies) == 0 { // it has only objects
		return matches[0], nil
	}
	matches = h.narrow(matches)
	last, err := h.newestOf(filter(h.Candidates(), func(p Point) bool { return p.hasAlias(name) }))
	if name == LastRestore && err == nil && len(h.Silent) > 0 {
		why := "node " + strings.Join(h.Silent, " or ") + " may have data of the last restore, but does not answer"
		return Point{}, &Ambiguity{Why: why, Choices: append(matches, last)}
	}
	if len(matches) == 0 {
		return last, err
	}
	if err == nil {
		matches = append(matches, last)
	}
	if len(matches) > 1 {
		return Point{}, &Ambiguity{Why: "several restore points have the name " + name, Choices: matches}
	}
	return matches[0], nil
}

func (p Point) hasAlias(name string) bool {
	switch name {
	case LastBackup:
		return p.isBackup()
	case LastUpdate:
		return p.Reason == BeforeUpdate
	case LastRestore:
		return p.Reason == BeforeRestore
	default:
		return false
	}
}

func (p Point) isBackup() bool {
	if len(p.Copies) == 0 {
		return p.Reason != BeforeRestore
	}
	return p.Copies[0].Form == Backup
}

// At returns the newest point up to a time. The error is ErrNoPoint or an Ambiguity.
func (h History) At(t time.Time) (Point, error) {
	return h.newestOf(filter(h.Candidates(), func(p Point) bool {
		return !p.Time().Truncate(time.Second).After(t) && p.Reason != BeforeMove // a former secondary's copy may be stale
	}))
}

// trusts reports whether Wherry may choose a copy by its time.
func (h History) trusts(c Copy) bool {
	if !c.final() {
		forgotten := c.Form == Snapshot && c.Snapshot == ""
		return !c.Unrecorded && !forgotten
	}
	// The time of a volume is its node's word. A node that once had the claim could date its data after all backups.
	return !slices.ContainsFunc(h.Points, func(p Point) bool {
		backup, _ := p.Of(c.Name())
		return backup.Form == Backup && backup.Generation > c.Generation && c.Time.Sub(backup.Time) > together
	})
}

// isFormer reports whether a namespace's name has passed to another namespace, and so perhaps to another owner.
func (h History) isFormer(namespace types.UID) bool {
	restored := h.Predecessor != "" && h.Predecessor == namespace
	return h.Namespace != "" && h.Namespace != namespace && !restored
}

// newestOf returns the newest of some points, unless an older point is more complete or only an older point is consistent.
func (h History) newestOf(all []Point) (Point, error) {
	if len(all) == 0 {
		return Point{}, ErrNoPoint
	}
	usable := filter(all, func(p Point) bool {
		return !h.isFormer(p.NamespaceUID) && !slices.ContainsFunc(p.Copies, func(c Copy) bool { return !h.trusts(c) })
	})
	if len(usable) == 0 {
		return Point{}, &Ambiguity{Why: "the points are of a former namespace, or only a node vouches for them", Choices: all}
	}
	// An update or a restore makes a point of exactly what it changes.
	undoes := func(p Point) bool { return p.Reason == BeforeUpdate || p.Reason == BeforeRestore }
	if len(filter(usable, undoes)) == len(usable) {
		return usable[0], nil
	}
	complete := h.complete(usable)
	if len(complete) == 0 || usable[0].Time().Sub(complete[0].Time()) > preferConsistent {
		return Point{}, &Ambiguity{Why: "the newest points lack some of the claims", Choices: all}
	}
	for _, p := range complete {
		consistent := !slices.ContainsFunc(p.Copies, func(c Copy) bool { return c.Inconsistent })
		if consistent && complete[0].Time().Sub(p.Time()) < preferConsistent {
			return p, nil
		}
	}
	return complete[0], nil
}

// complete returns the points that have each present claim of which any of the points has a copy.
func (h History) complete(all []Point) []Point {
	complete := all
	// The backups of the state go on after the claims were deleted.
	withData := filter(all, func(p Point) bool { return len(p.Copies) > 0 })
	if len(withData) > 0 && all[0].Time().Sub(withData[0].Time()) < preferConsistent {
		complete = withData
	}
	for claim := range h.Present {
		has := func(p Point) bool {
			_, found := p.Of(claim)
			return found
		}
		if slices.ContainsFunc(all, has) {
			complete = filter(complete, has)
		}
	}
	return complete
}

// copiesOf returns the copies of a claim, the oldest first.
func (h History) copiesOf(claim string) []Copy {
	var copies []Copy
	for _, p := range slices.Backward(h.Points) {
		if c, found := p.Of(claim); found {
			copies = append(copies, c)
		}
	}
	slices.SortStableFunc(copies, Compare)
	return copies
}

// Latest returns the newest copy of a claim's data, if it is certain that a person who has lost the data wants that copy. The
// error is ErrNoPoint or an Ambiguity.
func (h History) Latest(claim string) (Copy, error) {
	all := h.copiesOf(claim)
	if len(all) == 0 {
		return Copy{}, ErrNoPoint
	}
	// A person has rejected superseded data, and a snapshot can be restored only on its node, which has lost the data.
	usable := slices.DeleteFunc(slices.Clone(all), func(c Copy) bool { return c.Superseded() || c.Form == Snapshot })
	why := "only snapshots and replaced data are left"
	if len(usable) > 0 {
		why = h.whyUncertain(usable[len(usable)-1], all)
	}
	if why == "" {
		return usable[len(usable)-1], nil
	}
	return Copy{}, &Ambiguity{Why: hostdirs.Describe(claim) + ": " + why, Choices: filter(h.Candidates(), func(p Point) bool {
		_, found := p.Of(claim)
		return found
	})}
}

// whyUncertain returns why a person may want another of a claim's copies than newest, or "".
func (h History) whyUncertain(newest Copy, all []Copy) string {
	ofOtherClaim := func(c Copy) bool { return c.ClaimUID != newest.ClaimUID && !c.Superseded() && c.Form != Snapshot }
	later := func(c Copy) bool { return Compare(c, newest) > 0 }
	diverged := func(c Copy) bool { return c.final() && newest.final() && !c.Superseded() && !newest.Follows(c.Descent) }
	deleted := h.Present[newest.Name()] != newest.ClaimUID
	switch {
	case h.isFormer(newest.NamespaceUID):
		return "its data are of a former namespace with this name"
	case newest.Unrecorded:
		return "no leader has recorded its newest backup"
	case newest.Inconsistent:
		return "its newest backup is not consistent"
	case !newest.Chosen && slices.ContainsFunc(all, ofOtherClaim):
		return "several claims have had this name, and the later may have begun empty"
	case !newest.final() && slices.ContainsFunc(all, later):
		return "a node has newer data than its newest backup"
	case slices.ContainsFunc(all, diverged):
		return "two of its copies may each have writes that the other lacks"
	case deleted && len(h.Silent) > 0:
		return "node " + strings.Join(h.Silent, " or ") + " may have another copy, but does not answer"
	default:
		return ""
	}
}

// Nearest returns the copy of a claim that is closest in time to a point of the same namespace, if possible an earlier copy.
// It reports whether there is one.
func (h History) Nearest(claim string, p Point) (Copy, bool) {
	usable := slices.DeleteFunc(h.copiesOf(claim), func(c Copy) bool {
		return c.NamespaceUID != p.NamespaceUID || c.Superseded() || !h.trusts(c)
	})
	if len(usable) == 0 {
		return Copy{}, false
	}
	// Later data may have the damage that the restore is to undo. Only a deletion goes on claim by claim.
	isLater := func(c Copy) bool { return c.Time.After(p.Time()) && (c.Reason != Deleted || p.Reason != Deleted) }
	if earlier := slices.DeleteFunc(slices.Clone(usable), isLater); len(earlier) > 0 {
		usable = earlier
	}
	distance := func(c Copy) time.Duration { return c.Time.Sub(p.Time()).Abs() }
	return slices.MinFunc(usable, func(a, b Copy) int { return cmp.Compare(distance(a), distance(b)) }), true
}

// IsAlias reports whether a name stands for the newest point with a reason.
func IsAlias(name string) bool {
	return name == LastBackup || name == LastUpdate || name == LastRestore
}
