package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestSubPath(t *testing.T) {
	testkit.NeedsRoot(t)
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	s, outside := open(t), t.TempDir()
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	vol := apply(t, s, Volume{Name: "e", Empty: &Empty{}})["e"]
	if err := os.WriteFile(filepath.Join(vol, "file"), []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"in": "file", "out": outside, "up": "../../.."} {
		if err := os.Symlink(to, filepath.Join(vol, link)); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Mkfifo(filepath.Join(vol, "fifo"), 0o600); err != nil {
		t.Fatal(err)
	}
	for sub, want := range map[string]int{"x/y": 2, "file": 0, "in": 0} {
		if created, err := s.PrepareSubPath(vol, sub); created != want || err != nil {
			t.Fatalf("%s: created %d directories, %v; want %d", sub, created, err, want)
		}
	}
	for _, dir := range []string{"x", "x/y"} {
		if got := mode(t, filepath.Join(vol, dir)); got != 0o777 {
			t.Errorf("%s has the mode %v, want the volume's", dir, got)
		}
	}
	long := strings.Repeat("a/", 2048)
	deep := strings.Repeat("a/", maxNewDepth+1)
	for _, sub := range []string{"out", "out/x", "up", "up/x", "..", "../x", "/etc", "fifo", "file/x", long, deep} {
		if _, err := s.PrepareSubPath(vol, sub); err == nil {
			t.Errorf("%.20s is accepted", sub)
		}
	}
	if _, err := os.Lstat(filepath.Join(vol, "a")); err == nil {
		t.Error("a path that is too long was created")
	}
	if points, err := mounts.Below(s.pod("pod-1")); err != nil || len(points) != 0 {
		t.Errorf("the host has the mounts %v, %v; want none", points, err)
	}
	outer := apply(t, s, Volume{Name: "v", Files: files("key", "x")})["v"]
	for sub, want := range map[string]os.FileMode{"x": os.ModeDir, "in": 0} {
		if err := s.Mountpoint(t.Context(), "pod-1", outer, sub, vol, sub); err != nil {
			t.Fatal(err)
		}
		if st, err := os.Lstat(filepath.Join(outer, sub)); err != nil || st.Mode().Type() != want {
			t.Errorf("the mount point for %s is %v, %v; want the type %v", sub, st, err, want)
		}
	}
	memory := apply(t, s, Volume{Name: "m", Empty: &Empty{Memory: true}})["m"]
	if _, err := s.PrepareSubPath(memory, "x"); err != nil {
		t.Fatal(err)
	}
	if st, err := os.Stat(filepath.Join(memory, "x")); err != nil || st.Mode()&os.ModeSticky == 0 {
		t.Errorf("a directory in a tmpfs is not sticky: %v, %v", st, err)
	}
}

func TestSubPathEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := open(t).SubPath(ctx, "pod-1", "c-0", t.TempDir(), "missing"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

// The files below a mount belong to the volume, and must survive.
func TestClearAtRemovesNoMountedFile(t *testing.T) {
	testkit.NeedsRoot(t)
	volume := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(volume, "file"), nil, 0o600))
	for _, mountPoints := range [][]string{nil, {"."}, {".", "."}, {"below"}} {
		target := filepath.Join(t.TempDir(), "target")
		for _, name := range mountPoints {
			noError(t, os.MkdirAll(filepath.Join(target, name), 0o700))
			noError(t, unix.Mount(volume, filepath.Join(target, name), "", unix.MS_BIND, ""))
		}
		noError(t, clearAt(target))
		if _, err := os.Lstat(target); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("with mounts at %q, the target remains: %v", mountPoints, err)
		}
		must(os.Stat(filepath.Join(volume, "file")))(t)
	}
}

// TestSubPathOfAMissingKey checks that a missing key is not created in the volume: the mount shows
// its own empty directory, and the key once it exists.
func TestSubPathOfAMissingKey(t *testing.T) {
	testkit.NeedsRoot(t)
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	s := open(t)
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	sub := func(mount, vol, path string) string {
		t.Helper()
		got, err := s.SubPath(t.Context(), "pod-1", mount, vol, path)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	long := strings.Repeat("a/", 200) + "key"
	if _, err := s.SubPath(t.Context(), "pod-1", "a-0", apply(t, s, Volume{Name: "v", Files: files(long, "x")})["v"], long); err == nil {
		t.Error("a long path gets into the node's mount table")
	}
	for _, key := range []string{"key", "deep/key"} {
		vol := apply(t, s, Volume{Name: "v", Files: files("other", "x")})["v"]
		first, second := sub("a-0", vol, key), sub("b-0", vol, key)
		if mode(t, first) != 0o755 || mode(t, second) != 0o755 {
			t.Errorf("%s: modes %v, %v", key, mode(t, first), mode(t, second))
		}
		if err := s.Mountpoint(t.Context(), "pod-1", first, "point", "", ""); err != nil {
			t.Fatal(err)
		}
		if entries, err := os.ReadDir(second); err != nil || len(entries) != 0 {
			t.Errorf("%s: a mount sees what is for another one: %v, %v", key, entries, err)
		}
		if got := shows(t, vol); got != "other=x" {
			t.Errorf("%s: the volume shows %q", key, got)
		}
		apply(t, s, Volume{Name: "v", Files: files("other", "x", key, "came")})
		for _, mount := range []string{"a-0", "b-0", "c-0"} {
			if b, err := os.ReadFile(sub(mount, vol, key)); err != nil || string(b) != "came" {
				t.Errorf("%s: %s shows %q, %v", key, mount, b, err)
			}
		}
		// When the key is deleted, the mount no longer shows it.
		apply(t, s, Volume{Name: "v", Files: files("other", "x")})
		if entries, err := os.ReadDir(sub("a-0", vol, key)); err != nil || len(entries) != 0 {
			t.Errorf("%s: gone from the API, still there: %v, %v", key, entries, err)
		}
	}
}

// TestSubPathOfADirectoryOutlivesUpdates checks that a directory mounted as subPath keeps its
// files, and the mounts below it, until the next SubPath call.
func TestSubPathOfADirectoryOutlivesUpdates(t *testing.T) {
	testkit.NeedsRoot(t)
	s, inner := open(t), t.TempDir()
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	if err := os.WriteFile(filepath.Join(inner, "file"), []byte("mounted"), 0o600); err != nil {
		t.Fatal(err)
	}
	vol := apply(t, s, Volume{Name: "v", Files: files("d/a", "1")})["v"]
	for _, was := range []string{"1", "2", "3"} {
		dir, err := s.SubPath(t.Context(), "pod-1", "c-0", vol, "d")
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Mountpoint(t.Context(), "pod-1", dir, "sub", inner, ""); err != nil {
			t.Fatal(err)
		}
		read := mountOver(t, inner, filepath.Join(dir, "sub"))
		for _, now := range []string{"x", "y", string(was[0] + 1)} {
			apply(t, s, Volume{Name: "v", Files: files("d/a", now)})
			if got := read(filepath.Join(dir, "a")) + " " + read(filepath.Join(dir, "sub/file")); got != was+" mounted" {
				t.Errorf("it had %s and shows %s", was, got)
			}
			if got := shows(t, vol); got != "d/a="+now {
				t.Errorf("the volume shows %q, want d/a=%s", got, now)
			}
			if sets, err := filepath.Glob(filepath.Join(vol, "..2*")); err != nil || len(sets) != 2 {
				t.Errorf("sets of files: %q, %v; want the newest and the one that is shown", sets, err)
			}
		}
	}
}

// onThread runs f on a thread that ends afterwards, together with its namespaces. It does not use
// the process's first thread, whose mounts /proc/self shows.
func onThread(f func()) {
	runtime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		f()
		return
	}
	done := make(chan struct{})
	go func() { defer close(done); onThread(f) }()
	<-done
	runtime.UnlockOSThread()
}

// mountOver mounts source on a path of the volume in a separate mount namespace, as a container
// does. read returns the contents of a path in that namespace.
func mountOver(t *testing.T, source, at string) (read func(path string) string) {
	t.Helper()
	ask, answer, ready := make(chan string), make(chan string), make(chan error)
	go onThread(func() {
		err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_FS)
		if err == nil {
			err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if err == nil {
			err = unix.Mount(source, at, "", unix.MS_BIND, "")
		}
		ready <- err
		for path := range ask {
			b, err := os.ReadFile(path)
			if err != nil {
				b = []byte(err.Error())
			}
			answer <- string(b)
		}
	})
	t.Cleanup(func() { close(ask) })
	if err := <-ready; err != nil {
		t.Fatal(err)
	}
	return func(path string) string { ask <- path; return <-answer }
}

// TestMountsInFilesOutliveUpdates checks that updates of a volume's files do not remove mounts
// below it, and that containers without such a mount see the files.
func TestMountsInFilesOutliveUpdates(t *testing.T) {
	testkit.NeedsRoot(t)
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	inner := t.TempDir()
	file := filepath.Join(inner, "file")
	if err := os.WriteFile(file, []byte("mounted"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		point, source, read string
		shown               string // to other containers, in addition to the volume's other files
	}{
		{"sub", inner, "sub/file", ""},
		{"sub/deep", inner, "sub/deep/file", ""},
		{"new.conf", file, "new.conf", "new.conf="},
		{"d/sub", inner, "d/sub/file", ""},
		{"d/e/new.conf", file, "d/e/new.conf", "d/e/new.conf="},
		{"d", inner, "d/file", ""},
		{"a", file, "a", ""},
		{"d/e/f", file, "d/e/f", ""},
	} {
		t.Run(strings.ReplaceAll(tt.point, "/", "-"), func(t *testing.T) {
			s := open(t)
			vol := apply(t, s, Volume{Name: "v", Files: files("a", "1", "d/b", "1", "d/e/f", "1")})["v"]
			for range 2 { // after a restart, the mount point already exists
				if err := s.Mountpoint(t.Context(), "pod-1", vol, tt.point, tt.source, ""); err != nil {
					t.Fatal(err)
				}
			}
			read := mountOver(t, tt.source, filepath.Join(vol, tt.point))
			for _, st := range []struct {
				files *Files
				want  string
			}{
				{files("a", "1", "d/b", "1", "d/e/f", "1"), "a=1 d/b=1 d/e/f=1"},
				{files("a", "2", "d/b", "2", "d/e/f", "2"), "a=2 d/b=2 d/e/f=2"},
				{files("a", "3", "d/b", "3", "d/c", "3", "d/e/f", "3"), "a=3 d/b=3 d/c=3 d/e/f=3"},
				{files("a", "4", "d/e/f", "4", "z", "4"), "a=4 d/e/f=4 z=4"},
			} {
				apply(t, s, Volume{Name: "v", Files: st.files})
				if got := read(filepath.Join(vol, tt.read)); got != "mounted" {
					t.Errorf("the mount is gone: %s", got)
				}
				want := strings.Fields(st.want + " " + tt.shown)
				slices.Sort(want)
				if got := strings.Fields(shows(t, vol)); !slices.Equal(got, want) {
					t.Errorf("others see %q, want %q", got, want)
				}
			}
		})
	}
	s := open(t)
	vol := apply(t, s, Volume{Name: "v", Files: files("a", "1", "d/b", "1")})["v"]
	for point, source := range map[string]string{"../x": inner, "..data/x": inner, "/x": inner, "a": inner, "d": file, "a/x": inner,
		"none": filepath.Join(inner, "none")} {
		if err := s.Mountpoint(t.Context(), "pod-1", vol, point, source, ""); err == nil {
			t.Errorf("a mount point at %s", point)
		}
	}
	if got := shows(t, vol); got != "a=1 d/b=1" {
		t.Errorf("after that the volume shows %q", got)
	}
	// A subPath is an empty directory before its key is added, and after the key is removed.
	for _, source := range []string{inner, file, inner} {
		if err := s.Mountpoint(t.Context(), "pod-1", vol, "d/key", source, ""); err != nil {
			t.Fatal(err)
		}
		if got := mountOver(t, source, filepath.Join(vol, "d/key"))(filepath.Join(vol, "d/b")); got != "1" {
			t.Errorf("beside the mount of %s: %q", source, got)
		}
	}
}
