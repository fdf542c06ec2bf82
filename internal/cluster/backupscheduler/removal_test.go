package backupscheduler

import (
	"fmt"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
)

// fourNights returns a series with the consistent backups 1 to 4, of which the settings keep two.
func fourNights(b *bed) string {
	series := b.addClaim("data", "n1")
	for night := 1; night <= 4; night++ {
		b.backUp(series, fmt.Sprint("night ", night), fromClone)
	}
	return series
}

// removalCase is what a task that removes backups leaves of fourNights.
type removalCase struct {
	name    string
	arrange func(b *bed, series string)
	// stored and listed are the snapshots in the repository and in the catalog.
	stored, listed string
	failure        string
	// locked is the mark in the catalog. garbage means that the repository has not been pruned.
	locked, garbage bool
}

func (c removalCase) check(b *bed, series string, t backupcatalog.Task) {
	b.Helper()
	b.equal("snapshots in the repository", b.stored(series), c.stored)
	b.equal("generations in the catalog", b.listed(series), c.listed)
	b.says("error of the task", t.Error, c.failure)
	b.equal("the catalog expects a lock", b.entry(series).Locked, c.locked)
	if r := b.repositories[series]; r != nil {
		b.equal("the repository has garbage", r.garbage, c.garbage)
	}
}

func injecting(operation string, f fault) func(*bed, string) {
	return func(b *bed, _ string) { b.inject(operation, f) }
}

func backingUp(modes ...backupMode) func(*bed, string) {
	return func(b *bed, series string) {
		for _, mode := range modes {
			b.backUp(series, "later", mode)
		}
	}
}

// losingResults makes backups whose results do not reach the leader, and then a backup that does.
func losingResults(lost []backupMode, last ...backupMode) func(*bed, string) {
	return func(b *bed, series string) {
		b.inject("node backup", fault{err: errInjected, afterEffect: true})
		backingUp(lost...)(b, series)
		b.inject("node backup", fault{})
		backingUp(last...)(b, series)
	}
}

func TestRetain(t *testing.T) {
	const all = "1 2 3 4"
	for _, c := range []removalCase{
		{name: "old generations go", arrange: backingUp(), stored: "3 4", listed: "3 4"},
		{
			name:    "the newest stays although the settings keep nothing",
			arrange: func(b *bed, _ string) { b.set("backup-keep-daily", "0") },
			stored:  "4", listed: "4",
		},
		{
			name:    "time alone removes nothing more",
			arrange: func(b *bed, _ string) { b.jump(3000 * day) },
			stored:  "3 4", listed: "3 4",
		},
		{
			name:    "inconsistent backups do not displace consistent backups",
			arrange: backingUp(firstPassOnly, firstPassOnly, firstPassOnly),
			stored:  "3 4 6 7", listed: "3 4 6 7",
		},
		{
			name:    "backups that the repository lacks displace nothing",
			arrange: backingUp(lostSnapshot, lostSnapshot),
			stored:  "3 4", listed: "3 4 6", // the newest stays listed, so that drills and restores miss it
		},
		{
			name:    "a superseded first pass goes",
			arrange: backingUp(inTwoPasses),
			stored:  "4 6", listed: "4 6",
		},
		{
			name:    "a recorded first pass is not superseded by the next backup",
			arrange: backingUp(quiet, fromClone),
			stored:  "5 6", listed: "5 6",
		},
		{
			name:    "unrecorded backups are found, and displace no recorded backup",
			arrange: losingResults([]backupMode{fromClone, fromClone}, fromClone),
			stored:  "4 6 7", listed: "4 6 7",
		},
		{
			name:    "inconsistent backups do not displace a consistent backup that was only found",
			arrange: losingResults([]backupMode{fromClone}, firstPassOnly, firstPassOnly),
			stored:  "3 4 5 6 7", listed: "3 4 5 6 7",
		},
		{
			name:    "a snapshot that was added by hand stays",
			arrange: func(b *bed, series string) { b.repositories[series].add(time.Now(), "mine", "", true) },
			stored:  "3 4 5", listed: "3 4",
		},
		{
			name:    "after a full disk only the remains go",
			arrange: backingUp(diskFull),
			stored:  all, listed: all,
		},
		{
			name: "nothing expires after a failed drill",
			arrange: func(b *bed, series string) {
				b.inject("node drill", fault{err: errInjected})
				b.do(view.drill, series)
			},
			stored: all, listed: all,
		},
		{
			name: "nothing expires after the claim was deleted", arrange: (*bed).deleteClaim, stored: all,
			listed: all,
		},
		{
			name:    "the disk is not mounted",
			arrange: func(b *bed, _ string) { b.unmounted = true },
			stored:  all, listed: all, failure: restic.ErrMissing.Error(),
		},
		{
			name:    "another disk is mounted",
			arrange: func(b *bed, _ string) { b.repositories[job.StateRepository].id = "other" },
			stored:  all, listed: all, failure: "has another repository than before",
		},
		{
			name:    "the repository was deleted",
			arrange: func(b *bed, series string) { delete(b.repositories, series) },
			listed:  all, failure: errGone.Error(),
		},
		{
			name:    "the list fails",
			arrange: injecting("snapshots", fault{err: errInjected}),
			stored:  all, listed: all, failure: "injected",
		},
		{
			name:    "forget fails",
			arrange: injecting("forget", fault{err: errInjected}),
			stored:  all, listed: all, failure: "injected", locked: true,
		},
		{
			name:    "prune fails",
			arrange: injecting("prune", fault{err: errInjected}),
			stored:  "3 4", listed: "3 4", failure: "injected", locked: true, garbage: true,
		},
		{
			name:    "the lock of a user's restic is respected",
			arrange: func(b *bed, series string) { b.repositories[series].locked = true },
			stored:  all, listed: all, failure: restic.ErrLocked.Error(),
		},
		{
			name: "a second attempt removes the lock and the garbage of the first",
			arrange: func(b *bed, series string) {
				b.inject("forget", fault{err: errInjected, afterEffect: true})
				b.do(view.retain, series)
				b.inject("forget", fault{})
			},
			stored: "3 4", listed: "3 4",
		},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			c.arrange(b, series)
			b.do(view.retain, series)
			c.check(b, series, b.entry(series).Retention)
			b.equal("the catalog says that the disk is full", b.entry(series).Full, false)
		})
	}
}

func TestRemovalNeedsTheLead(t *testing.T) {
	run(t, "writes fail", func(b *bed) {
		series := fourNights(b)
		b.inject("commit", fault{err: errInjected})
		b.says("retain", messageOf(b.view().retain(b.Context(), b.entry(series))), "injected")
		b.equal("snapshots", b.stored(series), "1 2 3 4")
	})
}

// TestRetentionSurvivesChangeOfLeader cuts the task off before and after each of its steps.
func TestRetentionSurvivesChangeOfLeader(t *testing.T) {
	for cut := stepTime / 2; cut < 16*stepTime; cut += stepTime {
		run(t, cut.String(), func(b *bed) {
			series := fourNights(b)
			b.lead()
			pass(cut)
			b.lead()
			pass(2 * time.Minute)
			removalCase{stored: "3 4", listed: "3 4"}.check(b, series, b.entry(series).Retention)
			b.equal("the repository is locked", b.repositories[series].locked, false)
		})
	}
}

func TestForget(t *testing.T) {
	const all = "1 2 3 4"
	for _, c := range []removalCase{
		{name: "everything goes", arrange: backingUp()},
		{
			name: "also what no leader has recorded",
			arrange: func(b *bed, series string) {
				b.repositories[series].add(b.clock(), job.FirstPass, "", false)
				b.repositories[series].add(b.clock(), job.Consistent, "", true)
			},
		},
		{
			name:    "a snapshot that was added by hand stays",
			arrange: func(b *bed, series string) { b.repositories[series].add(time.Now(), "mine", "", true) },
			stored:  "5",
		},
		{
			name:    "the repository was deleted",
			arrange: func(b *bed, series string) { delete(b.repositories, series) },
		},
		{
			name:    "the disk is not mounted",
			arrange: func(b *bed, _ string) { b.unmounted = true },
			stored:  all, listed: all, failure: restic.ErrMissing.Error(),
		},
		{
			name:    "the server refuses",
			arrange: injecting("forget", fault{err: errInjected}),
			stored:  all, listed: all, failure: "injected", locked: true,
		},
		{
			name:    "prune fails",
			arrange: injecting("prune", fault{err: errInjected}),
			failure: "injected", locked: true, garbage: true,
		},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			other := b.addClaim("other", "n1")
			b.backUp(other, "other", fromClone)
			b.deleteClaim(series)
			c.arrange(b, series)
			b.request(wherryv1.BackupTask_BACKUP_TASK_FORGET, series)
			b.do(view.forget, series)
			b.equal("snapshots of another claim", b.stored(other), "1")
			if c.failure != "" {
				c.check(b, series, b.entry(series).Forget)
				return
			}
			b.equal("snapshots", b.stored(series), c.stored)
			b.equal("the record exists", b.view().Find(series) != nil, false)
		})
	}
}

func TestBackupsOfDeletedClaimStay(t *testing.T) {
	run(t, "while a new claim of that name is backed up", func(b *bed) {
		former := fourNights(b)
		b.deleteClaim(former)
		b.set("backup-schedule", "0 3 * * *")
		present := b.addClaim("data", "n1")
		b.lead()
		for range 6 {
			b.jump(day)
			pass(3 * time.Minute)
		}
		b.equal("snapshots of the deleted claim", b.stored(former), "1 2 3 4")
		b.equal("snapshots of the new claim", b.stored(present), "5 6")
	})
}
