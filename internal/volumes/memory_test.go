package volumes

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestHugePages(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "h", Empty: &Empty{PageSize: 2 << 20}}}})
	if err != nil {
		t.Fatal(err)
	}
	var st unix.Statfs_t
	if err := unix.Statfs(paths["h"], &st); err != nil || st.Type != unix.HUGETLBFS_MAGIC || st.Bsize != 2<<20 {
		t.Errorf("file system %+v, %v", st, err)
	}
}

func TestResizeInMemory(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	resize := func(size, want int64) string {
		t.Helper()
		paths, err := s.Apply(t.Context(),
			Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "m", Empty: &Empty{Memory: true, Size: size << 20}}}})
		if err != nil {
			t.Fatal(err)
		}
		const flags = unix.ST_NODEV | unix.ST_NOSUID
		var st unix.Statfs_t
		if err := unix.Statfs(paths["m"], &st); err != nil || int64(st.Blocks)*st.Bsize != want<<20 || st.Flags&flags != flags {
			t.Errorf("resized to %d MiB: %+v, %v; want %d MiB", size, st, err, want)
		}
		return paths["m"]
	}
	resize(1, 1)
	if err := os.WriteFile(filepath.Join(resize(4, 4), "file"), make([]byte, 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	resize(1, 4)
	resize(3, 3)
}
