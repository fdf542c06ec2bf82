package backupscheduler

import (
	"maps"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// beforeDisaster returns the series of the claims a and b on n1. The state's backup lists their first
// backups, but not the second backup of a.
func beforeDisaster(b *bed) (first, second string) {
	first = b.addClaim("a", "n1")
	second = b.addClaim("b", "n1")
	b.backUp(first, "a1", fromClone)
	b.backUp(second, "b1", fromClone)
	b.do(view.backupState, job.StateRepository)
	b.backUp(first, "a2", fromClone)
	b.write(first, "a3")
	b.write(second, "b2")
	return first, second
}

func TestRecovery(t *testing.T) {
	for _, c := range []struct {
		name string
		// ago is the age that the user asks for, or 0.
		ago     time.Duration
		arrange func(*bed)
		// data are the contents of the two claims. nodes are the nodes that remain.
		data, nodes string
		unfinished  bool
		event       string
	}{
		{
			name: "a node that has its data keeps them", arrange: func(*bed) {}, data: "n1:a3 n1:b2",
			nodes: "n1",
		},
		{
			name:    "a blank node gets the newest backups, also those that the state does not list",
			arrange: func(b *bed) { b.addNode("n1", "10Gi") },
			data:    "n1:a2 n1:b1", nodes: "n1", event: "Restored",
		},
		{
			name:    "a backup that only the repository vouches for is reported",
			arrange: func(b *bed) { b.addNode("n1", "10Gi") },
			data:    "n1:a2 n1:b1", nodes: "n1", event: "BackupSuspect",
		},
		{
			name: "a time limits the backups", ago: time.Hour,
			arrange: func(b *bed) { b.addNode("n1", "10Gi") },
			data:    "n1:a1 n1:b1", nodes: "n1",
		},
		{
			name:    "a missing node is awaited",
			arrange: func(b *bed) { b.loseNode("n1") },
			data:    "n1:a3 n1:b2", nodes: "n1", unfinished: true,
		},
		{
			name: "a missing node that still counts as ready is not replaced",
			arrange: func(b *bed) {
				b.down["n1"] = true
				b.addNode("n2", "10Gi")
			},
			data: "n1:a3 n1:b2", nodes: "n1 n2", unfinished: true,
		},
		{
			name: "a node with a new name replaces the missing node",
			arrange: func(b *bed) {
				b.loseNode("n1")
				b.addNode("n2", "10Gi")
			},
			data: "n2:a2 n2:b1", nodes: "n2", event: "NodeReplaced",
		},
		{
			name: "the claims of a node stay together",
			arrange: func(b *bed) {
				b.loseNode("n1")
				b.addNode("n2", "10Gi")
				b.addNode("n3", "10200Mi")
			},
			data: "n2:a2 n2:b1", nodes: "n2 n3",
		},
		{
			name: "a cordoned node gets nothing",
			arrange: func(b *bed) {
				b.loseNode("n1")
				b.addNode("n2", "20Gi")
				b.changeNode("n2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
				b.addNode("n3", "10Gi")
			},
			data: "n3:a2 n3:b1", nodes: "n2 n3",
		},
		{
			name: "a claim waits for a node with room",
			arrange: func(b *bed) {
				b.loseNode("n1")
				b.addNode("n2", "1500Mi")
			},
			data: "n2:a2 n1:b2", nodes: "n2", unfinished: true, event: "RestoreFailed",
		},
		{
			name:    "nothing is restored while a node cannot say what it has",
			arrange: func(b *bed) { b.inject("has data", fault{err: errInjected}) },
			data:    "n1:a3 n1:b2", nodes: "n1", unfinished: true, event: "RestoreFailed",
		},
		{
			name: "a disk that is not mounted is not taken for missing backups",
			arrange: func(b *bed) {
				b.addNode("n1", "10Gi")
				b.unmounted = true
			},
			data: "n1: n1:", nodes: "n1", unfinished: true, event: "RestoreFailed",
		},
		{
			name: "volumes without backups are reported",
			arrange: func(b *bed) {
				b.addNode("n1", "10Gi")
				maps.DeleteFunc(b.repositories, func(name string, _ *fakeRepository) bool {
					return name != job.StateRepository
				})
			},
			data: "n1: n1:", nodes: "n1", event: "RestoreFailed",
		},
		{
			name: "a hidden repository is reported",
			arrange: func(b *bed) {
				b.addNode("n1", "10Gi")
				maps.DeleteFunc(b.repositories, func(name string, _ *fakeRepository) bool { return strings.HasPrefix(name, shop) })
			},
			data: "n1: n1:", nodes: "n1", event: "BackupSuspect",
		},
	} {
		run(t, c.name, func(b *bed) {
			first, second := beforeDisaster(b)
			var at time.Time
			if c.ago != 0 {
				at = b.clock().Add(-c.ago)
			}
			b.no(b.restoreControlPlane(at))
			c.arrange(b)
			b.lead()
			pass(3 * time.Minute)
			var nodes []string
			for n := range b.snapshot().Scan("nodes", "", api.Key{}) {
				nodes = append(nodes, n.Name)
			}
			b.equal("data", b.read(first)+" "+b.read(second), c.data)
			b.equal("nodes", strings.Join(nodes, " "), c.nodes)
			b.equal("the recovery is unfinished", b.view().Recovery != nil, c.unfinished)
			if c.event != "" && b.events(c.event) == 0 {
				b.Errorf("Events: got %v, want %s among them", b.reasons, c.event)
			}
		})
	}
}

func TestRecoverySurvivesChangeOfLeader(t *testing.T) {
	for cut := stepTime / 2; cut < 14*stepTime; cut += stepTime {
		run(t, cut.String(), func(b *bed) {
			first, second := beforeDisaster(b)
			b.no(b.restoreControlPlane(time.Time{}))
			b.loseNode("n1")
			b.addNode("n2", "10Gi")
			b.addNode("n3", "10200Mi")
			b.lead()
			pass(cut)
			b.lead()
			pass(2 * time.Minute)
			b.equal("data", b.read(first)+" "+b.read(second), "n2:a2 n2:b1")
			b.equal("the recovery is unfinished", b.view().Recovery != nil, false)
		})
	}
}

func TestRecoveryOfSeriesThatTheStateLacks(t *testing.T) {
	run(t, "the first backup is younger than the state", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.do(view.backupState, job.StateRepository)
		b.backUp(series, "saved", fromClone)
		b.no(b.restoreControlPlane(time.Time{}))
		b.addNode("n1", "10Gi")
		b.lead()
		pass(2 * time.Minute)
		b.equal("data", b.read(series), "n1:saved")
	})
}

// The series of an existing claim begins again under the same name after it has been forgotten.
func TestRestoredStateDoesNotRepeatForget(t *testing.T) {
	run(t, "the state was saved during the request", func(b *bed) {
		series := fourNights(b)
		b.request(wherryv1.BackupTask_BACKUP_TASK_FORGET, series)
		b.do(view.backupState, job.StateRepository)
		b.do(view.forget, series)
		b.backUp(series, "the only copy", fromClone)
		b.no(b.restoreControlPlane(time.Time{}))
		b.addNode("n1", "10Gi")
		b.lead()
		pass(2 * time.Minute)
		b.equal("snapshots", b.stored(series), "5")
		b.equal("data", b.read(series), "n1:the only copy")
	})
}

// Retention follows each backup of the state, so the saved state does not know of its lock.
func TestRestoredStateRemovesLocks(t *testing.T) {
	run(t, "the former leader died while it pruned", func(b *bed) {
		series := fourNights(b)
		b.do(view.backupState, job.StateRepository)
		b.do(view.backupState, job.StateRepository) // this backup has the record of the first
		b.repositories[series].locked = true
		b.repositories[job.StateRepository].locked = true
		b.no(b.restoreControlPlane(time.Time{}))
		b.addNode("n1", "10Gi")
		b.lead()
		pass(2 * time.Minute)
		for _, name := range []string{series, job.StateRepository} {
			b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, name)
			pass(2 * time.Minute)
			b.says("error of the backup of "+name, b.entry(name).Backup.Error, "")
			b.equal(name+" is locked", b.repositories[name].locked, false)
		}
	})
}

func TestRestore(t *testing.T) {
	loseData := func(b *bed, _ string) { b.addNode("n1", "10Gi") }
	for _, c := range []struct {
		name     string
		snapshot string
		arrange  func(b *bed, series string)
		data     string
		waiting  bool
		event    string
	}{
		{
			name: "an older backup", snapshot: snapshotID(2), arrange: backingUp(), data: "night 2",
			event: "Restored",
		},
		{
			name: "onto a blank disk", snapshot: snapshotID(4), arrange: loseData, data: "night 4",
			event: "Restored",
		},
		{
			name: "an invalid ID", snapshot: "--help", arrange: backingUp(), data: "present",
			event: "RestoreFailed",
		},
		{
			name: "after a failure the pods get the former data", snapshot: snapshotID(9),
			arrange: backingUp(), data: "present", event: "RestoreFailed",
		},
		{
			name: "without former data it keeps trying", snapshot: snapshotID(9),
			arrange: loseData, waiting: true, event: "RestoreFailed",
		},
		{
			name: "it waits for the pods to end", snapshot: snapshotID(2),
			arrange: injecting("node restore", fault{err: apierr.New(apierr.ErrConflict, "in use")}),
			data:    "present", waiting: true,
		},
		{
			name: "it waits for a node that is down", snapshot: snapshotID(2),
			arrange: func(b *bed, _ string) { b.loseNode("n1") },
			data:    "present", waiting: true, event: "RestoreFailed",
		},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			b.write(series, "present")
			c.arrange(b, series)
			b.requestRestore(series, series, c.snapshot)
			b.lead()
			pass(time.Minute)
			b.equal("data", b.read(series), "n1:"+c.data)
			b.equal("the volume is waiting", b.arriving(series), c.waiting)
			for _, reason := range []string{"Restored", "RestoreFailed"} {
				b.equal("there is an Event "+reason, b.events(reason) > 0, reason == c.event)
			}
		})
	}
}

func TestRestoreCancelsRetention(t *testing.T) {
	run(t, "that would remove its snapshot", func(b *bed) {
		series := fourNights(b)
		target := b.addClaim("old", "n1")
		b.lead()
		pass(stepTime * 3 / 2)
		b.requestRestore(target, series, snapshotID(1))
		pass(time.Minute)
		b.equal("data", b.read(target), "n1:night 1")
		b.equal("snapshots after the restore", b.stored(series), "3 4")
	})
}

// The nodes of a restored state count as ready at first, so new claims get volumes on them.
func TestRecoveryOfVolumeThatIsNewerThanTheState(t *testing.T) {
	for _, c := range []struct {
		name    string
		hasData bool
		node    string
	}{
		{name: "an unused volume leaves the lost node", node: "n2"},
		{name: "data are never exchanged for an empty volume", hasData: true, node: "n1"},
	} {
		run(t, c.name, func(b *bed) {
			beforeDisaster(b)
			b.no(b.restoreControlPlane(time.Time{}))
			series := b.addClaim("later", "n1")
			if c.hasData {
				used := b.entry(series).Volume.DeepCopy()
				used.Annotations[claims.HasData] = "true"
				b.put("persistentvolumes", used)
			}
			b.loseNode("n1")
			b.addNode("n2", "10Gi")
			b.lead()
			pass(3 * time.Minute)
			b.equal("node", claims.LocalNode(b.entry(series).Volume), c.node)
			b.equal("the recovery is unfinished", b.view().Recovery != nil, false)
		})
	}
}

// A pod may have written to a volume after the state's backup, in which the volume is still unused.
func TestRecoveryDoesNotEmptyVolumeOfTheState(t *testing.T) {
	run(t, "also while it waits for other volumes", func(b *bed) {
		series := b.addClaim("unused", "n1")
		b.addNode("n3", "10Gi")
		b.addClaim("waiting", "n3")
		beforeDisaster(b)
		b.no(b.restoreControlPlane(time.Time{}))
		b.inject("has data", fault{err: errInjected})
		b.loseNode("n1")
		b.addNode("n2", "10Gi")
		b.lead()
		pass(10 * time.Minute)
		b.equal("node", claims.LocalNode(b.entry(series).Volume), "n1")
		b.equal("the recovery is unfinished", b.view().Recovery != nil, true)
	})
}

// Another node may have the claim's newest data, which package volumestamp looks for first.
func TestRecoveryRestoresNoBackupWhileTheVolumeIsHeld(t *testing.T) {
	run(t, "the claim's node lacks the data", func(b *bed) {
		first, _ := beforeDisaster(b)
		b.no(b.restoreControlPlane(time.Time{}))
		held, _ := claims.Rewound(b.entry(first).Volume)
		b.put("persistentvolumes", held)
		b.addNode("n1", "10Gi")
		b.lead()
		pass(3 * time.Minute)
		b.equal("data during the hold", b.read(first), "n1:")
		b.put("persistentvolumes", claims.WithHold(b.entry(first).Volume, claims.Hold{}))
		pass(3 * time.Minute)
		b.equal("data afterwards", b.read(first), "n1:a2")
	})
}

func TestBackupsOfOneOccasion(t *testing.T) {
	run(t, "a request, and then the schedule", func(b *bed) {
		b.addNode("n2", "10Gi")
		first, second := b.addClaim("a", "n1"), b.addClaim("b", "n2")
		b.lead()
		b.request(wherryv1.BackupTask_BACKUP_TASK_BACKUP, first, second)
		pass(time.Hour)
		b.set("backup-schedule", "0 3 * * *")
		pass(day)
		for i, requested := range []bool{true, false} {
			got, other := b.entry(first).Generations[i], b.entry(second).Generations[i]
			if got.Due.IsZero() || !got.Due.Equal(other.Due) || got.Requested != requested {
				b.Errorf("backup %d has the occasions %+v and %+v", i, got.Occasion, other.Occasion)
			}
		}
	})
}

func TestRecoveryConsidersThePods(t *testing.T) {
	for _, tt := range []struct {
		name    string
		arrange func(*bed)
	}{
		{"the largest node has a taint", func(b *bed) {
			b.addNode("n3", "20Gi")
			b.changeNode("n3", func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
			})
		}},
		{"the largest node has not connected yet", func(b *bed) { b.down["n3"] = true }},
	} {
		run(t, tt.name, func(b *bed) {
			b.addNode("n3", "20Gi")
			b.addPod(corev1.PodRunning, "a", "b")
			first, second := beforeDisaster(b)
			b.no(b.restoreControlPlane(time.Time{}))
			b.delete("nodes", "", "n1")
			b.changePods(func(p *corev1.Pod) { p.Spec.NodeName = "" })
			b.addNode("n2", "10Gi")
			tt.arrange(b)
			b.lead()
			pass(3 * time.Minute)
			b.equal("data", b.read(first)+" "+b.read(second), "n2:a2 n2:b1")
		})
	}
}

func (b *bed) changePods(change func(*corev1.Pod)) {
	pods, err := store.List[*corev1.Pod](b.snapshot(), "pods", shop)
	b.no(err)
	for _, pod := range pods {
		pod = pod.DeepCopy()
		change(pod)
		b.put("pods", pod)
	}
}
