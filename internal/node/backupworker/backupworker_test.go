package backupworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// bed is a worker with real volumes and restic. It stands in for the rest of the node.
type bed struct {
	*testing.T
	*Worker
	job   job.Job
	disk  string   // the directory of the driver
	files []string // the mount points of the job's volumes
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) MountVolume(ctx context.Context, v *corev1.PersistentVolume) (*local.Tree, error) {
	return b.Local.Mount(ctx, v.Name, nil)
}

func (b *bed) FillVolume(ctx context.Context, v *corev1.PersistentVolume, origin string, write func(*local.Tree) error) error {
	return b.Local.Fill(ctx, v.Name, v.Spec.Capacity.Storage().Value(), origin, v, write)
}

func newBed(t *testing.T, names ...string) *bed {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	b := &bed{T: t, job: job.Job{Location: restic.Location{Address: t.TempDir()}, MaxPause: 10 * time.Minute}}
	// The volumes are on an ext4 of their own, which cannot clone files.
	outer, err := local.Open(local.Options{Dir: dir})
	b.no(err)
	b.no(outer.Fill(t.Context(), "disk", 128<<20, "", nil, func(*local.Tree) error { return nil }))
	disk, err := outer.Mount(t.Context(), "disk", nil)
	b.no(err)
	t.Cleanup(func() { disk.Close() })
	b.disk = disk.Path() + "/."
	driver, err := local.Open(local.Options{Dir: b.disk, RunDir: t.TempDir(), TrashSize: 1})
	b.no(err)
	b.Worker = &Worker{Local: driver, Volumes: b, Pods: func() []*corev1.Pod { return nil },
		CacheDir: dir + "/cache", HooksDir: dir + "/hooks", Log: slog.New(slog.DiscardHandler)}
	for _, name := range names {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("16Mi")}
		v := job.Volume{Object: claims.LocalVolume(name, claim, &storagev1.StorageClass{}, "n1"), Repository: name + "___", Password: name}
		b.no(restic.Repository{Location: b.job.Location, Name: v.Repository, Password: v.Password}.Init(t.Context()))
		b.no(b.FillVolume(t.Context(), v.Object, "", func(*local.Tree) error { return nil }))
		b.job.Volumes = append(b.job.Volumes, v)
	}
	b.mountAll()
	return b
}

func (b *bed) mountAll() {
	b.files = nil
	for _, v := range b.job.Volumes {
		tree, err := b.MountVolume(b.Context(), v.Object)
		b.no(err)
		b.Cleanup(func() { tree.Close() })
		b.files = append(b.files, tree.Path())
	}
}

// run runs a job that must succeed, and returns the result for the first volume.
func (b *bed) run(kind job.Kind) job.Result {
	b.Helper()
	b.job.Kind = kind
	results := b.RunJob(b.Context(), b.job, nil)
	for i, r := range results {
		if b.job.Volumes[i].Snapshot = cmp.Or(r.Snapshot.ID, b.job.Volumes[i].Snapshot); r.Error != "" {
			b.Fatalf("%s: %s", kind, r.Error)
		}
	}
	b.mountAll()
	return results[0]
}

// count appends a byte to a file in each volume in turn, until stop is called. Each first pass waits for a round.
func (b *bed) count() (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	dirs, rounds := b.files, make(chan struct{})
	var writing sync.WaitGroup
	writing.Go(func() {
		for wake.Sleep(ctx, time.Millisecond) {
			for _, dir := range dirs {
				f, err := os.OpenFile(dir+"/count", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
				if err == nil {
					_, err = f.WriteString("x")
				}
				if err = errors.Join(err, f.Close()); err != nil {
					b.Error(err)
				}
			}
			wake.Signal(rounds).Send()
		}
	})
	b.Background = func(int) error { <-rounds; <-rounds; return nil }
	return func() {
		cancel()
		writing.Wait() // hangs if a volume is still frozen
		b.Background = nil
	}
}

func (b *bed) read(volume int, file string) string {
	b.Helper()
	text, err := os.ReadFile(b.files[volume] + "/" + file)
	b.no(err)
	return string(text)
}

func TestVolumesShowOneMoment(t *testing.T) {
	b := newBed(t, "a", "b")
	stop := b.count()
	r := b.run(job.Backup)
	stop()
	b.run(job.Restore)
	if ahead := len(b.read(0, "count")) - len(b.read(1, "count")); ahead != 0 && ahead != 1 || r.Inconsistent != "" {
		t.Errorf("the first volume is %d writes ahead: %+v", ahead, r)
	}
	if trash, err := b.Local.Trash(); len(trash) != 2 {
		t.Errorf("the replaced data: %v, %v", trash, err)
	}
}

func TestPauseTooShort(t *testing.T) {
	b := newBed(t, "a")
	b.no(os.WriteFile(b.files[0]+"/file", []byte("text"), 0o600))
	b.job.MaxPause = 0
	if r := b.run(job.Backup); r.Inconsistent != "" {
		t.Errorf("a quiet volume needs no second pass: %+v", r)
	}
	stop := b.count()
	r := b.run(job.Backup)
	stop()
	if b.run(job.Restore); !strings.Contains(r.Inconsistent, "backup-max-pause") || b.read(0, "file") != "text" {
		t.Errorf("%+v", r)
	}
}

func TestBackupFromFullDisk(t *testing.T) {
	b := newBed(t, "a")
	filler, err := os.Create(b.disk + "/filler")
	b.no(err)
	defer filler.Close()
	for offset := int64(0); err == nil; offset += 1 << 10 {
		err = unix.Fallocate(int(filler.Fd()), 0, offset, 1<<10)
	}
	if err := os.WriteFile(b.disk+"/more", []byte("x"), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	if r := b.run(job.Backup); r.Snapshot.ID == "" {
		t.Errorf("%+v", r)
	}
}

func TestDamagedVolumeFailsAlone(t *testing.T) {
	const ext4Shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	b := newBed(t, "a", "b")
	root, err := os.Open(b.files[0])
	b.no(err)
	b.no(errors.Join(unix.IoctlSetPointerInt(int(root.Fd()), ext4Shutdown, noLogFlush), root.Close()))
	b.job.Kind = job.Backup
	// Older kernels do not report the damage to syncfs, so only the healthy volume has the same result everywhere.
	if r := b.RunJob(t.Context(), b.job, nil); r[1].Error != "" || r[1].Snapshot.ID == "" {
		t.Errorf("%+v", r)
	}
}

// TestMappedFileIsTouched checks that restic reads a file again whose second write has not changed its ctime.
func TestMappedFileIsTouched(t *testing.T) {
	b := newBed(t, "a")
	tree, err := b.MountVolume(t.Context(), b.job.Volumes[0].Object)
	b.no(err)
	defer tree.Close()
	began, file := time.Now(), b.files[0]+"/file"
	b.no(os.WriteFile(file, []byte("text"), 0o600))
	var before, after unix.Stat_t
	b.no(unix.Stat(file, &before))
	time.Sleep(2 * clockTick)
	changed := touchChanged(tree, began)
	if b.no(unix.Stat(file, &after)); !changed || after.Ctim == before.Ctim || after.Mtim != before.Mtim || after.Atim != before.Atim {
		t.Errorf("changed: %v\nbefore %+v\nafter %+v", changed, before, after)
	}
}

func TestSparseFileLargerThanItsVolume(t *testing.T) {
	b := newBed(t, "a")
	file := b.files[0] + "/dir/sparse"
	b.no(errors.Join(os.Mkdir(filepath.Dir(file), 0o750), os.WriteFile(file, []byte("text"), 0o640), os.Truncate(file, 32<<20),
		os.Chown(file, 7, 8), os.Symlink("dir/sparse", b.files[0]+"/link")))
	want := b.read(0, "link")
	b.run(job.Backup)
	b.run(job.Restore)
	var st unix.Stat_t
	if b.no(unix.Stat(b.files[0]+"/link", &st)); b.read(0, "link") != want || st.Uid != 7 || st.Gid != 8 || st.Mode&0o777 != 0o640 {
		t.Errorf("%+v", st)
	}
	b.job.Volumes[0].Object.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse("64Mi")
	if r := b.run(job.Drill); !strings.HasPrefix(r.Note, "read back") {
		t.Errorf("a drill without room: %+v", r)
	}
}

func TestHooks(t *testing.T) {
	b := newBed(t, "a")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", Annotations: map[string]string{
		"pre.hook.backup.velero.io/command": `["dump", "all"]`, "post.hook.backup.wherry.dev/command": "unlock"}}}
	pod.Spec.Containers, pod.Spec.Volumes = []corev1.Container{{Name: "main"}}, make([]corev1.Volume, 1)
	pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "a"}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main",
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	b.Pods = func() []*corev1.Pod { return []*corev1.Pod{pod} }
	var owed []byte
	b.Exec = func(_ context.Context, _, container string, command []string) (err error) {
		owed, err = os.ReadFile(b.HooksDir + "/shop")
		b.no(errors.Join(err, os.WriteFile(b.files[0]+"/hook", fmt.Append(nil, container, command), 0o600)))
		return errors.New("exit code 1")
	}
	if r := b.run(job.Backup); b.read(0, "hook") != "main[unlock]" ||
		!strings.Contains(r.Inconsistent, "the pre hook of pod db: exit code 1") {
		t.Errorf("after the backup: %s, %+v", b.read(0, "hook"), r)
	}
	if b.run(job.Restore); b.read(0, "hook") != "main[dump all]" {
		t.Errorf("in the backup: %s", b.read(0, "hook"))
	}
	b.no(os.WriteFile(b.HooksDir+"/shop", owed, 0o600))
	if b.resumeHooks(t.Context(), func() {}); b.read(0, "hook") != "main[unlock]" {
		t.Errorf("after a crash: %s", b.read(0, "hook"))
	}
}

// TestNamespacesAreIndependent completes a backup while a backup of another namespace is running.
func TestNamespacesAreIndependent(t *testing.T) {
	b := newBed(t, "a", "b")
	other := job.Job{Kind: job.Backup, Location: b.job.Location, Volumes: b.job.Volumes[1:]}
	b.job.Volumes, other.Volumes[0].Object.Spec.ClaimRef.Namespace = b.job.Volumes[:1], "other"
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var inner job.Result
	b.Pods = func() []*corev1.Pod {
		b.Pods = func() []*corev1.Pod { return nil }
		inner = b.RunJob(ctx, other, nil)[0]
		return nil
	}
	if b.run(job.Backup); inner.Snapshot.ID == "" {
		t.Errorf("%+v", inner)
	}
}
