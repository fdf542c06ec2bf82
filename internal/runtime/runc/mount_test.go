package runc

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
)

// mountAll creates a source for each target and mounts them in this order: a directory with the
// file "own" for a target that ends in a slash, else a file. It returns the mounts, the paths of
// all files and their contents.
func mountAll(t *testing.T, targets ...string) (mounts []runtime.Mount, paths []string, content string) {
	t.Helper()
	dir := t.TempDir()
	for i, target := range targets {
		source, file := filepath.Join(dir, fmt.Sprint(i)), target
		if strings.HasSuffix(target, "/") {
			must(t, os.Mkdir(source, 0o755))
			must(t, os.WriteFile(filepath.Join(source, "own"), []byte(target+"\n"), 0o644))
			file += "own"
		} else {
			must(t, os.WriteFile(source, []byte(target+"\n"), 0o644))
		}
		mounts = append(mounts, runtime.Mount{Source: source, Target: target})
		paths, content = append(paths, file), content+target+"\n"
	}
	return mounts, paths, strings.TrimSuffix(content, "\n")
}

// Regardless of the order in which mounts are listed, a mount below a directory is created after
// that directory's.
func TestParentMountsComeFirst(t *testing.T) {
	old := syscall.Umask(0o077) // must not affect access to the mounts
	p := newPod(t, runtime.SandboxConfig{})
	syscall.Umask(old)
	layer := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(layer, "var"), 0o755))
	must(t, os.Mkdir(filepath.Join(layer, "run"), 0o755))
	must(t, os.Symlink("/run", filepath.Join(layer, "var/run"))) // as in most images
	mounts, paths, want := mountAll(t, "/srv/a/app.conf", "/srv/a/", "/srv/", "/etc/hosts", "/etc/", "/run/app/", "/run/pid", "/var/run/",
		"/new/deep/file")
	got, _ := p.run(func(c *runtime.ContainerConfig) {
		c.Mounts, c.Layers, c.User.Name = mounts, append([]string{layer}, c.Layers...), "anna"
	}, append([]string{"read"}, paths...)...)
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	// The pod's /dev/shm is also available if a container mounts its own /dev.
	if got, c := p.run(nil, "write", "/dev/shm/note", "shared"); c.ExitCode != 0 {
		t.Fatal(got)
	}
	mounts, paths, want = mountAll(t, "/dev/termination-log", "/dev/")
	got, _ = p.run(func(c *runtime.ContainerConfig) {
		c.Mounts, c.Privileged = mounts, true // a privileged container has no paths masked with /dev/null
	}, append([]string{"read"}, append(paths, "/dev/shm/note")...)...)
	if got != want+"\nshared" {
		t.Errorf("with a /dev of its own: got\n%s\nwant\n%s\nshared", got, want)
	}
}

// An image's volumes are writable even below a read-only root. They start with the image's
// content and are deleted with the container.
func TestImageVolumes(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	layer := t.TempDir()
	data := filepath.Join(layer, "srv/data")
	must(t, os.MkdirAll(data, 0o755))
	must(t, os.WriteFile(filepath.Join(data, "seed"), []byte("from the image"), 0o644))
	must(t, os.Chmod(data, 0o750))
	must(t, os.Chown(data, 1001, 1002))
	must(t, os.Symlink("/srv/data", filepath.Join(layer, "link")))
	must(t, os.WriteFile(filepath.Join(layer, "file"), nil, 0o644))
	volumes := func(readOnly bool, volumes ...string) func(*runtime.ContainerConfig) {
		return func(c *runtime.ContainerConfig) {
			c.Layers, c.ReadOnlyRoot, c.Volumes = append([]string{layer}, c.Layers...), readOnly, volumes
		}
	}
	for _, readOnly := range []bool{true, false} {
		for range 2 { // the second container must not see the first one's files
			all := volumes(readOnly, "/srv/data", "/new/deep", "/link", "/sys/fs/cgroup")
			anna := func(c *runtime.ContainerConfig) { all(c); c.User.Name = "anna" }
			if got, _ := p.run(all, "list", "/srv/data"); got != "seed" {
				t.Errorf("read-only root %v: /srv/data has %q", readOnly, got)
			}
			if got, _ := p.run(all, "read", "/srv/data/seed"); got != "from the image" {
				t.Errorf("read-only root %v: %q", readOnly, got)
			}
			if got, c := p.run(anna, "write", "/srv/data/more", "x"); c.ExitCode != 0 {
				t.Errorf("read-only root %v, as the directory's owner: %s", readOnly, got)
			}
			for _, file := range []string{"/srv/data/seed", "/new/deep/x", "/link/x"} {
				if got, c := p.run(all, "write", file, "x"); c.ExitCode != 0 {
					t.Errorf("read-only root %v: write %s: %s", readOnly, file, got)
				}
			}
		}
	}
	if got, c := p.run(volumes(true, "/srv/data"), "write", "/x", "x"); c.ExitCode == 0 {
		t.Errorf("the root can be written to: %s", got)
	}
	// An image volume below one of the pod's volumes is mounted in it; at the same target the
	// pod's volume takes precedence.
	mounts, paths, want := mountAll(t, "/srv/")
	got, _ := p.run(func(c *runtime.ContainerConfig) { volumes(true, "/srv/data")(c); c.Mounts = mounts }, "read", paths[0],
		"/srv/data/seed")
	if got != want+"\nfrom the image" {
		t.Errorf("below a mount: %q", got)
	}
	mounts, paths, want = mountAll(t, "/srv/data/")
	got, _ = p.run(func(c *runtime.ContainerConfig) { volumes(true, "/srv/data")(c); c.Mounts = mounts }, "read", paths[0])
	if got != want {
		t.Errorf("at a mount's place: %q", got)
	}
	cfg := ctr(t, "x", "id")
	volumes(false, "/file")(&cfg)
	if _, err := p.r.StartContainer(t.Context(), "p", cfg); err == nil || !strings.Contains(err.Error(), `volume "/file"`) {
		t.Errorf("a file as volume: %v", err)
	}
}

func TestImageAsMount(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	top, bottom := t.TempDir(), t.TempDir()
	must(t, os.Mkdir(filepath.Join(bottom, "dir"), 0o755))
	for _, name := range []string{"dir/kept", "changed", "deleted"} {
		must(t, os.WriteFile(filepath.Join(bottom, name), []byte("old "), 0o644))
	}
	must(t, os.WriteFile(filepath.Join(top, "changed"), []byte("new "), 0o644))
	must(t, unix.Mknod(filepath.Join(top, "deleted"), unix.S_IFCHR, 0))
	must(t, os.Symlink("/dir", filepath.Join(top, "link")))
	must(t, os.Symlink("/etc", filepath.Join(top, "escape")))
	image := func(sub string, layers ...string) func(*runtime.ContainerConfig) {
		return func(c *runtime.ContainerConfig) {
			c.Mounts = []runtime.Mount{{Type: runtime.MountImage, Layers: layers, SubPath: sub, Target: "/v"}}
		}
	}
	for _, tt := range []struct {
		change    func(*runtime.ContainerConfig)
		run, want string
	}{
		{image("", top, bottom), "list /v", "changed\ndir\nescape\nlink"},
		{image("", top, bottom), "read /v/changed /v/dir/kept", "new old "},
		{image("", top, bottom), "write /v/changed x", "open /v/changed: read-only file system"},
		{image("", bottom), "read /v/changed", "old "},
		{image(""), "write /v/new x", "open /v/new: read-only file system"},
		{image("link", top, bottom), "list /v", "kept"},
		{image("changed", top, bottom), "read /v", "new "},
	} {
		if got, _ := p.run(tt.change, strings.Fields(tt.run)...); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.run, got, tt.want)
		}
	}
	cfg := ctr(t, "x", "id")
	image("escape", top, bottom)(&cfg)
	if _, err := p.r.StartContainer(t.Context(), "p", cfg); err == nil || !strings.Contains(err.Error(), `subPath "escape"`) {
		t.Errorf("a link to a directory that only the host has: %v", err)
	}
}

// An image's /etc/passwd may be a device node, and opening such a node acts on the host's device.
func TestUserFilesThatAreDevices(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	layer := t.TempDir()
	must(t, os.Mkdir(filepath.Join(layer, "etc"), 0o755))
	must(t, unix.Mknod(filepath.Join(layer, "etc/passwd"), unix.S_IFCHR|0o644, int(unix.Mkdev(1, 5)))) // /dev/zero
	cfg := ctr(t, "c", "id")
	cfg.Layers = append([]string{layer}, cfg.Layers...)
	if _, err := p.r.StartContainer(t.Context(), "p", cfg); err == nil ||
		!strings.Contains(err.Error(), "/etc/passwd is not a regular file") {
		t.Errorf("a device as /etc/passwd: %v", err)
	}
}

func TestSubPath(t *testing.T) {
	for _, tt := range []struct {
		name   string
		newPod func(*testing.T, runtime.SandboxConfig) *pod
		first  uint32
	}{{"host users", newPod, 0}, {"user namespace", newUserPod, firstID}} {
		t.Run(tt.name, func(t *testing.T) {
			p, volume := tt.newPod(t, runtime.SandboxConfig{}), t.TempDir()
			must(t, os.Mkdir(filepath.Join(volume, "dir"), 0o755))
			must(t, unix.Mkfifo(filepath.Join(volume, "fifo"), 0o600))
			for link, to := range map[string]string{"in": "dir/file", "out": t.TempDir(), "up": ".."} {
				must(t, os.Symlink(to, filepath.Join(volume, link)))
			}
			part := func(sub string, readOnly bool) func(*runtime.ContainerConfig) {
				return func(c *runtime.ContainerConfig) {
					c.FirstID = tt.first
					c.Mounts = []runtime.Mount{{Source: volume, SubPath: sub, Target: "/v", ReadOnly: readOnly}}
				}
			}
			for _, step := range []struct {
				change    func(*runtime.ContainerConfig)
				run, want string
			}{
				{part("dir", false), "write /v/file text", ""},
				{part("dir", true), "write /v/file x", "open /v/file: read-only file system"},
				{part("in", false), "read /v", "text"},
			} {
				if got, _ := p.run(step.change, strings.Fields(step.run)...); got != step.want {
					t.Errorf("%s: %q, want %q", step.run, got, step.want)
				}
			}
			for _, sub := range []string{"out", "up", "fifo", "missing"} {
				cfg := ctr(t, sub, "id")
				part(sub, false)(&cfg)
				if _, err := p.r.StartContainer(t.Context(), "p", cfg); !errors.Is(err, runtime.ErrInvalid) {
					t.Errorf("subPath %s: %v, want a refusal", sub, err)
				}
			}

			c := p.start(part("dir", false), "stubborn")
			root, err := os.OpenRoot(volume)
			must(t, err)
			defer root.Close()
			deep := strings.Repeat(strings.Repeat(" ", 255)+"/", 70) // the mount table has four bytes for a space
			must(t, root.MkdirAll(deep, 0o755))
			must(t, root.Rename("dir", deep+"dir"))
			must(t, root.Symlink("/", "dir"))
			if got := p.exec(c.ID, runtime.ExecConfig{Args: args("read", "/v/file")}); got != "text" {
				t.Errorf("after the directory has moved: %q, want text", got)
			}
			if _, err := mountinfo.GetMounts(nil); err != nil {
				t.Errorf("after the directory has moved, the host's mount table is unreadable: %v", err)
			}
		})
	}
}

// podrun runs outside the pod's cgroup. It allocates a path for each element of a link's target, even for an empty element.
func TestLinksDoNotMultiplyPodrunsMemory(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	layer := t.TempDir()
	dir := strings.Repeat("/"+strings.Repeat("d", 250), 4)
	const links = 24
	must(t, os.MkdirAll(filepath.Join(layer, dir, fmt.Sprint(links)), 0o755))
	for i := range links {
		target := "." + strings.Repeat("/", 4000) + fmt.Sprint(i+1)
		must(t, os.Symlink(target, filepath.Join(layer, dir, fmt.Sprint(i))))
	}
	report := filepath.Join(t.TempDir(), "peak")
	p.run(func(c *runtime.ContainerConfig) {
		c.Layers = append([]string{layer}, c.Layers...)
		c.Mounts = []runtime.Mount{{Source: t.TempDir(), Target: dir + "/0"}}
		c.Hooks = []runtime.Hook{{
			Stage: "createRuntime", // its parent is podrun
			Path:  "/bin/sh",
			Args:  []string{"sh", "-c", "grep VmHWM /proc/$PPID/status >" + report},
		}}
	}, "id")
	text, err := os.ReadFile(report)
	must(t, err)
	var kib int
	_, err = fmt.Sscanf(string(text), "VmHWM: %d", &kib)
	must(t, err)
	if kib > 200<<10 {
		t.Errorf("a mount behind %d links made podrun take %d MiB, want at most 200", links, kib>>10)
	}
}

// noded has resolved the source, but a container can put a link there before podrun mounts it.
func TestSourceWithoutLinks(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(dir, "real", "sub"), 0o755))
	must(t, os.WriteFile(filepath.Join(dir, "real", "file"), []byte("text\n"), 0o644))
	must(t, os.Symlink("real", filepath.Join(dir, "link")))
	for _, propagation := range []runtime.Propagation{runtime.PropagationPrivate, runtime.PropagationFromHost, runtime.PropagationBoth} {
		mounting := func(name string) func(*runtime.ContainerConfig) {
			return func(c *runtime.ContainerConfig) {
				c.Mounts = []runtime.Mount{{Source: filepath.Join(dir, name), Target: "/v", NoLinks: true, Propagation: propagation}}
			}
		}
		for name, file := range map[string]string{"real": "/v/file", "real/file": "/v"} {
			if got, _ := p.run(mounting(name), "read", file); got != "text" {
				t.Errorf("%s with the propagation %q: %q, want text", name, propagation, got)
			}
		}
		for _, name := range []string{"link", "link/sub"} {
			cfg := ctr(t, "refused", "id")
			mounting(name)(&cfg)
			if _, err := p.r.StartContainer(t.Context(), "p", cfg); !strings.Contains(fmt.Sprint(err), unix.ELOOP.Error()) {
				t.Errorf("%s with the propagation %q: %v, want a refusal of the link", name, propagation, err)
			}
		}
	}
}
