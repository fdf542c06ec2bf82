package walk

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/e2e/walk/rows"
)

// promise has data that were deleted or replaced. The manual promises them for seven days, which is longer than any walk.
type promise struct {
	claim string
	rows  rows.Rows
	// last is the copy that had the data at the last check, if any.
	last dataCopy
}

// checkData runs the checks "data" and "bystander".
func (s *step) checkData() {
	ctx := s.cluster.t.Context()
	began := time.Now()
	defer func() { s.app.checked = began }()
	s.cluster.catalog.scan(ctx)
	s.cluster.snapshotsOf(s.app)
	_, _ = s.cluster.catalog.recoverable(ctx, s.app.name) // reads retained data too; checkPromises reports an error
	for _, w := range s.app.writers {
		e := w.takeEvents()
		for _, j := range e.jumps {
			s.checkJump(w, j)
		}
		for _, damage := range e.damage {
			s.fail(checkData, "%s", damage)
		}
		for _, d := range e.downgrades {
			if !slices.Contains(s.otherVersion, d.claim) {
				s.fail(checkData, "without a warning, version %d has started on the data of version %d in claim %s",
					d.version, d.found, d.claim)
			}
		}
		if s.app.name == bystander && len(e.lostRequests) > 0 && !s.outage {
			s.fail(checkBystander, "%d requests have failed while its node was up; the first: %v", len(e.lostRequests), e.lostRequests[0])
		}
		if s.up && s.exclusive {
			s.checkReported(w, e.firstNumber)
			s.checkRestoredVersion(w, e)
		}
	}
	if !s.up {
		return
	}
	if s.exclusive {
		s.checkCopies()
		s.checkAsides()
		s.checkUndone()
		s.checkSavedObjects()
	}
	s.checkCapacities()
	s.checkPromises()
}

// find returns a copy of a claim with a name, whose acknowledged rows satisfy a condition.
func (s *step) find(claim, name string, fits func(rows.Rows) bool) (dataCopy, error) {
	if directory, isSnapshot := s.app.snapshots[name]; isSnapshot {
		name = directory
	}
	w := s.app.writerOf(claim)
	return s.cluster.catalog.find(s.cluster.t.Context(), s.app.name, claim, name, func(all rows.Rows) bool {
		return fits(w.acknowledgedOf(all))
	})
}

// checkJump checks that each claim whose rows have changed has exactly a copy that a command has named.
func (s *step) checkJump(w *writer, j jump) {
	for i, claim := range w.data() {
		before, after := j.before[i], j.after[i]
		if slices.Equal(before, after) {
			continue
		}
		if s.before.node(claim) != s.lostNode || s.lostNode == "" {
			s.app.promises = append(s.app.promises, promise{claim: claim, rows: before})
		}
		if err := s.justify(claim, after); err != nil {
			check := checkData
			if s.app.name == bystander {
				check = checkBystander
			}
			s.fail(check, "claim %s had the acknowledged rows %v, and now has %v, %s: %v",
				claim, before, after, s.origin(claim, after), err)
		}
	}
	s.checkMoment(w, j.after)
}

// checkMoment checks that each two volumes of a pod are of one moment. held has the rows of each volume.
func (s *step) checkMoment(w *writer, held []rows.Rows) {
	// A restore point from the first write after an accepted mixture holds that mixture, so its restore needs no second warning.
	if slices.ContainsFunc(w.accepted, func(former []rows.Rows) bool { return slices.EqualFunc(former, held, gainedAtMostOneRow) }) {
		return
	}
	passed := true
	names := w.data()
	// The successor of a deleted claim may be empty, and justify has checked all other empty claims.
	counts := func(i int) bool { return len(held[i]) > 0 && !slices.Contains(s.otherMoment, names[i]) }
	for second := range names {
		for first := range second {
			if counts(first) && counts(second) && !rows.SameMoment(held[first], held[second]) {
				s.fail(checkData, "without a warning, the data are of different moments: %s has %v, and %s has %v",
					names[first], held[first], names[second], held[second])
				passed = false
			}
		}
	}
	if passed {
		w.accepted = append(w.accepted, held)
	}
}

func gainedAtMostOneRow(before, after rows.Rows) bool {
	gained := len(after) - len(before)
	return (gained == 0 || gained == 1) && slices.Equal(before, after[:len(before)])
}

// justify returns an error unless a command has allowed a claim to get these rows.
func (s *step) justify(claim string, got rows.Rows) error {
	reasons := errors.New("no command has named these data")
	for _, p := range s.permits[claim] {
		if p.name == noData && len(got) == 0 {
			return nil
		}
		for _, name := range s.copiesIn(p) {
			_, err := s.find(claim, name, func(held rows.Rows) bool { return slices.Equal(held, got) })
			if err == nil {
				return nil
			}
			reasons = errors.Join(reasons, err)
		}
	}
	return reasons
}

// copiesIn returns the names of the copies that a permit allows.
func (s *step) copiesIn(p permit) []string {
	_, isListed := s.app.snapshots[p.name]
	switch {
	case p.name == noData:
		return nil
	case p.isSnapshot && !isListed: // it has come and gone within the round
		return slices.DeleteFunc(s.cluster.catalog.snapshotsSince(s.app.checked), func(directory string) bool {
			return slices.Contains(slices.Collect(maps.Values(s.app.snapshots)), directory)
		})
	default:
		return []string{p.name}
	}
}

// origin says which copy has the rows.
func (s *step) origin(claim string, got rows.Rows) string {
	if len(got) == 0 {
		return "as a new claim does"
	}
	found, err := s.find(claim, anyCopy, func(held rows.Rows) bool { return slices.Equal(held, got) })
	if err != nil {
		return "as no copy does"
	}
	return fmt.Sprintf("as %v does", found)
}

// checkReported checks that each claim has the copy that the last command for it has reported, and only newer rows after it.
func (s *step) checkReported(w *writer, firstNumber int) {
	for _, claim := range w.data() {
		permits := s.permits[claim]
		if len(permits) == 0 || !permits[len(permits)-1].reported {
			continue
		}
		name := permits[len(permits)-1].name
		present := w.present(claim)
		// A claim's own volume may return before the walk has read it: from the trash, or after a restored state has forgotten it.
		// Then checkJump demands the former rows, because no command has named other rows.
		undeleted := slices.ContainsFunc(permits, func(p permit) bool { return p.name == noData })
		forgotten := slices.Contains(s.actions, "restore-state") || slices.Contains(s.actions, "takeover")
		isOnlyCopy := undeleted || forgotten && len(permits) == 1
		if pv := s.before.volume(claim); isOnlyCopy && pv != nil && pv.Name == name {
			continue
		}
		_, err := s.find(claim, name, func(held rows.Rows) bool {
			return present.Continues(held) && (len(present) == len(held) || present[len(held)].Number >= firstNumber)
		})
		if err != nil {
			s.fail(checkData, "a command has reported that claim %s has %s, but it has %v: %v", claim, name, present, err)
		}
	}
}

// checkCopies checks that each new copy has all rows that were acknowledged before its command.
func (s *step) checkCopies() {
	for _, c := range s.copied {
		if _, err := s.find(c.claim, c.name, func(held rows.Rows) bool { return held.Continues(c.rows) }); err != nil {
			s.fail(checkData, "the copy %s of claim %s lacks some of the acknowledged rows %v: %v", c.name, c.claim, c.rows, err)
		}
	}
}

// checkRestoredVersion checks that the template has returned together with the data.
func (s *step) checkRestoredVersion(w *writer, e events) {
	if s.restoredVersions[w] == 0 || len(e.jumps) == 0 || len(s.otherVersion) > 0 {
		return
	}
	// A backup during a bad update may hold the broken version. That version cannot run, so the user or a rollback has replaced it.
	if s.app.isBroken(s.restoredVersions[w]) {
		return
	}
	if last, _, _ := w.state(); last.Version != s.restoredVersions[w] {
		s.fail(checkData, "without a warning, version %d runs after the restore of version %d", last.Version, s.restoredVersions[w])
	}
}

// checkAsides checks that each claim from a restore with --as has had exactly its copy.
func (s *step) checkAsides() {
	for _, c := range s.asides {
		exported, err := readArchive(filepath.Join(s.cluster.dir, c.file))
		got := s.app.writerOf(c.claim).acknowledgedOf(exported.rows)
		if err == nil {
			_, err = s.find(c.claim, c.name, func(held rows.Rows) bool { return slices.Equal(held, got) })
		}
		if err != nil {
			s.fail(checkData, "the new claim for the copy %s of claim %s has %v: %v", c.name, c.claim, got, err)
		}
	}
}

// checkUndone checks that the claims have their former rows after the undo of a restore.
func (s *step) checkUndone() {
	for _, c := range s.undone {
		if present := s.app.writerOf(c.claim).present(c.claim); !present.Continues(c.rows) {
			s.fail(checkData, "claim %s had %v before a restore, and has %v after its undo", c.claim, c.rows, present)
		}
	}
}

// checkCapacities checks that the pods have the space that their claims report. A small ext4 takes up to half of it.
func (s *step) checkCapacities() {
	v := s.cluster.look(s.app)
	for _, name := range s.app.claims() {
		has := s.app.writerOf(name).volume(name).Capacity
		if c := v.claim(name); c != nil && has < c.Status.Capacity.Storage().Value()/2 {
			s.fail(checkTruth, "claim %s reports %v, but its pod has %d MiB", name, c.Status.Capacity.Storage(), has>>20)
		}
	}
}

// hasGivenUp reports whether the user has destroyed the data of a promise in this step.
func (s *step) hasGivenUp(p promise) bool {
	switch {
	case p.claim != hostDirectory:
		return s.purged || s.lostNode != "" && p.last.node == s.lostNode
	case p.last.name == formerFiles:
		return s.removedFormer
	default: // the directory itself has had them
		return s.lostDirectory
	}
}

// checkPromises checks that the nodes offer all data that were deleted or replaced.
func (s *step) checkPromises() {
	a := s.app
	a.promises = slices.DeleteFunc(a.promises, s.hasGivenUp)
	var broken []string
	var offered []dataCopy
	err := s.cluster.await(remedyTime, func() (err error) {
		offered, err = s.cluster.catalog.recoverable(s.cluster.t.Context(), a.name)
		if err != nil || !hasDirectory(s.cluster, a) {
			return err
		}
		former, err := s.cluster.catalog.offeredDirectories(s.cluster.t.Context())
		offered = append(offered, former...)
		return err
	})
	if err != nil {
		s.fail(checkData, "the deleted data cannot be read: %v", err)
		return
	}
	a.promises = slices.DeleteFunc(a.promises, func(p promise) bool { return len(p.rows) == 0 })
	for i := range a.promises {
		p := &a.promises[i]
		w := a.writerOf(p.claim)
		has := func(c dataCopy) bool { return c.claim == p.claim && w.acknowledgedOf(c.rows).Continues(p.rows) }
		if j := slices.IndexFunc(offered, has); j >= 0 {
			p.last = offered[j]
		} else if w.present(p.claim).Continues(p.rows) {
			p.last = dataCopy{node: s.cluster.look(a).node(p.claim)}
		} else {
			broken = append(broken, fmt.Sprintf("the rows %v of claim %s; %s", p.rows, p.claim, s.fate(p.claim, has)))
			p.rows = nil
		}
	}
	for _, data := range broken {
		s.fail(checkData, "no node offers the data that were deleted or replaced: %s", data)
	}
}

// fate says what has become of the last copy in the trash that satisfies a condition.
func (s *step) fate(claim string, has func(dataCopy) bool) string {
	seen := slices.DeleteFunc(s.cluster.catalog.onNodes(s.app.name, claim), func(c dataCopy) bool { return c.place == snapshotDir })
	i := slices.IndexFunc(seen, has)
	if i < 0 {
		// A copy may be removed before the walk has read it.
		removals := s.cluster.removalsSince(s.app.checked, "claim "+s.app.name+"/"+claim)
		return "the walk has never seen them in the trash; " + strings.Join(removals, "; ")
	}
	return fmt.Sprintf("they were in %v; %s", seen[i], strings.Join(s.cluster.removalsSince(s.app.checked, seen[i].name+`"`), "; "))
}
