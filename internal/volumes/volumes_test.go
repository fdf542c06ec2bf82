package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func open(t *testing.T) *Store {
	t.Helper()
	dir := t.TempDir()
	s, err := Open(Options{Dir: filepath.Join(dir, "volumes"), Mounts: filepath.Join(dir, "kubelet"), RunDir: filepath.Join(dir, "run")})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func apply(t *testing.T, s *Store, vols ...Volume) map[string]string {
	t.Helper()
	paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: vols})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func files(list ...string) *Files { // path, content, …
	f := &Files{}
	for i := 0; i < len(list); i += 2 {
		f.Add(list[i], []byte(list[i+1]), 0o640)
	}
	return f
}

// shows lists a volume as a program in the pod sees it: path=content, sorted.
func shows(t *testing.T, dir string) string {
	t.Helper()
	var out []string
	var walk func(rel string)
	walk = func(rel string) {
		entries, err := os.ReadDir(filepath.Join(dir, rel))
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			name := filepath.Join(rel, e.Name())
			fi, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			switch {
			case strings.HasPrefix(name, ".."):
			case fi.IsDir():
				walk(name)
			default:
				b, err := os.ReadFile(filepath.Join(dir, name))
				if err != nil {
					t.Fatal(err)
				}
				out = append(out, name+"="+string(b))
			}
		}
	}
	walk("")
	slices.Sort(out)
	return strings.Join(out, " ")
}

func mode(t *testing.T, path string) os.FileMode {
	t.Helper()
	st, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return st.Mode() & (os.ModePerm | os.ModeSetgid)
}

func TestFiles(t *testing.T) {
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	s := open(t)
	steps := []struct {
		name, want string
		files      *Files
	}{
		{"first", "a=1 d/e/f=deep", files("a", "1", "d/e/f", "deep")},
		{"one changes", "a=2 d/e/f=deep", files("a", "2", "d/e/f", "deep")},
		{"one comes, one goes", "b=3 d/e/f=deep", files("b", "3", "d/e/f", "deep")},
		{"a folder goes", "b=3", files("b", "3")},
		{"all go", "", files()},
		{"and come back", "b=3", files("b", "3")},
	}
	for _, st := range steps {
		dir := apply(t, s, Volume{Name: "v", Files: st.files})["v"]
		if got := shows(t, dir); got != st.want {
			t.Errorf("%s: %q, want %q", st.name, got, st.want)
		}
		// The volume has the layout that Kubernetes' programs expect, and no leftovers.
		link, err := os.Readlink(filepath.Join(dir, "..data"))
		if err != nil || !strings.HasPrefix(link, "..20") {
			t.Errorf("%s: ..data is %q, %v", st.name, link, err)
		}
		hidden, err := filepath.Glob(filepath.Join(dir, "..*"))
		if err != nil || len(hidden) != 2 {
			t.Errorf("%s: hidden files %q, %v; want two", st.name, hidden, err)
		}
		// Applying again changes nothing.
		apply(t, s, Volume{Name: "v", Files: st.files})
		if second, err := os.Readlink(filepath.Join(dir, "..data")); err != nil || second != link {
			t.Errorf("%s: applied again, ..data is %q, %v; was %q", st.name, second, err, link)
		}
		if mode(t, dir) != 0o755 {
			t.Errorf("%s: mode %v, want 0755", st.name, mode(t, dir))
		}
	}
	if got := mode(t, filepath.Join(s.pod("pod-1"), "v", "b")); got != 0o640 {
		t.Errorf("a file's mode is %v", got)
	}
}

// TestFilesChangeAtOneMoment checks that a program that reads files through ..data sees either the
// old set or the new one, and never a missing file.
func TestFilesChangeAtOneMoment(t *testing.T) {
	s := open(t)
	dir := apply(t, s, Volume{Name: "v", Files: files("a", "0", "b", "0")})["v"]
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			now, err := os.Readlink(filepath.Join(dir, "..data"))
			if err != nil {
				done <- err
				return
			}
			a, err := os.ReadFile(filepath.Join(dir, now, "a"))
			b, berr := os.ReadFile(filepath.Join(dir, now, "b"))
			if err == nil && berr == nil && string(a) != string(b) {
				done <- fmt.Errorf("%q and %q in one set", a, b)
				return
			}
			if _, err := os.ReadFile(filepath.Join(dir, "a")); err != nil && !errors.Is(err, fs.ErrNotExist) {
				done <- err
				return
			}
		}
	}()
	for n := range 200 {
		apply(t, s, Volume{Name: "v", Files: files("a", fmt.Sprint(n), "b", fmt.Sprint(n))})
	}
	close(stop)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestFilesAfterACrash(t *testing.T) {
	s := open(t)
	dir := apply(t, s, Volume{Name: "v", Files: files("a", "1")})["v"]
	if err := os.MkdirAll(filepath.Join(dir, "..2020_01_01_00_00_00.1", "a"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("nowhere", filepath.Join(dir, "..data_tmp")); err != nil {
		t.Fatal(err)
	}
	apply(t, s, Volume{Name: "v", Files: files("a", "2")})
	if got := shows(t, dir); got != "a=2" {
		t.Errorf("shows %q", got)
	}
	if hidden, err := filepath.Glob(filepath.Join(dir, "..*")); err != nil || len(hidden) != 2 {
		t.Errorf("left %q, %v", hidden, err)
	}
	// noded was killed after it installed the new set, but before it created the links.
	set := filepath.Join(dir, "..2020_01_01_00_00_00.2")
	if err := os.Mkdir(set, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(set, "b"), []byte("3"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(filepath.Join(dir, "..data")),
		os.Symlink(filepath.Base(set), filepath.Join(dir, "..data"))); err != nil {
		t.Fatal(err)
	}
	apply(t, s, Volume{Name: "v", Files: files("b", "3")})
	if got := shows(t, dir); got != "b=3" {
		t.Errorf("shows %q", got)
	}
	if hidden, err := filepath.Glob(filepath.Join(dir, "..*")); err != nil || len(hidden) != 2 {
		t.Errorf("left %q, %v", hidden, err)
	}
}

func TestBadPaths(t *testing.T) {
	s := open(t)
	for _, path := range []string{"../x", "/x", "a/../../x", "..x", ""} {
		cfg := Config{User: User{PodID: "p"}, Volumes: []Volume{{Name: "v", Files: files(path, "1")}}}
		if _, err := s.Apply(t.Context(), cfg); err == nil {
			t.Errorf("the invalid path %q was accepted", path)
		}
	}
	for _, c := range []Config{{User: User{PodID: "../p"}}, {User: User{PodID: "p"}, Volumes: []Volume{{Name: "../v", Empty: &Empty{}}}},
		{User: User{PodID: "p"}, Volumes: []Volume{{Name: "v"}}}} {
		if _, err := s.Apply(t.Context(), c); err == nil {
			t.Errorf("the invalid configuration %+v was accepted", c)
		}
	}
	if err := s.Remove(t.Context(), "../x"); err == nil {
		t.Error("Remove deleted a directory outside the store")
	}
}

func TestEmpty(t *testing.T) {
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	s := open(t)
	dir := apply(t, s, Volume{Name: "e", Empty: &Empty{}})["e"]
	if got := mode(t, dir); got != 0o777 {
		t.Errorf("mode %v", got)
	}
	if err := os.WriteFile(filepath.Join(dir, "kept"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	apply(t, s, Volume{Name: "e", Empty: &Empty{}})
	if _, err := os.Stat(filepath.Join(dir, "kept")); err != nil {
		t.Error("another Apply deleted the volume's content")
	}
	// A database makes its directory private.
	if err := os.Chmod(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	apply(t, s, Volume{Name: "e", Empty: &Empty{}})
	if got := mode(t, dir); got != 0o700 {
		t.Errorf("a container set mode 0700; after another Apply it is %v", got)
	}
	if got, err := s.List(); err != nil || len(got) != 1 || got[0] != "pod-1" {
		t.Errorf("list %v, %v", got, err)
	}
	for range 2 {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := s.List(); err != nil || len(got) != 0 {
		t.Errorf("list %v, %v", got, err)
	}
}

func TestHostPath(t *testing.T) {
	dir := t.TempDir()
	write := func(name string) {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("file")
	l, err := net.Listen("unix", filepath.Join(dir, "socket"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	tests := []struct{ path, kind, fails string }{
		{"new", "", ""}, {"file", "", ""}, {"made", "DirectoryOrCreate", ""}, {"made", "Directory", ""},
		{"none", "Directory", "no such file"},
		{"file", "Directory", "hostPath type check failed: " + dir + "/file is not a directory"},
		{"file", "File", ""}, {"none", "File", "no such file"}, {"made", "File", "is not a file"}, {"touched", "FileOrCreate", ""},
		{"file", "FileOrCreate", ""},
		{"no/parent", "FileOrCreate", "no such file"}, {"socket", "Socket", ""}, {"file", "Socket", "is not a socket file"},
		{"/dev/null", "CharDevice", ""}, {"file", "CharDevice", "is not a character device"},
		{"/dev/null", "BlockDevice", "is not a block device"},
		{"file", "Odd", "unknown hostPath type"},
	}
	pod := User{PodID: "p"}
	for _, tt := range tests {
		path := tt.path
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		paths, err := open(t).Apply(t.Context(), Config{User: pod, Volumes: []Volume{{Name: "h", Host: &Host{Path: path, Type: tt.kind}}}})
		if tt.fails == "" && (err != nil || paths["h"] != path) || tt.fails != "" &&
			(err == nil || !strings.Contains(err.Error(), tt.fails)) {
			t.Errorf("%s as %q: %v, %v; want %q", path, tt.kind, paths, err, tt.fails)
		}
	}
	if _, err := open(t).Apply(t.Context(), Config{User: pod, Volumes: []Volume{{Name: "h", Host: &Host{Path: "relative"}}}}); err == nil {
		t.Error("a relative path was accepted")
	}
}

func TestMemoryAndGroups(t *testing.T) {
	testkit.NeedsRoot(t)
	s, group := open(t), int64(4711)
	secret := files("token", "hush")
	secret.Memory = true
	cfg := Config{User: User{PodID: "pod-1", FSGroup: &group}, Volumes: []Volume{
		{Name: "m", Empty: &Empty{Memory: true, Size: 1 << 20}}, {Name: "e", Empty: &Empty{}}, {Name: "s", Files: secret},
	}}
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	for range 2 { // the second time changes nothing
		paths, err := s.Apply(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		for name, memory := range map[string]bool{"m": true, "e": false, "s": true} {
			var st unix.Statfs_t
			if err := unix.Statfs(paths[name], &st); err != nil {
				t.Fatal(err)
			}
			if is := st.Type == unix.TMPFS_MAGIC; is != memory {
				t.Errorf("%s is in RAM: %v, want %v", name, is, memory)
			}
			if name == "m" && int64(st.Blocks)*st.Bsize != 1<<20 {
				t.Errorf("size %d", int64(st.Blocks)*st.Bsize)
			}
			info, err := os.Stat(paths[name])
			if err != nil {
				t.Fatal(err)
			}
			if name != "s" && (info.Sys().(*syscall.Stat_t).Gid != 4711 || mode(t, paths[name]) != 0o777|os.ModeSetgid) {
				t.Errorf("%s: group %d, mode %v", name, info.Sys().(*syscall.Stat_t).Gid, mode(t, paths[name]))
			}
		}
		info, err := os.Stat(filepath.Join(paths["s"], "token"))
		if err != nil || info.Sys().(*syscall.Stat_t).Gid != 4711 || info.Mode().Perm() != 0o640 {
			t.Errorf("token: %+v, %v", info, err)
		}
		points, err := mounts.Below(s.pod("pod-1"))
		if err != nil || len(points) != 2 {
			t.Errorf("mounts %v, %v", points, err)
		}
	}
}

func TestFreeMemoryLeavesFilesOnDisk(t *testing.T) {
	testkit.NeedsRoot(t)
	s := open(t)
	paths, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{
		{Name: "memory", Empty: &Empty{Memory: true}}, {Name: "disk", Empty: &Empty{}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Remove(t.Context(), "pod-1"); err != nil {
			t.Error(err)
		}
	})
	for _, dir := range paths {
		if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(s.FreeMemory("pod-1"), s.FreeMemory("pod-without-volumes")); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"memory": false, "disk": true} {
		if _, err := os.Stat(filepath.Join(paths[name], "file")); (err == nil) != want {
			t.Errorf("the file in the volume %s: %v, want it to exist: %v", name, err, want)
		}
	}
	if points, err := mounts.Below(s.pod("pod-1"), s.layout.pod("pod-1")); err != nil || len(points) > 0 {
		t.Errorf("mounts remain: %v, %v", points, err)
	}
}

func TestFilesAndFreeMemoryExcludeEachOther(t *testing.T) {
	s := open(t)
	faketime.Test(t, func(t *testing.T) {
		unlock, err := s.locks.lockPod(t.Context(), "pod-1")
		if err != nil {
			t.Fatal(err)
		}
		defer unlock()
		_, err = s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{{Name: "s", Files: files("token", "hush")}}})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Apply has not waited: %v", err)
		}
		if err := s.FreeMemory("pod-1"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("FreeMemory has not waited: %v", err)
		}
		if err := s.Mountpoint(t.Context(), "pod-1", t.TempDir(), "point", "", ""); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Mountpoint has not waited: %v", err)
		}
	})
}

// TestRemoveStopsAtMounts checks that mounts inside a volume, by a container or for a subPath, are
// unmounted without deleting their contents.
func TestRemoveStopsAtMounts(t *testing.T) {
	testkit.NeedsRoot(t)
	s, host := open(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(host, "precious"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	dir := apply(t, s, Volume{Name: "e", Empty: &Empty{}})["e"]
	inner := filepath.Join(dir, "a b", "inner")
	if err := os.MkdirAll(inner, 0o700); err != nil {
		t.Fatal(err)
	}
	for range 2 { // one mount on top of the other
		if err := unix.Mount(host, inner, "", unix.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.SubPath(t.Context(), "pod-1", "c-0", host, "."); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove(t.Context(), "pod-1"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(host, "precious")); err != nil {
		t.Errorf("the host's file: %v", err)
	}
	if _, err := os.Stat(s.pod("pod-1")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("left: %v", err)
	}
}

// TestOneVolumeFails updates a pod's files while another volume of the pod fails.
func TestOneVolumeFails(t *testing.T) {
	s := open(t)
	dir := apply(t, s, Volume{Name: "v", Files: files("a", "1")})["v"]
	gone := Volume{Name: "gone", Host: &Host{Path: filepath.Join(t.TempDir(), "gone"), Type: "Socket"}}
	_, err := s.Apply(t.Context(), Config{User: User{PodID: "pod-1"}, Volumes: []Volume{gone, {Name: "v", Files: files("a", "2")}}})
	if got := shows(t, dir); err == nil || !strings.Contains(err.Error(), `volume "gone"`) || got != "a=2" {
		t.Errorf("%v; shows %q", err, got)
	}
}

// TestSameFilesAreNotTouched watches the mount points of a volume for events, as a program does that
// reloads its configuration.
func TestSameFilesAreNotTouched(t *testing.T) {
	testkit.NeedsRoot(t)
	s, source := open(t), filepath.Join(t.TempDir(), "source")
	if err := os.WriteFile(source, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	vol := apply(t, s, Volume{Name: "v", Files: files("a", "1")})["v"]
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	for _, point := range []string{"a", "new"} {
		if err := s.Mountpoint(t.Context(), "pod-1", vol, point, source, ""); err != nil {
			t.Fatal(err)
		}
		if _, err := unix.InotifyAddWatch(fd, filepath.Join(vol, point), unix.IN_MODIFY|unix.IN_ATTRIB|unix.IN_CLOSE_WRITE); err != nil {
			t.Fatal(err)
		}
	}
	apply(t, s, Volume{Name: "v", Files: files("a", "1")})
	if n, err := unix.Read(fd, make([]byte, 4096)); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("%d bytes of events, %v", n, err)
	}
	apply(t, s, Volume{Name: "v", Files: files("a", "2")})
	if n, err := unix.Read(fd, make([]byte, 4096)); err != nil || n == 0 {
		t.Errorf("no event of a change: %v", err)
	}
}

func TestEmptyFilesHaveASize(t *testing.T) {
	for want, f := range map[int]*Files{4 << 10: {Memory: true}, 16 << 10: {}} {
		f.Add("empty", nil, 0o600)
		f.Add("a/b/empty", nil, 0o600)
		if got := f.Size(); got != want {
			t.Errorf("in memory: %t; two files and two directories count as %d bytes, want %d", f.Memory, got, want)
		}
	}
}
