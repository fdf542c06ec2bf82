package backupscheduler

import (
	"cmp"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// runBackups calls RunBackups, and returns its results as lines.
func runBackups(b *bed, a *Scheduler, kind wherryv1.BackupTask, series ...string) (string, error) {
	out := &stream[wherryv1.RunBackupsResponse]{ctx: b.Context()}
	err := a.RunBackups(&wherryv1.RunBackupsRequest{Task: kind, Series: series}, out)
	var text string
	for _, r := range out.sent {
		text += r.GetSubject() + ": " + r.GetNote() + r.GetError() + "\n"
	}
	return text, err
}

func TestOnlyAdministratorsMayCall(t *testing.T) {
	run(t, "a user without the group", func(b *bed) {
		b.user = api.User{Name: "editor"}
		_, configure := b.scheduler.ConfigureBackups(b.Context(), nil)
		_, list := b.scheduler.ListBackups(b.Context(), nil)
		_, probe := b.scheduler.ProbeLocation(b.Context(), nil)
		_, start := runBackups(b, b.scheduler, wherryv1.BackupTask_BACKUP_TASK_BACKUP, job.StateRepository)
		for call, err := range map[string]error{
			"ConfigureBackups": configure, "ListBackups": list,
			"ProbeLocation": probe, "RunBackups": start,
		} {
			if !errors.Is(err, apierr.ErrForbidden) {
				b.Errorf("%s: got %v, want Forbidden", call, err)
			}
		}
	})
}

func TestRunBackups(t *testing.T) {
	const (
		backup = wherryv1.BackupTask_BACKUP_TASK_BACKUP
		forget = wherryv1.BackupTask_BACKUP_TASK_FORGET
		end    = wherryv1.BackupTask_BACKUP_TASK_CLOSE
	)
	for _, c := range []struct {
		name string
		kind wherryv1.BackupTask
		// series is "" for the claim.
		series                  string
		result, refusal, stored string
	}{
		{name: "back up", kind: backup, result: "claim shop/data: backup 00000005", stored: "1 2 3 4 5"},
		{name: "forget", kind: forget, result: "were removed"},
		{name: "close", kind: end, result: "stay, but get no further generations", stored: "1 2 3 4"},
		{
			name: "forget the state", kind: forget, series: "cluster", refusal: "not possible",
			stored: "1 2 3 4",
		},
		{name: "close the state", kind: end, series: "cluster", refusal: "not possible", stored: "1 2 3 4"},
		{name: "an unknown task", kind: 99, refusal: "not possible", stored: "1 2 3 4"},
		{name: "an unknown series", kind: forget, series: "other", refusal: "not found", stored: "1 2 3 4"},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			b.set("backup-retention", "false")
			b.lead()
			result, err := runBackups(b, b.scheduler, c.kind, cmp.Or(c.series, series))
			b.says("result", result, c.result)
			b.says("error", messageOf(err), c.refusal)
			b.equal("snapshots", b.stored(series), c.stored)
		})
	}
}

func TestRequestOutlastsItsLeader(t *testing.T) {
	run(t, "the result of the first attempt is lost", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.backUp(series, "text", fromClone)
		b.set("backup-retention", "false")
		b.lead()
		member := b.newScheduler()
		var result string
		var err error
		var waiting sync.WaitGroup
		waiting.Go(func() {
			result, err = runBackups(b, member, wherryv1.BackupTask_BACKUP_TASK_BACKUP, series)
		})
		pass(stepTime * 3 / 2)
		b.lead()
		waiting.Wait()
		b.no(err)
		b.says("result", result, "backup 00000003")
	})
}

// continuing closes a series, backs its volume up to the next series, and then calls attack.
func continuing(attack func(b *bed, closed, next string)) func(*bed, string) {
	return func(b *bed, series string) {
		b.request(wherryv1.BackupTask_BACKUP_TASK_CLOSE, series)
		next := strings.TrimSuffix(series, "1") + "2"
		b.backUp(next, "next", fromClone)
		attack(b, series, next)
	}
}

// forgingInClosed adds the newest snapshot of all, as a node can that has had the password.
func forgingInClosed(b *bed, closed, _ string) {
	b.repositories[closed].add(b.clock().Add(time.Minute), job.Consistent, forged, true)
}

func TestFindBackup(t *testing.T) {
	for _, c := range []struct {
		name    string
		arrange func(b *bed, series string)
		id      string
		ago     time.Duration
		// want is the number of the backup.
		want, warning, refusal string
	}{
		{name: "the newest", arrange: backingUp(), want: "4"},
		{name: "by time", arrange: backingUp(), ago: 36 * time.Hour, want: "2"},
		{name: "by ID", arrange: backingUp(), id: snapshotID(1), want: "1"},
		{name: "before the first", arrange: backingUp(), ago: 9 * day, refusal: "no such backup"},
		{name: "a slightly older consistent backup", arrange: backingUp(firstPassOnly), want: "4"},
		{
			name:    "no much older consistent backup",
			arrange: backingUp(firstPassOnly, firstPassOnly, firstPassOnly),
			want:    "7", warning: "may not be crash-consistent",
		},
		{
			name: "not a backup that is lost", arrange: backingUp(lostSnapshot), want: "4",
			warning: "00000005 is missing",
		},
		{
			name: "a backup that no leader has recorded", arrange: losingResults([]backupMode{fromClone}),
			want: "5", warning: "no leader has recorded backup 00000005",
		},
		{name: "of the next series, without a warning", arrange: continuing(func(*bed, string, string) {}), want: "1"},
		{name: "not an addition to a closed series", arrange: continuing(forgingInClosed), want: "1", warning: "00000005 is passed over"},
		{name: "nor up to a time", arrange: continuing(forgingInClosed), ago: -2 * day, want: "1", warning: "00000005 is passed over"},
		{
			name: "unless it is named", arrange: continuing(forgingInClosed), id: snapshotID(5), want: "5",
			warning: "no leader has recorded",
		},
		{
			name: "not an addition to the series of a deleted claim",
			arrange: func(b *bed, series string) {
				b.deleteClaim(series)
				forgingInClosed(b, series, "")
			},
			want: "4", warning: "00000005 is passed over",
		},
		{
			name:    "the newest series is hidden",
			arrange: continuing(func(b *bed, _, next string) { delete(b.repositories, next) }),
			want:    "4", warning: "00000001 is missing",
		},
		{
			name: "the newest backup was hidden from retention too",
			arrange: func(b *bed, series string) {
				b.repositories[series].drop(snapshotID(4))
				b.do(view.retain, series)
			},
			want: "3", warning: "00000004 is missing",
		},
		{
			name:    "the only series is hidden",
			arrange: func(b *bed, series string) { delete(b.repositories, series) },
			refusal: "00000004 is missing",
		},
		{name: "of a deleted claim", arrange: (*bed).deleteClaim, want: "4"},
		{
			name: "of the newer volume of a claim",
			arrange: func(b *bed, series string) {
				b.deleteClaim(series)
				b.backUp(b.addClaim("data", "n1"), "new", fromClone)
			},
			want: "1",
		},
		{
			name:    "the disk is not mounted",
			arrange: func(b *bed, _ string) { b.unmounted = true },
			refusal: "read the backups of claim shop/data",
		},
	} {
		run(t, c.name, func(b *bed) {
			c.arrange(b, fourNights(b))
			b.backUp(b.addClaim("other", "n1"), "other", fromClone)
			found, err := b.scheduler.FindBackup(b.Context(), shop, "data", c.id)
			if c.ago != 0 { // as the recovery of a cluster chooses
				var chosen choice
				ofData := func(e *backupcatalog.Entry) bool { return e.Claim.Name == "data" }
				chosen, err = b.view().choose(b.Context(), b.clock().Add(-day-c.ago), "", ofData)
				found = backupcatalog.Found{Generation: chosen.generation, Warnings: chosen.suspicions()}
			}
			b.says("error", messageOf(err), c.refusal)
			b.equal("backup", numbers([]string{found.Generation.ID}), c.want)
			b.says("warnings", strings.Join(found.Warnings, "; "), c.warning)
		})
	}
}

// At a low priority, restic gets a tenth of the processor time of other work, so a restore on a busy machine would take minutes to begin.
func TestRestoresReadAtNormalPriority(t *testing.T) {
	run(t, "the state's repository", func(b *bed) {
		var priority string
		open := b.scheduler.fakeRestic
		b.scheduler.fakeRestic = func(r restic.Repository) repository {
			priority = "normal"
			if r.Background != nil {
				priority = "low"
			}
			return open(r)
		}
		b.put("namespaces", &corev1.Namespace{ObjectMeta: b.meta("", shop)})

		b.do(view.backupState, job.StateRepository)
		b.equal("the priority of a backup", priority, "low")

		priority = ""
		_, err := b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: shop})
		b.no(err)
		b.equal("the priority of ReadNamespace", priority, "normal")

		priority = ""
		backup := b.entry(job.StateRepository).Generations[0]
		b.no(b.scheduler.VerifyBackup(b.Context(), job.StateRepository, backup.ID, io.Discard))
		b.equal("the priority of VerifyBackup", priority, "normal")
	})
}

func TestReadNamespace(t *testing.T) {
	run(t, "from the last backup before its deletion", func(b *bed) {
		namespace := &corev1.Namespace{ObjectMeta: b.meta("", shop)}
		b.put("namespaces", namespace)
		b.put("configmaps", &corev1.ConfigMap{ObjectMeta: b.meta(shop, "wanted")})
		b.do(view.backupState, job.StateRepository)
		namespace.DeletionTimestamp = new(metav1.Now())
		b.put("namespaces", namespace)
		b.delete("configmaps", shop, "wanted")
		b.do(view.backupState, job.StateRepository)

		found, err := b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: shop})
		b.no(err)
		var objects []string
		for _, obj := range found.Objects {
			objects = append(objects, obj.GetName())
		}
		b.equal("objects", strings.Join(objects, " "), "shop wanted")
		_, err = b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: shop, UID: "successor"})
		b.says("another namespace with the name", messageOf(err), "has no such backup")
		_, err = b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: "other"})
		b.says("another namespace", messageOf(err), "has no such backup")
		b.equal("its kind", apierr.KindOf(err), apierr.ErrNotFound)
		b.inject("dump", fault{err: errInjected})
		_, err = b.scheduler.ReadNamespace(b.Context(), backupcatalog.NamespaceQuery{Name: "other"})
		b.equal("the kind of error for an unreadable backup", apierr.KindOf(err), apierr.ErrBadRequest)
	})
}

func TestConfigureRefuses(t *testing.T) {
	existing := func(password, tag string) func(*bed) {
		return func(b *bed) {
			r := &fakeRepository{id: "id", passwords: []string{password}}
			r.add(time.Now(), tag, "", true)
			b.repositories[job.StateRepository] = r
		}
	}
	for _, c := range []struct {
		name                string
		address, passphrase string
		arrange             func(*bed)
		refusal             string
	}{
		{"an empty passphrase", address, " ", func(*bed) {}, "one line of text"},
		{"an unknown node", "n9:/mnt", passphrase, func(*bed) {}, `no node is named "n9"`},
		{"a wrong passphrase", address, passphrase, existing("other", "cluster=home"), "wrong passphrase"},
		{"another cluster", address, passphrase, existing(statePassword, "cluster=office"), "another cluster"},
		{"a volume's repository", address, passphrase, existing(passphrase, "cluster=home"), "has replaced it"},
		{
			"a node that cannot use the location", address, passphrase,
			func(b *bed) { b.inject("probe", fault{err: errInjected}) }, "node n1: injected",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				b := newBed(t)
				c.arrange(b)
				before := len(b.repositories)
				r := &wherryv1.ConfigureBackupsRequest{Address: c.address, Passphrase: c.passphrase}
				_, err := b.scheduler.ConfigureBackups(b.Context(), r)
				b.says("error", messageOf(err), c.refusal)
				b.equal("repositories", len(b.repositories), before)
				list, err := b.scheduler.ListBackups(b.Context(), nil)
				b.no(err)
				b.equal("configured address", list.GetAddress(), "")
			})
		})
	}
}

func TestAlternatingDisks(t *testing.T) {
	run(t, "each has its own catalog", func(b *bed) {
		series := fourNights(b)
		firstDisk := b.repositories
		b.repositories = map[string]*fakeRepository{}
		b.configure()
		b.backUp(series, "on the second disk", fromClone)
		b.equal("generations on the second disk", b.listed(series), "1")
		b.repositories = firstDisk
		b.configure()
		b.backUp(series, "on the first disk", fromClone)
		b.equal("generations on the first disk", b.listed(series), "1 2 3 4 5")
	})
}
