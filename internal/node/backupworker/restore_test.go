package backupworker

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/backup/job"
)

func TestFailedRestoreKeepsData(t *testing.T) {
	b := newBed(t, "a")
	b.write(0, "file", "present")
	b.job.Volumes[0].Snapshot = "0123abcd"
	if r := b.try(job.Restore)[0]; r.Error == "" || !r.HasData {
		t.Errorf("a restore of a missing snapshot: got %+v, want an error and HasData", r)
	}
	b.mountAll()
	if got := b.read(0, "file"); got != "present" {
		t.Errorf("the volume has %q, want %q", got, "present")
	}
	if _, err := os.Stat(b.CacheDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the cache has outlasted its job: %v", err)
	}
}

func TestSparseFileLargerThanItsVolume(t *testing.T) {
	b := newBed(t, "a")
	file := b.files[0] + "/dir/sparse"
	no(t, os.Mkdir(filepath.Dir(file), 0o750))
	no(t, os.WriteFile(file, []byte("text"), 0o640))
	no(t, os.Truncate(file, 32<<20))
	no(t, os.Chown(file, 7, 8))
	no(t, os.Symlink("dir/sparse", b.files[0]+"/link"))
	want := b.read(0, "dir/sparse")
	b.run(job.Backup)
	b.run(job.Restore)
	if b.read(0, "dir/sparse") != want {
		t.Error("the restored file has another content")
	}
	if st := stat(t, b.files[0]+"/dir/sparse"); st.Uid != 7 || st.Gid != 8 || st.Mode&0o777 != 0o640 {
		t.Errorf("the restored file has owner %d:%d and mode %o, want 7:8 and 640",
			st.Uid, st.Gid, st.Mode&0o777)
	}
	if to, err := os.Readlink(b.files[0] + "/link"); to != "dir/sparse" {
		t.Errorf("the restored link: got %q, %v; want dir/sparse", to, err)
	}
	b.job.Volumes[0].Object.Spec.Capacity[corev1.ResourceStorage] = resource.MustParse("64Mi")
	if r := b.run(job.Drill); !strings.HasPrefix(r.Note, "read back") {
		t.Errorf("a drill without room: got %+v, want the note that it has only read the data", r)
	}
}
