package backupworker

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestVolumesShowOneMoment(t *testing.T) {
	b := newBed(t, "a", "b")
	stop := b.count()
	r := b.run(job.Backup)
	stop()
	if r.Inconsistent != "" {
		t.Errorf("the backup is not consistent: %s", r.Inconsistent)
	}
	b.run(job.Restore)
	if ahead := len(b.read(0, "count")) - len(b.read(1, "count")); ahead != 0 && ahead != 1 {
		t.Errorf("the first volume is %d writes ahead, want 0 or 1", ahead)
	}
	if trash, err := b.Local.Trash.List(); len(trash) != 2 {
		t.Errorf("the trash has %v (%v), want the replaced data of both volumes", trash, err)
	}
}

func TestPodAcrossGroupsIsNotConsistent(t *testing.T) {
	b := newBed(t, "a", "b", "c")
	b.job.Volumes[2].Group = 1
	for _, tt := range []struct {
		name   string
		phase  corev1.PodPhase
		claims []string
		// want has the claims whose backups are not consistent.
		want string
	}{
		{name: "one group", phase: corev1.PodRunning, claims: []string{"a", "b"}},
		{name: "two groups", phase: corev1.PodRunning, claims: []string{"a", "c"}, want: "ac"},
		{name: "a pod that has ended", phase: corev1.PodSucceeded, claims: []string{"a", "c"}},
	} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db"}, Status: corev1.PodStatus{Phase: tt.phase}}
		for _, claim := range tt.claims {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
		}
		b.Pods = func() []*corev1.Pod { return []*corev1.Pod{p} }
		var got string
		for i, r := range b.try(job.Backup) {
			if r.Error != "" {
				t.Fatalf("%s: %s", tt.name, r.Error)
			}
			if r.Inconsistent != "" {
				got += b.job.Volumes[i].Object.Name
			}
		}
		if got != tt.want {
			t.Errorf("%s: the backups of %q are not consistent, want %q", tt.name, got, tt.want)
		}
	}
}

func TestPauseTooShort(t *testing.T) {
	b := newBed(t, "a")
	b.write(0, "file", "text")
	b.job.MaxPause = 0
	if r := b.run(job.Backup); r.Inconsistent != "" {
		t.Errorf("a quiet volume needs no second pass, but got %+v", r)
	}
	stop := b.count()
	r := b.run(job.Backup)
	stop()
	if !strings.Contains(r.Inconsistent, "backup-max-pause") {
		t.Errorf("a busy volume: got %+v, want the advice to raise backup-max-pause", r)
	}
	b.run(job.Restore)
	if got := b.read(0, "file"); got != "text" {
		t.Errorf("the first pass has %q, want %q", got, "text")
	}
}

func TestBackupFromFullDisk(t *testing.T) {
	b := newBed(t, "a")
	filler, err := os.Create(b.disk + "/filler")
	no(t, err)
	defer filler.Close()
	for offset := int64(0); err == nil; offset += 1 << 10 {
		err = unix.Fallocate(int(filler.Fd()), 0, offset, 1<<10)
	}
	if err := os.WriteFile(b.disk+"/more", []byte("x"), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	if r := b.run(job.Backup); r.Snapshot.ID == "" {
		t.Errorf("got %+v, want a snapshot", r)
	}
}

func TestDamagedVolumeFailsAlone(t *testing.T) {
	const (
		ext4Shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush   = 2
	)
	b := newBed(t, "a", "b")
	root, err := os.Open(b.files[0])
	no(t, err)
	no(t, unix.IoctlSetPointerInt(int(root.Fd()), ext4Shutdown, noLogFlush))
	no(t, root.Close())
	results := b.try(job.Backup)
	if r := results[0]; !strings.Contains(r.Error, "file system has had errors") || r.Snapshot.ID != "" {
		t.Errorf("the damaged volume: got %+v, want an error about its file system, and no snapshot", r)
	}
	if r := results[1]; r.Error != "" || r.Snapshot.ID == "" {
		t.Errorf("the healthy volume: got %+v, want a snapshot", r)
	}
}

// An empty backup of a volume whose data are missing would displace its good backups.
func TestVolumeWithoutData(t *testing.T) {
	b := newBed(t)
	lost := volumeOf("lost")
	lost.Object.Annotations[claims.HasData] = "true"
	b.job.Volumes = []job.Volume{volumeOf("unused"), lost}
	want := []job.Result{
		{Note: "no data yet"},
		{Error: "the volume's data are missing: `wherry restore` restores them"},
	}
	if diff := cmp.Diff(want, b.try(job.Backup)); diff != "" {
		t.Errorf("results (-want +got):\n%s", diff)
	}
	if r := b.try("compact")[0]; !strings.Contains(r.Error, "upgrade noded") {
		t.Errorf("an unknown kind of job: got %+v, want the advice to upgrade", r)
	}
}

func TestBackupHasDataOfPreHook(t *testing.T) {
	b := newBed(t, "a")
	b.Pods = func() []*corev1.Pod { return []*corev1.Pod{podWithHooks("a")} }
	b.Exec = func(_ context.Context, _, _ string, command []string) error {
		b.write(0, "hook", command[0])
		return nil
	}
	b.run(job.Backup)
	if got := b.read(0, "hook"); got != "unlock" {
		t.Errorf("after the backup, the last hook is %q, want unlock", got)
	}
	b.run(job.Restore)
	if got := b.read(0, "hook"); got != "lock" {
		t.Errorf("in the backup, the last hook is %q, want lock", got)
	}
}

// TestNamespacesAreIndependent completes a backup while a backup of another namespace is running.
func TestNamespacesAreIndependent(t *testing.T) {
	b := newBed(t, "a", "b")
	other := job.Job{Kind: job.Backup, Location: b.job.Location, Volumes: b.job.Volumes[1:]}
	other.Volumes[0].Object.Spec.ClaimRef.Namespace = "other"
	b.job.Volumes = b.job.Volumes[:1]
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var inner job.Result
	b.Pods = func() []*corev1.Pod {
		b.Pods = func() []*corev1.Pod { return nil }
		inner = b.RunJob(ctx, other, nil)[0]
		return nil
	}
	b.run(job.Backup)
	if inner.Snapshot.ID == "" {
		t.Errorf("the backup of the other namespace: got %+v, want a snapshot", inner)
	}
}
