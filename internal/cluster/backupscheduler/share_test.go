package backupscheduler

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const everyMinute = "* * * * *"

// TestLimitOfBackups lets an editor try for an hour to get more than two backups of a large claim.
func TestLimitOfBackups(t *testing.T) {
	const minutes = 60
	for _, c := range []struct {
		name string
		// try returns how many uploads it has caused.
		try   func(*bed) int
		least int
	}{
		{
			name: "a claim that is created again and again",
			try: func(b *bed) (uploads int) {
				for range minutes / 2 {
					series := b.addClaim("data", "n1")
					b.schedule("data", everyMinute)
					pass(2 * time.Minute)
					uploads += len(b.entry(series).Generations)
					b.deleteClaim(series)
				}
				return uploads
			},
		},
		{
			name: "small claims that take turns in its pod", least: 1,
			try: func(b *bed) int {
				large := b.addClaim("large", "n1")
				for i := range minutes / 5 {
					b.addClaim(fmt.Sprint("small", i), "n1")
				}
				pass(time.Hour)
				for i := range minutes / 5 {
					pod := fmt.Sprint("pod", b.objects) // as addPod names it
					b.addPod(corev1.PodRunning, "large", fmt.Sprint("small", i))
					b.schedule(fmt.Sprint("small", i), everyMinute)
					pass(5 * time.Minute)
					b.delete("pods", shop, pod)
				}
				return len(b.entry(large).Generations)
			},
		},
		{
			name: "backups that are withdrawn before their end", least: 1,
			try: func(b *bed) int {
				series := fourNights(b)
				b.jump(time.Hour)
				b.locked(func() { clear(b.given) })
				for range minutes {
					b.scheduleAtOnce(series, everyMinute)
					pass(stepTime / 2)
					b.scheduleAtOnce(series, claims.Never)
					pass(time.Minute - stepTime/2)
				}
				b.stopLeader()
				return len(b.given["n1"])
			},
		},
	} {
		run(t, c.name, func(b *bed) {
			b.set("backup-retention", "false")
			b.lead()
			if uploads := c.try(b); uploads < c.least || uploads > 2 {
				b.Errorf("got %d uploads, want %d to 2", uploads, c.least)
			}
		})
	}
}

// scheduleAtOnce changes the schedule of the claim "data", and wakes the loop by a write of its volume.
func (b *bed) scheduleAtOnce(series, text string) {
	b.schedule("data", text)
	b.put("persistentvolumes", b.entry(series).Volume)
}

// shortLives creates a claim n times, backs it up and deletes it. It returns the series.
func shortLives(b *bed, name string, n int) []string {
	var all []string
	for range n {
		series := b.addClaim(name, "n1")
		b.backUp(series, "text", fromClone)
		b.deleteClaim(series)
		all = append(all, series)
	}
	return all
}

func TestSeriesOfRecreatedClaimEnd(t *testing.T) {
	eight := func(b *bed) []string { return shortLives(b, "data", 8) }
	for _, c := range []struct {
		name    string
		arrange func(*bed) []string
		// after is the time since the last backup. want has a + for each series that stays.
		after time.Duration
		want  string
	}{
		{name: "the first and the last five stay", arrange: eight, after: 400 * day, want: "+--+++++"},
		{name: "each stays for a week", arrange: eight, after: day, want: "+-++++++"},
		{
			name: "not while retention is off", after: 400 * day, want: "++++++++",
			arrange: func(b *bed) []string {
				b.set("backup-retention", "false")
				return eight(b)
			},
		},
		{
			name: "a claim that has lived for a week stays", after: 400 * day, want: "++-+++++",
			arrange: func(b *bed) []string {
				all := append(shortLives(b, "data", 1), b.addClaim("data", "n1"))
				b.jump(6 * day)
				b.backUp(all[1], "text", fromClone)
				b.deleteClaim(all[1])
				return append(all, shortLives(b, "data", 6)...)
			},
		},
		{
			name: "claims with other names displace nothing", after: 400 * day, want: "++++++++",
			arrange: func(b *bed) []string { return append(shortLives(b, "data", 3), shortLives(b, "other", 5)...) },
		},
		{
			name: "later claims without a consistent backup displace nothing", after: 400 * day, want: "++++++++",
			arrange: func(b *bed) []string {
				all := shortLives(b, "data", 3)
				for range 5 {
					series := b.addClaim("data", "n1")
					b.backUp(series, "text", firstPassOnly)
					b.deleteClaim(series)
					all = append(all, series)
				}
				return all
			},
		},
		{
			name: "a claim that was brought back stays", after: 400 * day, want: "++-+++++",
			arrange: func(b *bed) []string {
				all := append(shortLives(b, "data", 1), b.addClaim("data", "n1"))
				b.backUp(all[1], "text", fromClone)
				for _, kind := range []claims.TransferKind{claims.Undelete, claims.Move} {
					v := b.entry(all[1]).Volume.DeepCopy()
					v.Annotations[claims.TransferAnnotation] = fmt.Sprintf(`{"id": "a", "kind": %q, "state": "Done"}`, kind)
					b.put("persistentvolumes", v)
					b.backUp(all[1], "text", fromClone)
				}
				b.deleteClaim(all[1])
				return append(all, shortLives(b, "data", 6)...)
			},
		},
		{
			name: "far smaller claims displace nothing", after: 400 * day, want: "++-+++++",
			arrange: func(b *bed) []string {
				all := append(shortLives(b, "data", 1), b.addClaim("data", "n1"))
				b.backUp(all[1], "text text", fromClone)
				b.backUp(all[1], "t", fromClone) // the editor empties it first
				b.deleteClaim(all[1])
				return append(all, shortLives(b, "data", 6)...)
			},
		},
		{
			name: "claims of half the size do", after: 400 * day, want: "+-+++++",
			arrange: func(b *bed) []string {
				all := append(shortLives(b, "data", 1), b.addClaim("data", "n1"))
				b.backUp(all[1], "texttext", fromClone)
				b.deleteClaim(all[1])
				return append(all, shortLives(b, "data", 5)...)
			},
		},
		{
			name: "a claim of unknown size stays", after: 400 * day, want: "++-+++++",
			arrange: func(b *bed) []string {
				all := append(shortLives(b, "data", 1), b.addClaim("data", "n1"))
				b.backUp(all[1], "", fromClone)
				b.deleteClaim(all[1])
				return append(all, shortLives(b, "data", 6)...)
			},
		},
		{
			name: "the source of a restore stays", after: 400 * day, want: "++-+++++",
			arrange: func(b *bed) []string {
				all := eight(b)
				target := b.entry(b.addClaim("old", "n1"))
				request := claims.Transfer{Kind: claims.Restore, Series: all[1], Snapshot: snapshotID(1), Evict: true}
				v, err := claims.Begin(target.Volume, "n1", request)
				b.no(err)
				b.put("persistentvolumes", v)
				return all
			},
		},
	} {
		run(t, c.name, func(b *bed) {
			all := c.arrange(b)
			b.jump(c.after)
			b.lead()
			pass(5 * time.Minute)
			var got strings.Builder
			for _, series := range all {
				listed := b.view().Find(series) != nil
				switch {
				case listed && b.stored(series) != "":
					got.WriteString("+")
				case !listed && b.stored(series) == "":
					got.WriteString("-")
				}
			}
			b.equal("series", got.String(), c.want)
		})
	}
}

func TestFailedEndOfSeriesBacksOff(t *testing.T) {
	run(t, "on an append-only server", func(b *bed) {
		second := shortLives(b, "data", 7)[1]
		b.jump(30 * day)
		b.inject("forget", fault{err: errInjected})
		b.lead()
		pass(30 * time.Minute)
		b.equal("attempts", b.entry(second).Forget.Failures, 1)
	})
}

func TestShareOfDeletedClaims(t *testing.T) {
	run(t, "new claims wait for the administrator", func(b *bed) {
		old := fourNights(b)
		var deleted []string
		for i := range backupcatalog.MaxDeleted {
			deleted = append(deleted, shortLives(b, fmt.Sprint("claim", i), 1)...)
		}
		b.equal("backups of the last claim within the share", b.stored(deleted[len(deleted)-1]), "1")
		b.says("another namespace", messageOf(b.view().CheckShare("office")), "")
		b.backUp(old, "text", fromClone)
		b.says("an old claim", b.entry(old).Backup.Error, "")

		admitted := b.addClaim("admitted", "n1")
		b.backUp(admitted, "text", fromClone)
		b.says("a new claim", b.entry(admitted).Backup.Error, "has the backups of 50 deleted claims")
		b.equal("it has a repository", b.repositories[admitted] != nil, false)
		b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, admitted)
		b.backUp(admitted, "text", fromClone)
		b.says("on request", b.entry(admitted).Backup.Error, "")

		restored := b.addClaim("restored", "n1")
		v := b.entry(restored).Volume.DeepCopy()
		v.Annotations[claims.TransferAnnotation] = `{"id": "a", "kind": "Undelete", "state": "Done"}`
		b.put("persistentvolumes", v)
		b.backUp(restored, "text", fromClone)
		b.says("a claim that was brought back", b.entry(restored).Backup.Error, "")

		b.do(view.forget, deleted[0])
		next := b.addClaim("next", "n1")
		b.backUp(next, "text", fromClone)
		b.says("after a series was removed", b.entry(next).Backup.Error, "")
	})
}

// An editor withdraws each backup before it counts as long, and has the next claim due by then.
func TestWithdrawnBackupsDelayNoOtherNamespace(t *testing.T) {
	run(t, "on their node", func(b *bed) {
		const count = 10
		other := b.addClaimIn("office", "data", "n1")
		name := func(turn int) string { return fmt.Sprint("claim", turn%count) }
		for i := range count {
			b.addClaim(name(i), "n1")
		}
		b.backUp(other, "text", fromClone)
		b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, other)
		withdrawal, cancel := context.WithCancelCause(b.Context())
		cancel(errObsolete)
		for turn := range 3 * count {
			b.schedule(name(turn), everyMinute)
			first := planBackups(b.view())[0]
			if first.id == "backup "+other {
				b.equal("turns of the editor", turn, 1)
				return
			}
			b.jump(longAfter - time.Minute)
			b.schedule(name(turn), claims.Never)
			b.says("the withdrawn backup", messageOf(first.run(withdrawal)), "canceled")
		}
		b.Error("the other namespace has had no turn in two hours")
	})
}

// TestLargeClaimsBlockNoRequest requests the backups of all claims, while those of one namespace are as large as possible.
func TestLargeClaimsBlockNoRequest(t *testing.T) {
	for _, c := range []struct {
		name       string
		claims     int
		annotation string
	}{
		{"a claim that is six times as long in JSON", 1, strings.Repeat("\x01", 262000)},
		{"more claims than fit into one command", 60, strings.Repeat("x", 30000)},
	} {
		run(t, c.name, func(b *bed) {
			all := []string{b.addClaimIn("office", "data", "n1"), b.addClaimIn("zoo", "data", "n1")}
			for i := range c.claims {
				name := fmt.Sprint("large", i)
				all = append(all, b.addClaim(name, "n1"))
				b.annotate(name, map[string]string{"padding": c.annotation})
			}
			b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, all...)
			for _, series := range all {
				b.equal("requests for "+series, b.entry(series).Backup.Requested, uint64(1))
			}
		})
	}
}

// An editor causes a revert with wherry.dev/auto-rollback=data and an update that fails.
func TestRollbackLiftsNoShare(t *testing.T) {
	run(t, "reverted claims", func(b *bed) {
		for i := range backupcatalog.MaxDeleted + 10 {
			name := b.addClaim(fmt.Sprint("claim", i), "n1")
			v := b.entry(name).Volume.DeepCopy()
			v.Annotations[claims.TransferAnnotation] = `{"id": "a", "kind": "Revert", "state": "Done"}`
			b.put("persistentvolumes", v)
			b.backUp(name, "text", fromClone)
			b.deleteClaim(name)
		}
		n := 0
		for _, e := range b.view().Claims() {
			if !e.Current() && e.KeyID != "" {
				n++
			}
		}
		b.equal("backups of deleted claims", n, backupcatalog.MaxDeleted)
	})
}
