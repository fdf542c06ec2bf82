package backupscheduler

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

func TestFirstBackupCreatesRepository(t *testing.T) {
	for _, c := range []struct {
		name      string
		operation string
		fault     fault
	}{
		{name: "without a fault"},
		{name: "after the creation has failed", operation: "create", fault: fault{err: errInjected}},
		{
			name: "after its result was lost", operation: "create",
			fault: fault{err: errInjected, afterEffect: true},
		},
	} {
		run(t, c.name, func(b *bed) {
			series := b.addClaim("data", "n1")
			b.inject(c.operation, c.fault)
			b.backUp(series, "first", fromClone)
			b.says("the first attempt", b.entry(series).Backup.Error, messageOf(c.fault.err))
			b.inject(c.operation, fault{})
			b.backUp(series, "second", fromClone)
			b.says("the second attempt", b.entry(series).Backup.Error, "")
			want := []string{b.view().Password(series), passphrase}
			if diff := cmp.Diff(want, b.repositories[series].passwords); diff != "" {
				b.Errorf("passwords (-want +got):\n%s", diff)
			}
			b.equal("the recorded ID", b.entry(series).RepositoryID, b.repositories[series].id)
		})
	}
}

func TestRepositoryIsNotCreated(t *testing.T) {
	for _, c := range []struct {
		name    string
		arrange func(b *bed, series string)
		failure string
	}{
		{"on a disk that is not mounted", func(b *bed, _ string) { b.unmounted = true }, "is missing"},
		{
			"on another disk",
			func(b *bed, _ string) { b.repositories[job.StateRepository].passwords = []string{"other"} },
			"has another repository than before",
		},
		{
			"again after it has had backups",
			func(b *bed, series string) {
				b.backUp(series, "first", fromClone)
				delete(b.repositories, series)
			},
			"is missing",
		},
	} {
		run(t, c.name, func(b *bed) {
			series := b.addClaim("data", "n1")
			c.arrange(b, series)
			b.backUp(series, "text", fromClone)
			b.says("the backup", b.entry(series).Backup.Error, c.failure)
			b.equal("the repository exists", b.repositories[series] != nil, false)
		})
	}
}

func TestUnusableRepositoryIsAbandoned(t *testing.T) {
	run(t, "for the next name", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.inject("create", fault{err: restic.ErrUnfinished})
		b.backUp(series, "text", fromClone)
		b.equal("the series is current", b.entry(series).Current(), false)
		b.equal("the next series is current", b.entry(strings.TrimSuffix(series, "1")+"2").Current(), true)
	})
}

func TestForeignRepositoryIsRefused(t *testing.T) {
	current := func(b *bed) string {
		entries := b.view().Claims()
		return entries[slices.IndexFunc(entries, (*backupcatalog.Entry).Current)].Name
	}
	run(t, "and the next attempt takes another name", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.repositories[series] = &fakeRepository{passwords: []string{passphrase}}
		b.backUp(series, "text", fromClone)
		b.says("the first attempt", b.entry(series).Backup.Error, "this cluster has not created")
		b.equal("keys", len(b.repositories[series].passwords), 1)
		b.backUp(current(b), "text", fromClone)
		b.equal("snapshots under the next name", b.stored(current(b)), "1")
	})
	run(t, "but not for ever", func(b *bed) {
		b.addClaim("data", "n1")
		for range 2 * maxAbandoned {
			b.repositories[current(b)] = &fakeRepository{}
			b.backUp(current(b), "text", fromClone)
		}
		b.equal("series", len(b.view().Claims()), maxAbandoned+1)
	})
}

func TestDamagedRepositoryOfStateClosesNoSeries(t *testing.T) {
	run(t, "of a new claim", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.inject("id", fault{err: restic.ErrUnfinished})
		b.backUp(series, "text", fromClone)
		b.says("the backup", b.entry(series).Backup.Error, restic.ErrUnfinished.Error())
		b.equal("the series is current", b.entry(series).Current(), true)
	})
}

func TestTimeOfGeneration(t *testing.T) {
	for _, c := range []struct {
		name     string
		cloneAge time.Duration
		// want is the time from the start of the task, which takes two steps.
		want time.Duration
	}{
		{"without a clone it is the end", 0, 2 * stepTime},
		{"with a clone it is the time of the clone", stepTime, stepTime},
		{"a node cannot date it back", 100 * day, 0},
		{"a node cannot date it ahead", -100 * day, 2 * stepTime},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			b.cloneAge = c.cloneAge
			b.backUp(series, "text", fromClone)
			e := b.entry(series)
			b.equal("time after the start", e.Generations[4].Time.Sub(e.Backup.Tried), c.want)
		})
	}
}

func TestGroupIsConsistentOnlyTogether(t *testing.T) {
	run(t, "one volume has no data", func(b *bed) {
		lost := b.addClaim("lost", "n1")
		b.addNode("n1", "10Gi")
		healthy := b.addClaim("healthy", "n1")
		b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{b.entry(lost), b.entry(healthy)}))
		b.says("the lost volume", b.entry(lost).Backup.Error, "node n1: the volume's data are missing")
		e := b.entry(healthy)
		b.says("the healthy volume", e.Backup.Error, "saved, but not consistent: another claim")
		b.equal("its generation is consistent", e.Generations[0].Consistent, false)
		b.equal("its failures that call for a retry", e.Backup.Failures, 0)
	})
}

// A pod may start on two unused claims between their backups, and a restore would treat the two backups as simultaneous.
func TestUnusedClaimsAreCapturedTogether(t *testing.T) {
	run(t, "beside a claim in use", func(b *bed) {
		names := []string{b.addClaim("a", "n1"), b.addClaim("used", "n1"), b.addClaim("c", "n1")}
		b.addPod(corev1.PodRunning, "used")
		var groups [][]*backupcatalog.Entry
		v := b.view()
		for _, name := range names {
			groups = append(groups, []*backupcatalog.Entry{v.Find(name)})
		}
		b.no(v.backupVolumes(b.Context(), groups...))
		volumes := b.lastJob[job.Backup].Volumes
		b.equal("the unused claims have one group", volumes[0].Group == volumes[2].Group, true)
		b.equal("the used claim has its own group", volumes[1].Group != volumes[0].Group, true)
	})
}

func TestDrill(t *testing.T) {
	for _, c := range []struct {
		name    string
		state   bool
		arrange func(b *bed, series string)
		failure string
	}{
		{name: "a volume", arrange: backingUp()},
		{
			name: "the node fails", arrange: injecting("node drill", fault{err: errInjected}),
			failure: "node n1: injected",
		},
		{name: "the backup is missing", arrange: backingUp(lostSnapshot), failure: "00000005 is missing"},
		{
			name: "a later snapshot does not make up for the recorded backup",
			arrange: func(b *bed, series string) {
				b.repositories[series].add(b.clock().Add(time.Minute), job.Consistent, forged, true)
				b.repositories[series].drop(snapshotID(4))
				b.do(view.retain, series)
			},
			failure: "00000004 is missing",
		},
		{
			name:    "the passphrase no longer opens the repository",
			arrange: func(b *bed, series string) { b.repositories[series].passwords[1] = "other" },
			failure: restic.ErrPassword.Error(),
		},
		{
			name:    "the repository has another ID",
			arrange: func(b *bed, series string) { b.repositories[series].id = "other" },
			failure: "it has another ID",
		},
		{
			name:    "only the passphrase opens the repository",
			arrange: func(b *bed, series string) { b.repositories[series].passwords[0] = "other" },
			failure: "has been replaced",
		},
		{
			name: "the leader checks the backups of a deleted claim",
			arrange: func(b *bed, series string) {
				b.deleteClaim(series)
				b.inject("check", fault{err: errInjected})
			},
			failure: "injected",
		},
		{name: "the state", state: true, arrange: backingUp()},
		{
			name: "the state is damaged", state: true,
			arrange: func(b *bed, series string) {
				b.repositories[series].snapshots[0].content = "this is no gzip"
			},
			failure: statefile.ErrNotBackup.Error(),
		},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			if c.state {
				series = job.StateRepository
				b.do(view.backupState, series)
			}
			c.arrange(b, series)
			b.do(view.drill, series)
			t := b.entry(series).Drill
			b.says("the drill", t.Error, c.failure)
			b.equal("it has succeeded", !t.Succeeded.IsZero(), c.failure == "")
		})
	}
}

func TestNewSeriesGetsNoFormerPassword(t *testing.T) {
	run(t, "after the first series was forgotten", func(b *bed) {
		current := func() string {
			entries := b.view().Claims()
			return entries[slices.IndexFunc(entries, (*backupcatalog.Entry).Current)].Name
		}
		first := b.addClaim("data", "n1")
		b.do(view.register, first)
		b.request(wherryv1.BackupTask_BACKUP_TASK_CLOSE, first)
		second := current()
		b.request(wherryv1.BackupTask_BACKUP_TASK_CLOSE, second)
		b.do(view.forget, first)
		if third := current(); b.view().Password(third) == b.view().Password(first) {
			b.Errorf("series %s has the password of a forgotten series, which a former node knows", third)
		}
	})
}
