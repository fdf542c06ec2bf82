package local

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes"
)

// losetup returns the path of a loop device that stays attached while it is closed, as an administrator would prepare it.
func (b *bed) losetup(info unix.LoopInfo64) (path string, isAttached func() bool) {
	b.Helper()
	file, err := os.Create(filepath.Join(b.TempDir(), rand.Text()))
	b.no(err)
	defer file.Close()
	b.no(file.Truncate(32 * mib))
	dev, err := newLoop(file, info)
	b.no(err)
	defer dev.Close()
	isAttached = func() bool {
		name, err := os.ReadFile("/sys/block/" + filepath.Base(dev.Name()) + "/loop/backing_file")
		return err == nil && strings.Contains(string(name), filepath.Base(file.Name()))
	}
	b.Cleanup(func() {
		if isAttached() {
			b.detach(dev.Name())
		}
	})
	return dev.Name(), isAttached
}

// detach does what `losetup --detach` does.
func (b *bed) detach(path string) {
	b.Helper()
	dev, err := os.Open(path)
	b.no(err)
	defer dev.Close()
	b.no(unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_CLR_FD, 0))
}

// loop returns the path of a temporary loop device with an empty file.
func (b *bed) loop() string {
	b.Helper()
	file := filepath.Join(b.TempDir(), "disk")
	b.no(os.WriteFile(file, nil, 0o600))
	b.no(os.Truncate(file, 32*mib))
	dev, _, err := attach(file)
	b.no(err)
	b.Cleanup(func() { dev.Close() })
	return dev.Name()
}

// TestPodsCannotDetachLoopDevices: a program that can open a loop device can detach it, and the next volume would get its number.
func TestPodsCannotDetachLoopDevices(t *testing.T) {
	b := newBed(t)
	drivers := map[string]volumes.Driver{Name: b.d, PathsName: Paths{}}
	dir := t.TempDir()
	s, err := volumes.Open(volumes.Options{
		Dir: filepath.Join(dir, "volumes"), Mounts: filepath.Join(dir, "kubelet"), RunDir: filepath.Join(dir, "run"),
		Driver: func(name string) (volumes.Driver, error) { return drivers[name], nil }, Loops: LoopGuard{},
	})
	b.no(err)
	use := func(driver, handle string, meanwhile ...func()) error {
		defer func() { b.no(s.Remove(t.Context(), "pod")) }()
		v := &volumes.Persistent{Name: "pv", Driver: driver, Handle: handle, Size: 8 * mib, Block: true}
		cfg := volumes.Config{User: volumes.User{PodID: "pod"}, Volumes: []volumes.Volume{{Name: "v", Persistent: v}}}
		_, err := s.Apply(t.Context(), cfg)
		for _, do := range meanwhile {
			do()
		}
		return err
	}
	if err := use(Name, "pv"); err == nil || !strings.Contains(err.Error(), "does not support volumeMode Block") || b.d.Has("pv") {
		t.Errorf("a volume of the driver: %v", err)
	}
	if err := use(PathsName, b.loop()); err == nil || !strings.Contains(err.Error(), "is a temporary loop device") {
		t.Errorf("the loop device of another volume: %v", err)
	}
	part, _ := b.losetup(unix.LoopInfo64{Offset: mib})
	if err := use(PathsName, part); err == nil || !strings.Contains(err.Error(), "a part of a file") {
		t.Errorf("a loop device with an offset: %v", err)
	}

	path, isAttached := b.losetup(unix.LoopInfo64{})
	for range 2 {
		b.no(use(PathsName, path, func() { b.detach(path) }))
		if !isAttached() {
			t.Fatal("a pod has detached its volume")
		}
	}
	shared := volumes.Persistent{Name: "twin", Driver: PathsName, Handle: path, Size: 8 * mib, Block: true}
	_, err = s.Apply(t.Context(),
		volumes.Config{User: volumes.User{PodID: "other"}, Volumes: []volumes.Volume{{Name: "v", Persistent: &shared}}})
	b.no(err)
	b.no(use(PathsName, path))
	b.detach(path)
	b.no(s.Remove(t.Context(), "other"))
	if !isAttached() {
		t.Fatal("a pod has detached its volume after the end of a second pod")
	}
	b.detach(path)
	testkit.Eventually(t, 2*time.Minute, func() error {
		if isAttached() {
			return errors.New("the administrator cannot detach a device that no pod uses")
		}
		return nil
	})

	disks, err := filepath.Glob("/dev/[vs]d[a-z]") // the test opens no disk
	b.no(err)
	for _, disk := range disks {
		if err := use(PathsName, disk); err != nil {
			t.Errorf("%s: %v", disk, err)
		}
	}
}

// slowGuard calls afterAdd at the end of each Add.
type slowGuard struct {
	LoopGuard
	afterAdd func()
}

func (g *slowGuard) Add(path string) error {
	defer g.afterAdd()
	return g.LoopGuard.Add(path)
}

// openGuarded returns a store with a guard, and a function that gives a pod the block device at path through a volume of its own.
func (b *bed) openGuarded(t *testing.T, guard volumes.LoopGuard) (s *volumes.Store, start func(pod, path string)) {
	dir := t.TempDir()
	s, err := volumes.Open(volumes.Options{
		Dir: filepath.Join(dir, "volumes"), Mounts: filepath.Join(dir, "kubelet"), RunDir: filepath.Join(dir, "run"),
		Driver: func(string) (volumes.Driver, error) { return Paths{}, nil }, Loops: guard,
	})
	b.no(err)
	return s, func(pod, path string) {
		v := &volumes.Persistent{Name: "pv-" + pod, Driver: PathsName, Handle: path, Size: 8 * mib, Block: true}
		cfg := volumes.Config{User: volumes.User{PodID: pod}, Volumes: []volumes.Volume{{Name: "v", Persistent: v}}}
		t.Cleanup(func() { b.no(s.Remove(context.Background(), pod)) })
		_, err := s.Apply(t.Context(), cfg)
		b.no(err)
	}
}

// The guard of a loop device can hang with the server of its backing file. Pods with other devices must still end.
func TestSlowGuardDelaysOnlyItsDevice(t *testing.T) {
	b := newBed(t)
	guard := &slowGuard{afterAdd: func() {}}
	s, start := b.openGuarded(t, guard)
	first, _ := b.losetup(unix.LoopInfo64{})
	second, _ := b.losetup(unix.LoopInfo64{})
	start("first", first)
	guard.afterAdd = func() { b.no(s.Remove(t.Context(), "first")) }
	start("second", second)
}

// A pod ends while another pod gets the same loop device through a second volume.
func TestGuardStaysForAStartingPod(t *testing.T) {
	b := newBed(t)
	guard := &slowGuard{afterAdd: func() {}}
	s, start := b.openGuarded(t, guard)
	path, isAttached := b.losetup(unix.LoopInfo64{})
	start("first", path)
	ended := make(chan error, 1)
	guard.afterAdd = func() {
		go func() { ended <- s.Remove(t.Context(), "first") }()
		time.Sleep(200 * time.Millisecond) // lets a Remove without the lock overtake; correct code passes with any delay
	}
	start("second", path)
	b.no(<-ended)

	b.detach(path)
	b.no(s.Remove(t.Context(), "second"))
	if !isAttached() {
		t.Error("the second pod has detached its volume")
	}
}

// TestNoDevicesOrSetuid: files that a pod leaves in its volume give no rights, unless the mount options allow that.
func TestNoDevicesOrSetuid(t *testing.T) {
	b := newBed(t)
	const both = unix.ST_NODEV | unix.ST_NOSUID
	for _, tt := range []struct {
		name   string
		driver volumes.Driver
		v      volumes.Persistent
		want   int64
	}{
		{"volume", b.d, volumes.Persistent{Handle: "pv"}, both},
		{"read-only", b.d, volumes.Persistent{Handle: "pv", ReadOnly: true}, both},
		{"option suid", b.d, volumes.Persistent{Handle: "pv", Options: []string{"suid"}}, unix.ST_NODEV},
		{"directory", Paths{}, volumes.Persistent{Handle: t.TempDir()}, both},
		{"disk", Paths{}, volumes.Persistent{Handle: b.loop()}, both},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ctx := context.WithoutCancel(t.Context())
			b.no(tt.driver.Stage(ctx, tt.v, b.dir, volumes.User{}))
			defer func() { b.no(tt.driver.Unstage(ctx, tt.v, b.dir)) }()
			b.no(tt.driver.Publish(ctx, tt.v, b.dir, b.target, volumes.User{}))
			defer func() { b.no(tt.driver.Unpublish(ctx, tt.v, b.target)) }()
			var st unix.Statfs_t
			if err := unix.Statfs(b.target, &st); err != nil || st.Flags&both != tt.want {
				t.Errorf("flags %#x, %v; want %#x", st.Flags&both, err, tt.want)
			}
		})
	}
}

// TestHandleIsNoDirectory: the handle "." would name the directory of all volumes, or the trash.
func TestHandleIsNoDirectory(t *testing.T) {
	b := newBed(t)
	if err := b.d.Stage(t.Context(), volumes.Persistent{Handle: "."}, b.dir, volumes.User{}); err == nil ||
		!strings.Contains(err.Error(), "not a file name") {
		t.Errorf("got %v", err)
	}
}

func TestPathsAreNoOptions(t *testing.T) {
	b := newBed(t)
	for want, v := range map[string]volumes.Persistent{
		"must be absolute": {Handle: "."}, "is not the name of a file system": {Handle: b.loop(), FSType: "/../../tmp/x"},
	} {
		if err := (Paths{}).Stage(t.Context(), v, b.dir, volumes.User{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", v, err, want)
		}
	}
}
