package backupworker

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

// xfsSize is a little more than the smallest XFS. The disk's image is sparse.
const xfsSize = 320 << 20

// newXFS returns the root of a new file system that can clone files. Only an open file keeps it mounted, so it
// cannot outlive the test.
func newXFS(t *testing.T) string {
	t.Helper()
	image := t.TempDir() + "/image"
	dir := t.TempDir()
	no(t, os.WriteFile(image, nil, 0o600))
	no(t, os.Truncate(image, xfsSize))
	for _, argv := range [][]string{{"mkfs.xfs", "-q", "-m", "reflink=1", image}, {"mount", "-o", "loop", image, dir}} {
		if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", argv, err, out)
		}
	}
	defer func() { no(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	root, err := os.Open(dir)
	no(t, err)
	t.Cleanup(func() { root.Close() })
	return fmt.Sprintf("/proc/self/fd/%d/.", root.Fd())
}

// newCloningBed is newBed on a disk that can clone files, and of which 40 % must stay free.
func newCloningBed(t *testing.T, names ...string) *bed {
	b := newBed(t, names...)
	b.disk = newXFS(t)
	driver, err := local.Open(local.Options{Dir: b.disk, RunDir: t.TempDir(), TrashSize: 1, FreePercent: 40})
	no(t, err)
	b.Local = driver
	for _, v := range b.job.Volumes {
		no(t, b.FillVolume(t.Context(), v.Object, "", leaveEmpty))
	}
	b.mountAll()
	return b
}

// takeRoom leaves less of the disk free than the node needs.
func (b *bed) takeRoom() error {
	filler, err := os.Create(b.disk + "/filler")
	if err != nil {
		return err
	}
	defer filler.Close()
	return unix.Fallocate(int(filler.Fd()), 0, 0, xfsSize/2)
}

func TestBackupFromClones(t *testing.T) {
	b := newCloningBed(t, "a", "b")
	b.job.MaxPause = 0 // only a second pass needs a long pause
	b.Pods = func() []*corev1.Pod { return []*corev1.Pod{podWithHooks("a")} }
	var uploading atomic.Bool
	b.Background = func(int) error {
		uploading.Store(true)
		return nil
	}
	b.Exec = func(_ context.Context, _, _ string, command []string) error {
		if uploading.Load() {
			t.Errorf("the hook %s has waited for the upload", command[0])
		}
		b.write(0, "hook", command[0])
		b.write(1, "hook", command[0])
		return nil
	}
	r := b.run(job.Backup)
	if !strings.HasPrefix(r.Note, "from a clone") || r.Inconsistent != "" || r.Age <= 0 {
		t.Errorf("got %+v, want a consistent backup from a clone, with its age", r)
	}
	b.run(job.Restore)
	for volume := range b.files {
		if got := b.read(volume, "hook"); got != "lock" {
			t.Errorf("in the backup of volume %d, the last hook is %q, want lock", volume, got)
		}
	}
}

func TestNoCloneWithoutRoom(t *testing.T) {
	b := newCloningBed(t, "a")
	no(t, b.takeRoom())
	if r := b.run(job.Backup); !strings.HasPrefix(r.Note, "in one pass") || r.Snapshot.ID == "" {
		t.Errorf("got %+v, want a snapshot that was made in one pass", r)
	}
}

// TestCloneGivesWay takes the disk's room while restic waits for the repository to back up a clone.
func TestCloneGivesWay(t *testing.T) {
	b := newCloningBed(t, "a")
	b.write(0, "file", "cloned")
	var asked atomic.Bool
	files := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asked.Swap(true) {
			restserver.Server(b.job.Location.Address).ServeHTTP(w, r)
			return
		}
		if err := os.WriteFile(b.files[0]+"/file", []byte("written later"), 0o600); err != nil {
			t.Error(err)
		}
		if err := b.takeRoom(); err != nil {
			t.Error(err)
			return
		}
		<-r.Context().Done()
		panic(http.ErrAbortHandler)
	})
	remote := b.job
	remote.Kind = job.Backup
	remote.Location.Address = "other:/backups"
	r := b.RunJob(t.Context(), remote, files)[0]
	if r.Error != "" || r.Inconsistent != "" || !strings.HasPrefix(r.Note, "in two passes") {
		t.Fatalf("got %+v, want a consistent backup in two passes", r)
	}
	no(t, os.Truncate(b.disk+"/filler", 0)) // XFS frees the space of a removed file only later
	b.job.Volumes[0].Snapshot = r.Snapshot.ID
	b.run(job.Restore)
	if got := b.read(0, "file"); got != "written later" {
		t.Errorf("the backup has %q, want %q", got, "written later")
	}
}
