package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes"
)

const mib = 1 << 20

// bed is a driver with the directories that a Store gives it.
type bed struct {
	*testing.T
	d           *Driver
	dir, target string
	// removed has the removals that the driver has reported, as "handle: reason".
	removed []string
}

func newBed(t *testing.T) *bed {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	b := &bed{T: t, dir: filepath.Join(dir, "staged"), target: filepath.Join(dir, "pod")}
	if err := os.Mkdir(b.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	b.reopen(Options{Dir: filepath.Join(dir, "data"), TrashFor: time.Hour, TrashSize: 1 << 40, DeviceMapper: true})
	return b
}

func (b *bed) reopen(o Options) {
	b.Helper()
	d, err := Open(o)
	b.no(err)
	d.OnRemove(func(v Stored, why Reason) { b.removed = append(b.removed, v.Handle+": "+string(why)) })
	b.d = d
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) use(v volumes.Persistent, u volumes.User) {
	b.Helper()
	b.no(b.d.Stage(b.Context(), v, b.dir, u))
	b.Cleanup(func() { b.release(v) })
	b.no(b.d.Publish(b.Context(), v, b.dir, b.target, u))
}

func (b *bed) release(v volumes.Persistent) {
	b.Helper()
	ctx := context.WithoutCancel(b.Context()) // for clean-ups
	if err := errors.Join(b.d.Unpublish(ctx, v, b.target), b.d.Unstage(ctx, v, b.dir)); err != nil {
		b.Error(err)
	}
}

// fill writes to a file until the volume is full, or up to limit bytes, and returns how much fitted.
func (b *bed) fill(limit int) (int, error) {
	b.Helper()
	f, err := os.Create(filepath.Join(b.target, "data"))
	b.no(err)
	defer f.Close()
	chunk := make([]byte, mib)
	for n := 0; n < limit; {
		m, err := f.Write(chunk)
		n += m
		if err != nil {
			return n, err
		}
	}
	return limit, f.Sync()
}

func TestVolume(t *testing.T) {
	b := newBed(t)
	v := volumes.Persistent{Name: "pv", Handle: "pv", FSType: "ext4", Size: 64 * mib}
	b.use(v, volumes.User{})
	b.use(v, volumes.User{}) // repeating changes nothing
	if entries, err := os.ReadDir(b.target); err != nil || len(entries) != 0 {
		t.Errorf("a new volume contains %v, %v", entries, err)
	}
	if fi, err := os.Stat(b.target); err != nil || fi.Mode().Perm() != 0o777 {
		t.Errorf("mode %v, %v", fi.Mode(), err)
	}
	if n, err := b.fill(65 * mib); !errors.Is(err, unix.ENOSPC) || n < 50*mib {
		t.Errorf("a volume of 64 MiB took %d bytes, %v", n, err)
	}
	var st unix.Stat_t
	b.no(unix.Stat(b.d.files.image("pv"), &st))
	if st.Blocks*512 < 64*mib {
		t.Errorf("only %d bytes are reserved", st.Blocks*512)
	}

	v.Size = 128 * mib
	size, err := b.d.Expand(t.Context(), v, b.dir, b.target)
	if !testkit.Capable(t, unix.CAP_SYS_RESOURCE) {
		t.Log("no CAP_SYS_RESOURCE: online expansion is NOT tested, only its refusal and the expansion at the next mount")
		if !errors.Is(err, unix.EPERM) || !strings.Contains(err.Error(), "CAP_SYS_RESOURCE") {
			t.Fatalf("online expansion returned %v, want an error that names the missing capability", err)
		}
		if !strings.Contains(err.Error(), "scale its workload to 0") { // a restarted pod may overlap with its successor
			t.Errorf("online expansion returned %v, want a remedy that stops all pods", err)
		}
		b.release(v)
		b.use(v, volumes.User{})
	} else if err != nil || size != v.Size {
		t.Fatalf("grown to %d, %v", size, err)
	}
	if n, err := b.fill(80 * mib); err != nil {
		t.Errorf("after growth it takes %d bytes, %v", n, err)
	}
	if s, err := b.d.Stats(t.Context(), v, b.target); err != nil || s.Capacity < 110*mib || s.Used < 80*mib || s.Inodes == 0 {
		t.Errorf("stats %+v, %v", s, err)
	}

	// The data outlive the pods and noded.
	b.release(v)
	b.reopen(b.d.o)
	v.Size = 256 * mib // it grew while no pod used it
	v.ReadOnly = true
	b.use(v, volumes.User{})
	if fi, err := os.Stat(filepath.Join(b.target, "data")); err != nil || fi.Size() != 80*mib {
		t.Errorf("the data are gone: %v", err)
	}
	if entries, err := os.ReadDir(b.target); err != nil || len(entries) != 1 {
		t.Errorf("after growth the volume contains %v, %v", entries, err)
	}
	if err := os.WriteFile(filepath.Join(b.target, "new"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("write to a read-only volume: %v", err)
	}
	if s, err := b.d.Stats(t.Context(), v, b.target); err != nil || s.Capacity < 230*mib {
		t.Errorf("stats %+v, %v", s, err)
	}
	b.hasLoops(1)
	b.release(v)
	b.hasLoops(0)
}

// hasLoops waits until want loop devices are left. The kernel removes a device only after its last close, and programs
// such as udev open every new device.
func (b *bed) hasLoops(want int) {
	b.Helper()
	testkit.Eventually(b.T, time.Minute, func() error {
		if n := b.loops(); n != want {
			return fmt.Errorf("%d loop devices, want %d", n, want)
		}
		return nil
	})
}

// loops returns how many loop devices have images of the driver.
func (b *bed) loops() int {
	b.Helper()
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	b.no(err)
	n := 0
	for _, f := range files {
		if name, err := os.ReadFile(f); err == nil && strings.HasPrefix(string(name), b.d.o.Dir) {
			n++
		}
	}
	return n
}

// TestTrashClock checks that volumes do not leave the trash because the clock jumps.
func TestTrashClock(t *testing.T) {
	b := newBed(t)
	b.d.o.TrashFor = 24 * time.Hour
	v := volumes.Persistent{Name: "a", Handle: "a", Size: 8 * mib}
	b.use(v, volumes.User{})
	b.release(v)
	b.no(b.d.Trash.Delete("a", nil))
	start := time.Now()
	sweep := func(after time.Duration) bool {
		t.Helper()
		b.no(b.d.Trash.Sweep(start.Add(after)))
		list, err := b.d.Trash.List()
		b.no(err)
		return len(list) > 0
	}
	const year = 365 * 24 * time.Hour
	for _, after := range []time.Duration{0, year, year + 20*time.Hour, 20 * time.Hour, -year, 0} {
		if !sweep(after) {
			t.Fatalf("the volume is gone when the clock shows %v", after)
		}
	}
	for after := time.Duration(0); after < 23*time.Hour; after += 20 * time.Minute {
		if !sweep(after) {
			t.Fatalf("the volume is gone after %v", after)
		}
	}
	sweep(23*time.Hour + 30*time.Minute)
	if sweep(24*time.Hour + 10*time.Minute) {
		t.Error("the volume is still there after a day")
	}
	// The clock was a year ahead when the trash was emptied, and is corrected before the next volume is deleted.
	b.no(os.Chtimes(filepath.Join(b.d.o.Dir, clockFile), start.Add(year), start.Add(year)))
	b.use(v, volumes.User{})
	b.release(v)
	b.no(b.d.Trash.Delete("a", nil))
	if !sweep(time.Minute) {
		t.Error("a volume was purged at once because the clock was corrected")
	}
}

func TestTrash(t *testing.T) {
	b := newBed(t)
	create := func(name string) {
		v := volumes.Persistent{Name: name, Handle: name, Size: 8 * mib}
		b.use(v, volumes.User{})
		b.release(v)
	}
	left := func() string {
		list, err := b.d.Trash.List()
		b.no(err)
		var names []string
		for _, stored := range list {
			names = append(names, stored.Handle+string(stored.About))
		}
		return strings.Join(names, " ")
	}
	now := time.Now()
	for i, name := range []string{"a", "b", "c"} {
		create(name)
		b.no(b.d.Trash.Delete(name, i))
		b.no(b.d.Trash.Delete(name, i)) // it is gone already
		if b.d.Has(name) {
			t.Errorf("%s still exists", name)
		}
		at := now.Add(time.Duration(i-10) * time.Minute)
		b.no(os.Chtimes(filepath.Join(b.d.files.dir(trashDir, name), aboutFile), at, at))
	}
	for _, st := range []struct {
		after time.Duration
		size  int64
		want  string
	}{
		{0, 1 << 40, "a0 b1 c2"},
		{0, 1, "a0 b1 c2"},
		{51*time.Minute + 30*time.Second, 1 << 40, "c2"},
		{time.Hour, 1 << 40, ""},
	} {
		b.d.o.TrashSize = st.size
		b.no(b.d.Trash.Sweep(now.Add(st.after)))
		if got := left(); got != st.want {
			t.Errorf("after %v with %d bytes: %q, want %q", st.after, st.size, got, st.want)
		}
	}
	create("d")
	b.no(b.d.Trash.Delete("d", nil))
	if err := b.d.Space.makeRoom(1 << 60); !errors.Is(err, unix.ENOSPC) || left() == "" {
		t.Errorf("room for a volume that is too large: %v; the trash has %q", err, left())
	}
	b.no(b.d.Trash.Purge("d"))
	old := volumes.Persistent{Handle: "old", Size: 8 * mib}
	b.use(old, volumes.User{})
	b.release(old)
	full := b.d.o
	full.FreePercent = 100
	b.reopen(full)
	old.Size = 16 * mib // a claim grew, but there is no room: its pods still start
	b.use(old, volumes.User{})
	if _, err := b.d.Expand(t.Context(), old, b.dir, b.target); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("grow on a full disk: %v", err)
	}
	b.release(old)
	err := b.d.Stage(t.Context(), volumes.Persistent{Handle: "e", Size: mib}, b.dir, volumes.User{})
	if !errors.Is(err, unix.ENOSPC) || left() != "" || b.d.Has("e") {
		t.Errorf("on a full disk: %v; the trash has %q", err, left())
	}
	if size, err := b.d.Space.Capacity(); size != 0 || err != nil {
		t.Errorf("volumes can have %d bytes, %v", size, err)
	}
}

func TestRefusals(t *testing.T) {
	b := newBed(t)
	for want, v := range map[string]volumes.Persistent{
		"not a file name":       {Handle: "../x"},
		"provides only ext4":    {Handle: "x", FSType: "xfs"},
		"no inline volumes":     {Handle: "x", Inline: true},
		"errors=continue,odd\"": {Handle: "x", Options: []string{"odd"}},
	} {
		if err := b.d.Stage(t.Context(), v, b.dir, volumes.User{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", v, err, want)
		}
	}
	t.Setenv("PATH", "")
	defer func(dirs []string) { programDirs = dirs }(programDirs)
	programDirs = nil
	err := b.d.Stage(t.Context(), volumes.Persistent{Handle: "x"}, b.dir, volumes.User{})
	if err == nil || !strings.Contains(err.Error(), "install the package e2fsprogs") {
		t.Errorf("without mke2fs: %v", err)
	}
	b.hasLoops(0)
	if b.d.Has("x") {
		t.Error("a refused volume exists")
	}
}

func TestPaths(t *testing.T) {
	b := newBed(t)
	device, _ := b.losetup(unix.LoopInfo64{})
	group, dir := int64(1234), t.TempDir()
	for name, v := range map[string]volumes.Persistent{
		"a directory": {Handle: dir}, "a file system on a device": {Handle: device}, "a device": {Handle: device, Block: true},
	} {
		t.Run(name, func(t *testing.T) {
			var p volumes.Driver = Paths{}
			for i := range 2 {
				b.no(p.Stage(t.Context(), v, b.dir, volumes.User{}))
				b.no(p.Publish(t.Context(), v, b.dir, b.target, volumes.User{FSGroup: &group}))
				fi, err := os.Stat(b.target)
				b.no(err)
				if fi.IsDir() == v.Block || !v.Block && fi.Sys().(*syscall.Stat_t).Gid != uint32(group) {
					t.Errorf("the pod sees %+v", fi)
				}
				if !v.Block {
					at := filepath.Join(b.target, "file")
					if text, err := os.ReadFile(at); i > 0 && (err != nil || string(text) != "data") {
						t.Errorf("it lost its data: %q, %v", text, err)
					}
					b.no(os.WriteFile(at, []byte("data"), 0o600))
				}
				if s, err := p.Stats(t.Context(), v, b.target); err != nil || s.Capacity == 0 {
					t.Errorf("stats %+v, %v", s, err)
				}
				sized := v
				sized.Size = 1 << 50
				if n, err := p.Expand(t.Context(), sized, b.dir, b.target); (err == nil && n == sized.Size) != (v.Handle == dir) {
					t.Errorf("grown beyond the device: %d, %v", n, err)
				}
				sized.Size = 1 << 20
				if n, err := p.Expand(t.Context(), sized, b.dir, b.target); err != nil || n != sized.Size {
					t.Errorf("grown within the device: %d, %v", n, err)
				}
				b.no(errors.Join(p.Unpublish(t.Context(), v, b.target), p.Unstage(t.Context(), v, b.dir)))
			}
		})
	}
	for want, v := range map[string]volumes.Persistent{
		`path "/none" does not exist`: {Handle: "/none"}, "contains ext4": {Handle: device, FSType: "xfs"},
		"neither a directory": {Handle: "/proc/version"},
	} {
		if err := (Paths{}).Stage(t.Context(), v, b.dir, volumes.User{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", v, err, want)
		}
	}
	b.overwrite(device, 0, make([]byte, blockSize)) // the superblock is lost, and the files are still there
	err := (Paths{}).Stage(t.Context(), volumes.Persistent{Handle: device}, b.dir, volumes.User{})
	b.no(unmount(b.dir))
	if err == nil || !strings.Contains(err.Error(), "is not empty") {
		t.Errorf("a damaged file system was formatted: %v", err)
	}
}

// TestDamagedVolumeWaitsForItsLastMount has a pod that returns while a backup still reads its damaged volume.
func TestDamagedVolumeWaitsForItsLastMount(t *testing.T) {
	b := newBed(t)
	v := volumes.Persistent{Name: "pv", Handle: "pv", FSType: "ext4", Size: 16 * mib}
	b.use(v, volumes.User{})
	backup, err := b.d.Mounter.Mount(t.Context(), v.Handle, nil)
	b.no(err)
	var st unix.Stat_t
	b.no(unix.Stat(b.dir, &st))
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	b.no(err)
	b.no(os.WriteFile(filepath.Join("/sys/fs/ext4", filepath.Base(device), "trigger_fs_error"), []byte("test"), 0))
	testkit.Eventually(t, time.Minute, func() error { // the kernel records the error in the background
		if !b.d.NeedsRepair(b.dir) {
			return errors.New("the volume needs no repair")
		}
		return nil
	})
	b.release(v)
	if err := b.d.Stage(t.Context(), v, b.dir, volumes.User{}); !errors.Is(err, volumes.ErrNeedsRepair) {
		t.Errorf("stage while the volume is mounted: %v, want ErrNeedsRepair", err)
	}
	b.no(backup.Close())
	b.hasLoops(0)
	b.use(v, volumes.User{})
	if b.d.NeedsRepair(b.dir) {
		t.Error("the volume was not repaired")
	}
}
