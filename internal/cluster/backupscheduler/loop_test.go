package backupscheduler

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func newTestLoop(t *testing.T) *loop {
	l := &loop{
		Scheduler: &Scheduler{Log: slog.New(slog.DiscardHandler)},
		running:   map[string]task{},
		delays:    map[string]delay{},
		wake:      func() {},
	}
	t.Cleanup(l.tasks.Wait)
	return l
}

// offer plans tasks, and returns the IDs of the tasks that run afterwards.
func offer(t *testing.T, l *loop, planned ...task) []string {
	l.mu.Lock()
	l.scheduleLocked(t.Context(), planned)
	l.mu.Unlock()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Sorted(maps.Keys(l.running))
}

func endless(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestLongBackupSharesItsNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newTestLoop(t)
		for _, step := range []struct {
			name            string
			after           time.Duration
			node, namespace string
			starts          bool
		}{
			{"the first backup", 0, "n1", "photos", true},
			{"a second backup on its node", 0, "n1", "shop", false},
			{"a second node", 0, "n2", "photos", true},
			{"a third node", 0, "n3", "photos", true},
			{"a fourth node", 0, "n4", "photos", true},
			{"a fifth node", 0, "n5", "photos", false},
			{"the same namespace beside a long backup", longAfter, "n1", "photos", false},
			{"another namespace beside a long backup", 0, "n1", "shop", true},
			{"a fifth node beside long backups", 0, "n5", "photos", true},
			{"a third backup on a node", longAfter, "n1", "mail", false},
		} {
			time.Sleep(step.after)
			e := &backupcatalog.Entry{Series: backupcatalog.Series{
				Name:   step.name,
				Node:   step.node,
				Claim:  &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: step.namespace}},
				Backup: backupcatalog.Task{Requested: 1},
			}}
			next := planBackups(view{Catalog: &backupcatalog.Catalog{Entries: []*backupcatalog.Entry{{}, e}}})[0]
			next.run = endless
			if started := slices.Contains(offer(t, l, next), next.id); started != step.starts {
				t.Fatalf("%s: started is %v, want %v", step.name, started, step.starts)
			}
		}
	})
}

// A tenant can keep every slot for volumes busy for good, with many claims and slow hooks.
func TestBackupsOfVolumesLeaveRoomForTheState(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := newTestLoop(t)
		for _, node := range []string{"n1", "n2", "n3", "n4"} {
			offer(t, l, task{id: "backup on " + node, node: node, run: endless})
		}
		if running := offer(t, l, task{id: "state", run: endless}); !slices.Contains(running, "state") {
			t.Errorf("the running tasks are %q, want also the backup of the state", running)
		}
	})
}

func TestStalledDrillHoldsUpOnlyItsNode(t *testing.T) {
	run(t, "not the state, nor another node", func(b *bed) {
		b.addNode("n2", "10Gi")
		stalled := b.addClaim("a", "n1")
		other := b.addClaim("c", "n2")
		b.request(wherryv1.BackupTask_BACKUP_TASK_DRILL, job.StateRepository, stalled, b.addClaim("b", "n1"), other)
		tasks := plan(b.view())
		for i := range tasks {
			tasks[i].run = endless
		}
		want := []string{"drill " + job.StateRepository, "drill " + stalled, "drill " + other}
		if diff := cmp.Diff(want, offer(b.T, newTestLoop(b.T), tasks...)); diff != "" {
			b.Errorf("running tasks (-want +got):\n%s", diff)
		}
	})
}

func TestUrgentTasks(t *testing.T) {
	backup := task{id: "backup", needs: []string{"a"}, run: endless}
	drill := task{id: "drill", needs: []string{"b"}, run: endless}
	restore := task{id: "restore", needs: []string{"a", "b"}, urgent: true, run: endless}
	second := task{id: "second", needs: []string{"a"}, urgent: true, run: endless}
	for _, c := range []struct {
		name     string
		running  task
		failures int // of restore
		want     []string
	}{
		{name: "cancel ordinary tasks", running: backup, want: []string{"restore"}},
		{
			name: "wait for other urgent tasks, and keep their place", running: second,
			want: []string{"second"},
		},
		{name: "cancel nothing after a failure", running: backup, failures: 1, want: []string{"backup"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				l := newTestLoop(t)
				offer(t, l, c.running)
				l.delays[restore.id] = delay{failures: c.failures}
				offer(t, l, restore, drill)
				if diff := cmp.Diff(c.want, offer(t, l, restore, drill)); diff != "" {
					t.Errorf("running tasks (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestRepetitions(t *testing.T) {
	for _, c := range []struct {
		name        string
		err         error
		least, most int
	}{
		{"a waiting task polls", errWaiting, 30, 30},
		{"a failing task backs off", errInjected, 4, 8},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				l := newTestLoop(t)
				runs := 0
				repeated := task{id: "task", run: func(context.Context) error {
					runs++
					return c.err
				}}
				for range 60 {
					offer(t, l, repeated)
					time.Sleep(time.Second)
				}
				if runs < c.least || runs > c.most {
					t.Errorf("%d runs in a minute, want %d to %d", runs, c.least, c.most)
				}
			})
		})
	}
}

func TestWithdrawnBackupIsCancelled(t *testing.T) {
	run(t, "when its claim is deleted", func(b *bed) {
		series := fourNights(b)
		b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, series)
		b.lead()
		pass(stepTime / 2)
		b.deleteClaim(series)
		pass(time.Minute)
		b.equal("snapshots", b.stored(series), "1 2 3 4")
		b.says("the result", b.entry(series).Backup.Error, "the claim was deleted")
	})
}

// Otherwise the repeated attempt would blame a deletion of the claim.
func TestTakenNameDoesNotWithdrawBackup(t *testing.T) {
	run(t, "although it closes the series", func(b *bed) {
		series := b.addClaim("data", "n1")
		group := []*backupcatalog.Entry{b.entry(series)}
		b.repositories[series] = b.repositories[job.StateRepository]
		b.backUp(series, "text", fromClone)
		b.says("the result", b.entry(series).Backup.Error, "this cluster has not created")
		b.equal("withdrawn", withdrawn(group, b.view()), false)
	})
}

func TestLastingProblemIsRepeated(t *testing.T) {
	run(t, "as an Event", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.loseNode("n1")
		b.backUp(series, "text", fromClone)
		b.lead()
		pass(remindEvery - time.Minute)
		b.equal("Events at first", b.events("BackupFailed"), 1)
		pass(3 * time.Minute)
		b.equal("Events later", b.events("BackupFailed"), 2)
	})
}
