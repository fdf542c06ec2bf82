package stats

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// fill writes a megabyte that no file system can compress.
func fill(name string) error {
	data := make([]byte, 1<<20)
	rand.Read(data)
	return os.WriteFile(name, data, 0o600)
}

func TestDiskUsage(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.Mkdir(in("d"), 0o700), fill(in("d/a")), os.Link(in("d/a"), in("b")), fill(filepath.Join(outside, "c")),
		os.Symlink(outside, in("link")), unix.Mkfifo(in("pipe"), 0o600), os.WriteFile(in("sparse"), nil, 0o600),
		os.Truncate(in("sparse"), 1<<30))
	if err != nil {
		t.Fatal(err)
	}
	var disks Disks
	want := func(dir string, maxAge time.Duration, megabytes, inodes int64) {
		t.Helper()
		got, err := disks.Usage(t.Context(), dir, maxAge)
		if err != nil || got.Bytes>>20 != megabytes || got.Inodes != inodes || got.Incomplete {
			t.Errorf("Usage = %+v, %v; want %d MiB in %d inodes", got, err, megabytes, inodes)
		}
	}
	want(dir, time.Hour, 1, 5)
	if err := fill(in("new")); err != nil {
		t.Fatal(err)
	}
	want(dir, time.Hour, 1, 5)
	want(dir, 0, 2, 6)
	want(in("missing"), 0, 0, 0)

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := disks.Usage(ended, dir, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("after the context ended: %v", err)
	}
	want(dir, time.Hour, 2, 6)
}

func TestTooDeepIsIncomplete(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "a", "b"), 0o700); err != nil {
		t.Fatal(err)
	}
	root, err := openDir(unix.AT_FDCWD, dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		t.Fatal(err)
	}
	w := walk{device: st.Dev}
	w.add(t.Context(), root, maxDepth)
	if !w.Incomplete || w.Inodes != 1 {
		t.Errorf("got %+v, want one inode and Incomplete", w.Disk)
	}
}

func TestDeletedFilesThatAreInUse(t *testing.T) {
	dir, cgroups := t.TempDir(), t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(name string) *os.File {
		name = filepath.Join(dir, name)
		check(fill(name))
		f, err := os.Open(name)
		check(err)
		return f
	}
	named, deleted := open("named"), open("deleted")
	defer named.Close()
	defer deleted.Close()
	holder := exec.CommandContext(t.Context(), "sleep", "3600")
	holder.ExtraFiles = []*os.File{named, deleted, deleted}
	check(holder.Start())
	defer func() { _, _ = holder.Process.Kill(), holder.Wait() }()
	check(errors.Join(os.Remove(deleted.Name()), os.Mkdir(filepath.Join(cgroups, "c"), 0o700),
		os.WriteFile(filepath.Join(cgroups, "c", "cgroup.procs"), fmt.Appendf(nil, "%d\n999999999\n", holder.Process.Pid), 0o600)))
	m := &Meter{memory: &shim.Hierarchy{Mount: cgroups}}
	for disk, want := range map[string]int64{dir: 1, "/proc": 0} {
		if got, err := m.Deleted(t.Context(), "/c", disk, false); err != nil || got.Bytes>>20 != want || got.Inodes != want {
			t.Errorf("on the file system of %s: %+v, %v; want %d files of 1 MiB", disk, got, err, want)
		}
	}
}

func TestDeepTreeIsIncomplete(t *testing.T) {
	for depth, want := range map[int]bool{256: false, 257: true} {
		dir := t.TempDir()
		if err := os.MkdirAll(dir+strings.Repeat("/d", depth), 0o700); err != nil {
			t.Fatal(err)
		}
		if got, err := measureDisk(t.Context(), dir); err != nil || got.Incomplete != want {
			t.Errorf("%d levels: got %+v, %v; want incomplete: %t", depth, got, err, want)
		}
	}
}
