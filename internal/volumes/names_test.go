package volumes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// anyDriver returns a store in a directory of its own, which finds a driver under every name, as the store of a node does.
func anyDriver(t *testing.T) (s *Store, dir string) {
	dir = t.TempDir()
	node := filepath.Join(dir, "a/b/c")
	return must(Open(Options{
		Dir: filepath.Join(node, "volumes"), Mounts: filepath.Join(node, "kubelet"), RunDir: filepath.Join(node, "run"),
		Driver: func(string) (Driver, error) { return &driver{}, nil },
	}))(t), dir
}

func filesIn(t *testing.T, dir string) (paths []string) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, strings.TrimPrefix(path, dir))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return paths
}

// TestNamesStayInTheirDirectories puts bad names into every field from which the store builds a path.
func TestNamesStayInTheirDirectories(t *testing.T) {
	for field, set := range map[string]func(*Config, string){
		"pod":               func(c *Config, s string) { c.PodID = s },
		"volume":            func(c *Config, s string) { c.Volumes[0] = Volume{Name: s, Empty: &Empty{}} },
		"persistent volume": func(c *Config, s string) { c.Volumes[0].Persistent.Name = s },
		"driver":            func(c *Config, s string) { c.Volumes[0].Persistent.Driver = s },
	} {
		for _, name := range []string{"", ".", "..", "../../../../run/x", "../../../../../../etc/x", ".subpaths", "a\x00"} {
			s, dir := anyDriver(t)
			before, cfg := filesIn(t, dir), claim("a", "pv")
			set(&cfg, name)
			if _, err := s.Apply(t.Context(), cfg); err == nil {
				t.Errorf("%s %q is accepted", field, name)
			}
			if after := filesIn(t, dir); !slices.Equal(after, before) {
				t.Errorf("%s %q: the node has the files %q", field, name, after)
			}
		}
	}
}

// TestLinksDoNotLeadOut: the pods of drivers can write to the directory of mounts.
func TestLinksDoNotLeadOut(t *testing.T) {
	s, _ := anyDriver(t)
	outside := t.TempDir()
	if err := os.Symlink(outside, filepath.Join(s.opts.Mounts, "plugins")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Apply(t.Context(), claim("a", "pv")); err == nil || len(filesIn(t, outside)) > 1 {
		t.Errorf("got %v, and the files %q", err, filesIn(t, outside))
	}
}

// TestNameOfAnotherVolume: a pod never gets the volume that the node has mounted under the same name.
func TestNameOfAnotherVolume(t *testing.T) {
	s, dir := anyDriver(t)
	must(s.Apply(t.Context(), claim("a", "pv")))(t)
	other := claim("b", "pv")
	other.Volumes[0].Persistent.Handle = "other"
	if _, err := s.Apply(t.Context(), other); err == nil || !strings.Contains(err.Error(), "another volume") {
		t.Errorf("got %v", err)
	}
	if err := errors.Join(s.Remove(t.Context(), "a"), s.Remove(t.Context(), "b")); err != nil {
		t.Fatal(err)
	}
	if left := filesIn(t, dir); slices.ContainsFunc(left, func(path string) bool { return filepath.Base(path) == "pv" }) {
		t.Errorf("a directory of the volume is left: %q", left)
	}
	must(s.Apply(t.Context(), other))(t)
}

// TestSubPathOpensNothing: a pod exchanges a file and a named pipe while noded looks for its subPath.
func TestSubPathOpensNothing(t *testing.T) {
	dir := t.TempDir()
	file, pipe := filepath.Join(dir, "file"), filepath.Join(dir, "pipe")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), unix.Mkfifo(pipe, 0o600)); err != nil {
		t.Fatal(err)
	}
	f := must(openBelow(dir, "file"))(t)
	defer f.Close()
	if flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0); err != nil || flags&unix.O_PATH == 0 {
		t.Errorf("the file was opened with the flags %#x, %v; want O_PATH", flags, err)
	}
	done := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 20000 && err == nil; i++ {
			err = unix.Renameat2(unix.AT_FDCWD, file, unix.AT_FDCWD, pipe, unix.RENAME_EXCHANGE)
		}
		done <- err
	}()
	pipes := 0
	for len(done) == 0 {
		if f, err := openBelow(dir, "file"); err == nil {
			if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
				pipes++
			}
			f.Close()
		}
	}
	if err := <-done; err != nil || pipes > 0 {
		t.Errorf("the pipe was accepted %d times, %v", pipes, err)
	}
}
