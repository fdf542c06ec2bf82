package backupscheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// planned returns the kinds of the tasks that are due on a series.
func planned(v view, series string) string {
	var due []string
	for _, t := range plan(v) {
		if slices.Contains(t.needs, series) {
			due = append(due, strings.Fields(t.id)[0])
		}
	}
	return strings.Join(due, " ")
}

func TestPlan(t *testing.T) {
	nightly := func(b *bed) {
		b.set("backup-schedule", "0 3 * * *", "backup-drill-schedule", "0 5 * * *")
		b.jump(day)
	}
	for _, c := range []struct {
		name    string
		arrange func(b *bed, series string)
		want    string
	}{
		{"retention follows backups", backingUp(), "retention"},
		{"but only once", func(b *bed, series string) { b.do(view.retain, series) }, ""},
		{"and not if it is turned off", func(b *bed, _ string) { b.set("backup-retention", "false") }, ""},
		{"and not after a failed backup", losingResults([]backupMode{fromClone}), ""},
		{"unless the disk is full", backingUp(diskFull), "retention"},
		{"a drill comes before retention", func(b *bed, _ string) { nightly(b) }, "backup drill"},
		{
			"a claim has opted out",
			func(b *bed, _ string) {
				nightly(b)
				b.schedule("data", claims.Never)
			},
			"retention",
		},
		{
			"nothing for a deleted claim",
			func(b *bed, series string) {
				nightly(b)
				b.deleteClaim(series)
			},
			"",
		},
		{
			"nothing else during a restore",
			func(b *bed, series string) {
				nightly(b)
				b.requestRestore(series, series, snapshotID(1))
			},
			"restore",
		},
		{
			"nothing while the data may be lost",
			func(b *bed, _ string) {
				nightly(b)
				b.do(view.backupState, job.StateRepository)
				b.no(b.restoreControlPlane(time.Time{}))
			},
			"",
		},
		{
			"forget only on request",
			func(b *bed, series string) { b.request(wherryv1.BackupTask_BACKUP_TASK_FORGET, series) },
			"forget",
		},
	} {
		run(t, c.name, func(b *bed) {
			series := fourNights(b)
			c.arrange(b, series)
			b.equal("tasks", planned(b.view(), series), c.want)
		})
	}
}

func TestRecordWithoutRepositoryIsDropped(t *testing.T) {
	run(t, "when its claim is deleted", func(b *bed) {
		series := b.addClaim("data", "n1")
		b.inject("create", fault{err: errInjected})
		b.backUp(series, "text", fromClone)
		b.equal("tasks while the claim exists", planned(b.view(), series), "")
		b.deleteClaim(series)
		b.equal("tasks afterwards", planned(b.view(), series), "forget")
	})
}

func TestStateFollowsVolumes(t *testing.T) {
	run(t, "so that a restored catalog lists their backups", func(b *bed) {
		fourNights(b)
		b.equal("at once", planned(b.view(), job.StateRepository), "")
		b.jump(stateDelay)
		b.equal("after the delay", planned(b.view(), job.StateRepository), "state")
		b.do(view.backupState, job.StateRepository)
		b.equal("after the state's backup", planned(b.view(), job.StateRepository), "retention")
	})
}

func TestGroups(t *testing.T) {
	for _, c := range []struct {
		name    string
		arrange func(*bed)
		want    string
	}{
		{"no pod", func(*bed) {}, "a"},
		{"one pod", func(b *bed) { b.addPod(corev1.PodRunning, "a", "c") }, "a c"},
		{"a pod that has ended", func(b *bed) { b.addPod(corev1.PodSucceeded, "a", "c") }, "a"},
		{
			"pods that share a claim",
			func(b *bed) {
				b.addPod(corev1.PodRunning, "a", "c")
				b.addPod(corev1.PodRunning, "c", "b")
			},
			"a c b",
		},
		{
			"a claim that has opted out",
			func(b *bed) {
				b.addPod(corev1.PodRunning, "a", "b", "c")
				b.schedule("b", claims.Never)
			},
			"a c",
		},
	} {
		run(t, c.name, func(b *bed) {
			first := b.addClaim("a", "n1")
			b.addClaim("b", "n1")
			b.addClaim("c", "n1")
			c.arrange(b)
			v := b.view()
			var names []string
			for _, e := range newGrouper(v).groupOf(v.Find(first)) {
				names = append(names, e.Claim.Name)
			}
			b.equal("the group of a", strings.Join(names, " "), c.want)
		})
	}
}

// One loop plans the backups and restores of all namespaces.
func TestClaimsDoNotMultiplyThePodsInAPlan(t *testing.T) {
	run(t, "claims that wait for a new claim of their pod", func(b *bed) {
		const claimCount, podVolumes = 20, 1000
		// The names of ephemeral claims are allocated whenever the pod's volumes are read.
		large := &corev1.Pod{ObjectMeta: b.meta(shop, "a-pod-whose-name-does-not-fit-on-the-stack")}
		large.Spec.NodeName = "n1"
		for i := range podVolumes {
			volume := corev1.Volume{Name: fmt.Sprint("v", i)}
			volume.Ephemeral = &corev1.EphemeralVolumeSource{}
			large.Spec.Volumes = append(large.Spec.Volumes, volume)
		}
		b.put("pods", large)
		names := []string{"new"}
		for i := range claimCount {
			names = append(names, fmt.Sprint("data", i))
			b.addClaim(names[i+1], "n1")
			b.schedule(names[i+1], everyMinute)
		}
		pass(time.Hour)
		b.addClaim("new", "n1")
		b.schedule("new", everyMinute)
		b.addPod(corev1.PodRunning, names...)

		v := b.view()
		b.equal("planned backups", len(planBackups(v)), 0)
		if got := testing.AllocsPerRun(1, func() { planBackups(v) }); got > 10*podVolumes {
			b.Errorf("a plan makes %.0f allocations for a pod with %d volumes", got, podVolumes)
		}
	})
}
