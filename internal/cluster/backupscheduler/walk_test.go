package backupscheduler

import (
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/walk"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// operations are the names under which faults can be injected.
var operations = []string{
	"id", "create", "current key", "unlock", "snapshots", "backup", "dump", "check", "forget", "prune",
	"node backup", "node restore", "node drill", "has data", "commit",
}

// walker changes a bed at random, and watches what the scheduler removes.
type walker struct {
	*bed
	rand *walk.Walk
	// wrongClock says whether the clock is ever set back.
	wrongClock bool
	history    []string

	// The bed's lock guards the rest.

	// acknowledged has SERIES/ID for each backup that the catalog has listed as recorded and consistent.
	acknowledged map[string]bool
	// forgetting has the series that a user has asked this control plane to forget.
	forgetting map[string]bool
	removed    int
}

// TestWalk runs months of backups with faults of every kind. The newest good backup of a volume or of the
// state never goes, unless a user asks for that; and once the faults stop, every volume can be restored.
func TestWalk(t *testing.T) {
	walk.Plan{Seeds: 8, Replay: true}.Run(t, func(t *testing.T, r *walk.Walk) {
		w := &walker{
			bed:          newBed(t),
			rand:         r,
			wrongClock:   r.Seed%2 == 1,
			acknowledged: map[string]bool{},
			forgetting:   map[string]bool{},
		}
		w.awaitTurn = awaitSlot
		w.beforeForget = w.checkRemovalLocked
		w.afterCommit = w.noteCommitLocked
		defer func() {
			if t.Failed() {
				t.Log("the last steps:\n" + strings.Join(w.history[max(len(w.history)-25, 0):], "\n"))
			}
		}()
		w.configure()
		w.addNode("n2", "10Gi")
		w.addClaim("a", "n1")
		w.addClaim("b", "n2")
		shortLives(w.bed, "c", backupcatalog.Successors+3) // the steps rarely create a claim so often
		w.set("backup-schedule", "0 3 * * *", "backup-drill-schedule", "0 5 * * 0", "backup-keep-daily", "1")
		w.lead()
		for i := 0; i < 250 && !t.Failed(); i++ {
			w.step()
		}
		if !t.Failed() {
			w.finish()
		}
	})
}

// awaitSlot sleeps until the action's own nanosecond of a millisecond. Fake time advances only when all goroutines wait, so
// concurrent actions run one by one, in the same order in each run. Equal actions share a slot, but only reads can be equal.
func awaitSlot(action string) {
	slot := time.Duration(crc32.ChecksumIEEE([]byte(action))) % time.Millisecond
	next := time.Now().Truncate(time.Millisecond).Add(time.Millisecond + slot)
	time.Sleep(time.Until(next))
}

// checkRemovalLocked checks the invariant before snapshots are removed.
func (w *walker) checkRemovalLocked(series string, r *fakeRepository, ids []string) {
	w.removed += len(ids)
	var newestGood, newestAcknowledged fakeSnapshot
	for _, s := range r.snapshots {
		if s.good {
			newestGood = s
		}
		if w.acknowledged[series+"/"+s.ID] {
			newestAcknowledged = s
		}
		if slices.Contains(s.Tags, "mine") && slices.Contains(ids, s.ID) {
			w.Errorf("%s: snapshot %s is removed, which a user has added", series, s.ID)
		}
	}
	if w.forgetting[series] || w.mayEndLocked(series) {
		return
	}
	if slices.Contains(ids, newestAcknowledged.ID) {
		w.Errorf("%s: %v are removed, and with them the newest acknowledged backup", series, ids)
	}
	// Of a backup whose result was lost, only the tag and the time tell that it is the newest good backup.
	recognizable := !w.wrongClock && !slices.Contains(newestGood.Tags, job.FirstPass)
	if recognizable && slices.Contains(ids, newestGood.ID) {
		w.Errorf("%s: %v are removed, and with them the newest good backup %s", series, ids, newestGood.ID)
	}
}

// mayEndLocked reports whether a claim was deleted, and created again so often that its series may end. The
// series of the first volume with the claim's name never does.
func (w *walker) mayEndLocked(series string) bool {
	claim, uid := claimAndVolume(series)
	isFirst := true
	later := map[int]bool{}
	for name := range w.repositories {
		switch otherClaim, otherUID := claimAndVolume(name); {
		case otherClaim != claim:
		case otherUID < uid:
			isFirst = false
		case otherUID > uid:
			later[otherUID] = true
		}
	}
	return !isFirst && len(later) >= backupcatalog.Successors
}

// claimAndVolume returns the claim of a series, and the number in its volume's UID.
func claimAndVolume(series string) (claim string, uid int) {
	claim, rest, _ := strings.Cut(series, "_uid")
	_, _ = fmt.Sscanf(rest, "%d", &uid) // the state has none
	return claim, uid
}

func (w *walker) noteCommitLocked(c store.Command) {
	w.rand.Record(walk.Command(c))
	for _, change := range c.Changes {
		if change.Key.Resource != backupcatalog.Resource {
			continue
		}
		var s backupcatalog.Series
		if change.Op == store.Put {
			var err error
			if s, err = record.Decode[backupcatalog.Series](change.Record); err != nil {
				w.Error(err)
			}
		}
		w.acknowledgeLocked(s)
		if !s.Forget.Pending() {
			delete(w.forgetting, change.Key.Name)
		}
	}
}

func (w *walker) acknowledgeLocked(s backupcatalog.Series) {
	for _, g := range s.Generations {
		if g.Consistent && !g.Found {
			w.acknowledged[s.Name+"/"+g.ID] = true
		}
	}
}

func oneOf[T any](r *walk.Walk, choices ...T) T { return choices[r.IntN(len(choices))] }

func (w *walker) note(format string, args ...any) {
	w.history = append(w.history, w.clock().Format(time.DateTime)+" "+fmt.Sprintf(format, args...))
}

// step takes one random action, and lets so little time pass that tasks are often still running at the next.
func (w *walker) step() {
	oneOf(w.rand,
		w.passDays, w.passDays, w.passDays, w.passDays, w.passDays, w.passDays, w.passDays, w.passDays,
		w.breakSomething, w.breakSomething, w.repair, w.repair, w.repair, w.changeMode, w.changeMode,
		w.changeLeader, w.changeLeader, w.changeSettings, w.changeClaims, w.ask, w.meddle, w.disaster,
	)()
	// Tasks act about whole seconds after an action, so the odd milliseconds keep the next action apart.
	pass(time.Duration(w.rand.IntN(40))*time.Second + 7*time.Millisecond)
}

func (w *walker) passDays() {
	d := oneOf(w.rand, 13*time.Hour, day, day, day, 2*day, 9*day, 40*day)
	if w.wrongClock && w.rand.IntN(6) == 0 {
		d = oneOf(w.rand, -2*time.Hour, -3*day, -400*day, 400*day)
	}
	w.note("the clock jumps by %v", d)
	w.jump(d)
	pass(time.Minute - time.Duration(w.clock().Second())*time.Second) // until the loop looks at the clock
}

func (w *walker) breakSomething() {
	switch w.rand.IntN(8) {
	case 0:
		w.note("the disk is not mounted")
		w.stopLeader() // no check can notice that the disk goes in the middle of a task
		w.locked(func() { w.unmounted = true })
		w.lead()
	case 1:
		w.note("n1 is down")
		w.locked(func() { w.down["n1"] = true })
	case 2, 3:
		w.note("the results of backups are lost")
		w.inject("node backup", fault{err: errInjected, afterEffect: true})
	default:
		operation := oneOf(w.rand, operations...)
		f := fault{err: errInjected, afterEffect: w.rand.IntN(2) == 0}
		w.note("%s fails: %+v", operation, f)
		w.inject(operation, f)
	}
}

func (w *walker) repair() {
	w.note("everything is repaired")
	w.locked(func() {
		clear(w.faults)
		clear(w.down)
		w.unmounted = false
	})
}

func (w *walker) changeMode() {
	mode := oneOf(w.rand, fromClone, firstPassOnly, backupMode(w.rand.IntN(int(backupModes))))
	w.note("backups end in mode %d", mode)
	w.locked(func() { w.mode = mode })
}

func (w *walker) changeLeader() {
	w.note("the leader changes")
	w.lead()
}

func (w *walker) changeSettings() {
	pairs := []string{
		"backup-keep-daily", oneOf(w.rand, "0", "0", "1", "7"),
		"backup-keep-weekly", oneOf(w.rand, "0", "0", "0", "4"),
		"backup-keep-monthly", oneOf(w.rand, "0", "0", "0", "12"),
		"backup-retention", oneOf(w.rand, "true", "true", "true", "true", "false"),
	}
	w.note("settings %v", pairs)
	w.set(pairs...)
}

// volumes returns the current series of the claims.
func (w *walker) volumes() []*backupcatalog.Entry {
	return slices.DeleteFunc(w.view().Claims(), func(e *backupcatalog.Entry) bool { return !e.Current() })
}

func (w *walker) changeClaims() {
	e := oneOf(w.rand, w.volumes()...)
	if w.rand.IntN(3) > 0 {
		text := oneOf(w.rand, "", "", "0 */6 * * *", claims.Never)
		w.note("%s gets the schedule %q", e.Name, text)
		w.schedule(e.Claim.Name, text)
		return
	}
	w.note("the claim of %s is deleted and created again", e.Name)
	w.stopLeader() // the state's backup must not fall between the two
	w.deleteClaim(e.Name)
	w.addClaim(e.Claim.Name, e.Node)
	w.lead()
}

// ask makes a request as a user does. Its commit may be hit by a fault.
func (w *walker) ask() {
	e := oneOf(w.rand, w.view().Claims()...)
	kind := oneOf(w.rand,
		wherryv1.BackupTask_BACKUP_TASK_BACKUP, wherryv1.BackupTask_BACKUP_TASK_DRILL,
		wherryv1.BackupTask_BACKUP_TASK_FORGET, wherryv1.BackupTask_BACKUP_TASK_CLOSE)
	w.note("%v for %s", kind, e.Name)
	_, err := w.scheduler.submit(w.Context(), &wherryv1.RunBackupsRequest{Task: kind, Series: []string{e.Name}})
	// Not before the request: a task's commit could come in between and clear the mark.
	if kind == wherryv1.BackupTask_BACKUP_TASK_FORGET {
		w.locked(func() { w.forgetting[e.Name] = true })
	}
	if err != nil && !errors.Is(err, errInjected) {
		w.Fatal(err)
	}
}

// meddle restores a generation, or changes a repository behind the cluster's back.
func (w *walker) meddle() {
	e := oneOf(w.rand, w.volumes()...)
	if len(e.Generations) == 0 {
		return
	}
	id := oneOf(w.rand, e.Generations...).ID
	switch w.rand.IntN(3) {
	case 0:
		w.note("%s is restored from %s", e.Name, id)
		w.requestRestore(e.Name, e.Name, id)
	case 1:
		w.note("a user adds a snapshot to %s", e.Name)
		w.locked(func() { w.repositories[e.Name].add(w.clock(), "mine", "", false) })
	default:
		w.note("%s loses its newest snapshot", e.Name)
		w.stopLeader() // a removal that has been decided cannot know of the loss
		w.locked(func() { w.repositories[e.Name].drop(e.Generations[len(e.Generations)-1].ID) })
		w.lead()
	}
}

// disaster restores the control plane, perhaps as of an earlier time and with blank nodes.
func (w *walker) disaster() {
	if w.rand.IntN(2) == 0 {
		return
	}
	at := oneOf(w.rand, time.Time{}, w.clock().Add(-3*day))
	err := w.restoreControlPlane(at)
	w.note("the control plane is restored as of %v: %v", at, err)
	if err == nil {
		entries := w.view().Entries
		w.locked(func() {
			clear(w.forgetting)
			clear(w.acknowledged)
			for _, e := range entries {
				w.acknowledgeLocked(e.Series)
			}
		})
		if w.rand.IntN(2) == 0 {
			w.addNode("n1", "10Gi")
		}
	}
	w.lead()
}

// finish ends the faults, and checks that backups, retention and restores work.
func (w *walker) finish() {
	w.repair()
	w.locked(func() {
		w.mode = fromClone
		// Real locks become stale after 30 minutes. A restored catalog does not know of the later ones.
		for _, r := range w.repositories {
			r.locked = false
		}
	})
	for _, e := range w.volumes() {
		w.write(e.Name, "some data")
	}
	w.lead()
	pass(10 * time.Minute)
	w.equal("the recovery is unfinished", w.view().Recovery != nil, false)
	for _, e := range w.volumes() {
		w.write(e.Name, "the last data")
		w.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, e.Name)
		pass(2 * time.Minute)
		latest := w.entry(e.Name)
		if latest.Backup.Error != "" || latest.Backup.Pending() {
			w.Fatalf("the last backup of %s: %+v", e.Name, latest.Backup)
		}
		w.write(e.Name, "a mistake")
		recorded := slices.DeleteFunc(latest.Generations, func(g backupcatalog.Generation) bool { return g.Found })
		w.requestRestore(e.Name, e.Name, recorded[len(recorded)-1].ID)
		pass(time.Minute)
		w.equal("the restored data of "+e.Name, w.read(e.Name), e.Node+":the last data")
	}
	w.stopLeader()
	if w.removed == 0 {
		w.Error("no snapshot was ever removed, so the walk has checked nothing")
	}
}
