package volumes

import (
	"errors"
	"fmt"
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

// secretVolume returns a store, and a function that gives its volume count files of a size, and a changed file.
func secretVolume(t *testing.T) (*Store, func(count, size int) (dir string, err error)) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() { noError(t, s.Remove(t.Context(), "pod-1")) })
	version := 0
	return s, func(count, size int) (string, error) {
		version++
		f := files("version", fmt.Sprint(version))
		f.Memory = true
		for i := range count {
			f.Add(fmt.Sprint("sub/", i), make([]byte, size), 0o600)
		}
		paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "v", Files: f}}})
		return paths["v"], err
	}
}

func TestOpenFilesOfASecretAreLimited(t *testing.T) {
	for _, tt := range []struct {
		name        string
		count, size int
	}{{"pages", 1, 1 << 20}, {"inodes", 200, 0}} {
		t.Run(tt.name, func(t *testing.T) {
			_, update := secretVolume(t)
			var held []*os.File
			dir, err := update(tt.count, tt.size)
			for n := 0; n < 20 && err == nil; n++ {
				for i := range tt.count {
					f, err := os.Open(fmt.Sprint(dir, "/sub/", i))
					noError(t, err)
					held = append(held, f)
				}
				dir, err = update(tt.count, tt.size)
			}
			if !errors.Is(err, unix.ENOSPC) {
				t.Errorf("update with %d open files: got %v, want ENOSPC", len(held), err)
			}
			for _, f := range held {
				noError(t, f.Close())
			}
			_, err = update(tt.count, tt.size)
			noError(t, err)
		})
	}
}

func TestSecretGrowsAndShrinksBesideSubPaths(t *testing.T) {
	s, update := secretVolume(t)
	for i, count := range []int{1, 700, 700, 700, 700, 1, 1, 700} {
		dir, err := update(count, 1)
		noError(t, err)
		if i == 1 || i == 2 {
			_, err = s.SubPath(t.Context(), "pod-1", fmt.Sprint("c-", i), dir, "sub")
			noError(t, err)
		}
	}
}

func TestSubPathsKeepLimitedBytesOnDisk(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	t.Cleanup(func() { noError(t, s.Remove(t.Context(), "pod-1")) })
	version := 0
	updateAndPin := func(size int) error {
		version++
		files := &Files{}
		files.Add("sub/file", fmt.Append(make([]byte, size), version), 0o644)
		paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "v", Files: files}}})
		if err != nil {
			return err
		}
		_, err = s.SubPath(t.Context(), "pod-1", fmt.Sprint("c-", version), paths["v"], "sub")
		noError(t, err)
		return nil
	}
	for range 30 {
		noError(t, updateAndPin(10<<10))
	}
	for range 4 {
		noError(t, updateAndPin(4<<20))
	}
	for range 17 {
		if err := updateAndPin(4 << 20); err != nil {
			return
		}
	}
	t.Error("the volume keeps 21 sets of 4 MiB, want an error")
}
