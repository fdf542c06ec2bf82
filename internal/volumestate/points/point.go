package points

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// together is how far apart copies without a batch may be in one point. It covers the grace periods of an application's pods.
const together = 2 * time.Minute

// updateLasts is how far apart the snapshots of one update may be. A StatefulSet takes them pod by pod.
const updateLasts = time.Hour

// MixtureWarning is appended to an offer to give up a restore or rollback that may have replaced some volumes but not others.
const MixtureWarning = ", although the volumes may be of different moments"

// Point is a moment of an application.
type Point struct {
	Reason       Reason
	NamespaceUID types.UID
	// Copies has at most one copy of each claim and directory, ordered by name. In this package, a parameter claim is any Copy.Name.
	Copies []Copy
	// Objects is the backup of the state that has the point's objects. It is zero if the point has only data.
	Objects State
}

// State is a backup of the cluster's state or, with the reason BeforeRestore or BeforeUpdate, the objects that the state keeps under ID.
type State struct {
	ID     string
	Time   time.Time
	Reason Reason
}

// ID returns the name of the point.
func (p Point) ID() string {
	if len(p.Copies) == 0 || p.Objects.Reason == BeforeUpdate {
		return p.Objects.ID
	}
	return p.Copies[0].ID
}

// Time returns the moment after which the point has no data.
func (p Point) Time() time.Time {
	if len(p.Copies) == 0 {
		return p.Objects.Time
	}
	return slices.MaxFunc(p.Copies, byTime).Time
}

// Of returns the copy of a claim, and reports whether the point has one.
func (p Point) Of(claim string) (Copy, bool) {
	i := slices.IndexFunc(p.Copies, func(c Copy) bool { return c.Name() == claim })
	if i < 0 {
		return Copy{}, false
	}
	return p.Copies[i], true
}

func byTime(a, b Copy) int { return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.ID, b.ID)) }

// Group returns the points that the copies of one namespace form, the newest first. states is ordered from old to new.
func Group(copies []Copy, states []State) []Point {
	type kind struct {
		namespace types.UID
		reason    Reason
		isBackup  bool
		batch     string
	}
	var all []Point
	last := map[kind]int{}
	for _, c := range slices.SortedFunc(slices.Values(copies), byTime) {
		k := kind{namespace: c.NamespaceUID, reason: c.Reason, isBackup: c.Form == Backup, batch: c.Batch}
		if i, begun := last[k]; begun && all[i].takes(c) {
			all[i].Copies = append(all[i].Copies, c)
			continue
		}
		last[k] = len(all)
		all = append(all, Point{Reason: c.Reason, NamespaceUID: c.NamespaceUID, Copies: []Copy{c}})
	}
	for i := range all {
		p := &all[i]
		if p.Copies[0].Form == Backup {
			p.Objects = stateAfter(states, p.Time())
		}
		slices.SortFunc(p.Copies, func(a, b Copy) int { return strings.Compare(a.Name(), b.Name()) })
	}
	Sort(all)
	return all
}

// takes reports whether a later copy of the same kind belongs to the point, whose copies are still ordered by time.
func (p Point) takes(c Copy) bool {
	if _, repeated := p.Of(c.Name()); repeated {
		return false
	}
	switch apart := c.Time.Sub(p.Copies[0].Time); {
	case c.Batch == "":
		return apart <= together
	case c.Form == Snapshot: // all updates of a workload have the same batch
		return apart <= updateLasts
	default:
		return true
	}
}

// stateFollows is how long after the backups of volumes a backup of the state still counts as theirs. The state waits for the
// slowest volume of the cluster.
const stateFollows = 12 * time.Hour

// stateAfter returns the backup of the state that has followed the backups of volumes, or zero.
func stateAfter(states []State, t time.Time) State {
	i := slices.IndexFunc(states, func(s State) bool { return !s.Time.Before(t) })
	if i < 0 || states[i].Time.Sub(t) > stateFollows {
		return State{}
	}
	return states[i]
}

// Sort orders points, the newest first.
func Sort(all []Point) {
	slices.SortStableFunc(all, func(a, b Point) int { return cmp.Or(b.Time().Compare(a.Time()), strings.Compare(a.ID(), b.ID())) })
}

// Select returns the points that have wanted claims, with only these claims.
func Select(all []Point, wanted func(claim string) bool) []Point {
	var selected []Point
	for _, p := range all {
		p.Copies = slices.DeleteFunc(slices.Clone(p.Copies), func(c Copy) bool { return !wanted(c.Name()) })
		if len(p.Copies) > 0 {
			selected = append(selected, p)
		}
	}
	Sort(selected)
	return selected
}
