package runc

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestKeyringsOfPods: the kernel finds a session keyring by its name, which libcontainer derives from the container's ID.
func TestKeyringsOfPods(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	_, err := p.r.StartSandbox(t.Context(), runtime.SandboxConfig{ID: "q", LogDir: t.TempDir()})
	must(t, err)
	id := rand.Text()
	for _, sandbox := range []string{"p", "q"} {
		_, err := p.r.StartContainer(t.Context(), sandbox, ctr(p, id, "stubborn"))
		must(t, err)
	}
	keys, err := os.ReadFile("/proc/keys")
	testkit.Needs(t, err == nil, "the kernel has no keyrings")
	if n := strings.Count(string(keys), id); n != 2 {
		t.Errorf("two pods with a container of the same name have %d keyrings", n)
	}
	must(t, p.r.RemoveContainer(t.Context(), "p", id))
	if left, err := os.ReadDir(shim.StateRoot(filepath.Join(p.r.cfg.RunDir, "p"))); err != nil || len(left) > 0 {
		t.Errorf("libcontainer's state is left: %v, %v", left, err)
	}
}

// loopOf attaches a file to a loop device, which the kernel releases after its last use.
func loopOf(t *testing.T, file *os.File) *os.File {
	t.Helper()
	control, err := os.Open("/dev/loop-control")
	must(t, err)
	defer control.Close()
	for range 64 { // other programs take free devices too
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		must(t, err)
		dev, err := os.OpenFile(fmt.Sprint("/dev/loop", n), os.O_RDWR, 0)
		must(t, err)
		cfg := unix.LoopConfig{Fd: uint32(file.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
		if err = unix.IoctlLoopConfigure(int(dev.Fd()), &cfg); err == nil {
			return dev
		}
		dev.Close()
		if !errors.Is(err, unix.EBUSY) {
			t.Fatal(err)
		}
	}
	t.Fatal("no free loop device")
	return nil
}

// TestDeviceOutlivesItsRule: the rule that lets a container open a block device names a number, so no other device may get
// that number while the pod exists.
func TestDeviceOutlivesItsRule(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	file, err := os.Create(filepath.Join(t.TempDir(), rand.Text()))
	must(t, err)
	defer file.Close()
	must(t, file.Truncate(1<<20))
	dev := loopOf(t, file)
	defer dev.Close()
	exists := func() bool {
		name, err := os.ReadFile("/sys/block/" + filepath.Base(dev.Name()) + "/loop/backing_file")
		return err == nil && strings.Contains(string(name), filepath.Base(file.Name()))
	}
	p.run(func(c *runtime.ContainerConfig) {
		c.Devices = []runtime.Device{{Source: dev.Name(), Target: "/dev/mine"}}
	}, "id")
	must(t, dev.Close())
	if !exists() {
		t.Error("the device is gone, although the pod's next container would get its number")
	}
	must(t, p.r.RemoveSandbox(t.Context(), "p"))
	testkit.Eventually(t, patience, func() error {
		if exists() {
			return errors.New("the device is still in use")
		}
		return nil
	})
}

// TestProcessIDIsReused: a container joins the process namespace of a container that has just ended, and whose ID
// belongs to another process by now.
func TestProcessIDIsReused(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	_, err := p.r.StartContainer(t.Context(), "p", ctr(p, "target", "stubborn"))
	must(t, err)
	s, err := p.r.sandbox("p")
	must(t, err)
	s.mu.Lock()
	s.containers["target"].PID = os.Getpid()
	s.mu.Unlock()
	debug := ctr(p, "debug", "id")
	debug.PIDOf = "target"
	if _, err := p.r.StartContainer(t.Context(), "p", debug); err == nil || !strings.Contains(err.Error(), "has ended") {
		t.Errorf("got %v", err)
	}
}

// TestReadOnlyMountIsNoLessRestricted: making a bind mount read-only replaces all its flags.
func TestReadOnlyMountIsNoLessRestricted(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	source := shim.ShmDir(filepath.Join(p.r.cfg.RunDir, "p")) // is mounted with these flags
	got, _ := p.run(func(c *runtime.ContainerConfig) {
		c.Mounts = []runtime.Mount{{Source: source, Target: "/data", ReadOnly: true}}
	}, "read", "/proc/self/mounts")
	var flags []string
	for line := range strings.Lines(got) {
		if f := strings.Fields(line); len(f) > 3 && f[1] == "/data" {
			flags = strings.Split(f[3], ",")
		}
	}
	for _, want := range []string{"ro", "nosuid", "nodev", "noexec"} {
		if !slices.Contains(flags, want) {
			t.Errorf("the mount has %q, but not %s", flags, want)
		}
	}
}
