package local

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
)

// mappedBed is a bed on ext4, and returns its mount point. e2e/vm runs the tests that need it, since many kernels for tests
// lack device-mapper.
func mappedBed(t *testing.T) (*bed, string) {
	b := newBed(t)
	if err := devmapper.CheckTarget(snapshotTarget); err != nil {
		t.Skip(err)
	}
	return b, b.realDisk("ext4", 256)
}

// stagedName returns the name of the device of the staged volume in device-mapper, or "".
func (b *bed) stagedName() string {
	b.Helper()
	var st unix.Stat_t
	b.no(unix.Stat(b.dir, &st))
	name, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/dm/name", unix.Major(st.Dev), unix.Minor(st.Dev)))
	return strings.TrimSpace(string(name))
}

// wantTarget checks the target of the staged volume.
func (b *bed) wantTarget(want string) {
	b.Helper()
	dev, err := devmapper.Open(b.stagedName())
	b.no(err)
	defer dev.File.Close()
	if got, err := dev.Status(); err != nil || got.Target != want {
		b.Errorf("the volume has the table %+v, %v; want %s", got, err, want)
	}
}

// awaitDevices waits until a mapped device and its clones are want devices.
func (b *bed) awaitDevices(name string, want int) {
	b.Helper()
	testkit.Eventually(b.T, 2*time.Minute, func() error {
		names, err := devmapper.List()
		names = slices.DeleteFunc(names, func(n string) bool { return n != name && !strings.HasPrefix(n, name+"-") })
		if err == nil && len(names) != want {
			return fmt.Errorf("devices %q, want %d", names, want)
		}
		return err
	})
}

// clone clones the volume "pv".
func (b *bed) clone() *Clone {
	b.Helper()
	tree, err := b.d.Mounter.Mount(b.Context(), "pv", nil)
	b.no(err)
	b.Cleanup(func() { b.no(tree.Close()) })
	c, err := b.d.Mounter.PrepareClone(tree)
	b.no(err)
	b.Cleanup(func() { b.no(c.Close()) })
	_, err = b.d.Freezer.Frozen([]*Tree{tree}, c.Take)
	b.no(err)
	return c
}

// wantInClone checks a file of a clone.
func (b *bed) wantInClone(c *Clone, name string, want []byte) {
	b.Helper()
	tree, err := c.Mount()
	b.no(err)
	defer tree.Close()
	if got, err := os.ReadFile(filepath.Join(tree.Path(), name)); err != nil || !slices.Equal(got, want) {
		b.Errorf("the clone's %s has %.20q, %v; want %.20q", name, got, err, want)
	}
	b.no(c.Err())
}

func TestMappedSnapshotUnderLoad(t *testing.T) {
	b, _ := mappedBed(t)
	s := b.snapshotUnderLoad()
	t.Logf("writers were paused for %v", s.Paused)
	if s.How != MappedSnapshot {
		t.Errorf("got %+v, want a dm-snapshot", s)
	}
	name := b.stagedName()
	b.snapshot(b.request("second"))
	b.wantTarget(linearTarget)
	b.awaitDevices(name, 1)
	b.stop(data)
	b.awaitDevices(name, 0)
}

// TestMappedClonesAndGrowth has two clones of a volume that grows, and whose pods restart.
func TestMappedClonesAndGrowth(t *testing.T) {
	b, _ := mappedBed(t)
	b.use(data, volumes.User{})
	next := func() []byte {
		b.no(b.rewrite())
		text, err := os.ReadFile(filepath.Join(b.target, "large"))
		b.no(err)
		return text
	}
	inFirst := next()
	first := b.clone()
	inSecond := next()
	second := b.clone()
	grown := data
	grown.Size = 48 * mib
	_, err := b.d.Expand(t.Context(), grown, b.dir, b.target)
	b.no(err)
	if s, err := usage(b.target); err != nil || s.Capacity < 36*mib {
		t.Errorf("the volume has %d bytes after its growth, %v", s.Capacity, err)
	}
	b.wantInClone(first, "large", inFirst)
	b.no(first.Close())
	b.release(grown)
	b.use(grown, volumes.User{})
	next()
	b.wantInClone(second, "large", inSecond)
	b.no(second.Close())
	b.wantTarget(linearTarget)
}

// TestMappedStoreOverflows fills the disk, so that a dm-snapshot cannot save what the volume overwrites.
func TestMappedStoreOverflows(t *testing.T) {
	b, disk := mappedBed(t)
	b.use(data, volumes.User{})
	b.no(b.rewrite())
	r := b.request("a")
	r.Source.Cloned = func() {
		free := b.fillDisk(disk)
		b.no(b.rewrite())
		free()
	}
	if err := b.d.Snapshots.Take(t.Context(), r); err == nil || !strings.Contains(err.Error(), "given up the dm-snapshot") {
		t.Errorf("got %v, want the loss of the dm-snapshot", err)
	}
	b.wantEmpty(snapshotDir)
	b.wantTarget(linearTarget)
	b.no(b.rewrite())
	if b.d.NeedsRepair(b.dir) {
		t.Error("the volume has had errors")
	}
}

// TestMappedUpgradeAndDowngrade changes between a noded that uses device-mapper and an older noded, while a pod runs.
func TestMappedUpgradeAndDowngrade(t *testing.T) {
	b, _ := mappedBed(t)
	b.d.o.DeviceMapper = false
	b.use(data, volumes.User{})
	b.put("old")
	b.d.o.DeviceMapper = true
	b.reopen(b.d.o)
	b.use(data, volumes.User{})
	if s := b.snapshot(b.request("a")); s.How != Frozen || b.stagedName() != "" {
		t.Errorf("got %+v on the device %q, want a frozen copy of a loop device", s, b.stagedName())
	}
	b.stop(data)

	b.use(data, volumes.User{})
	name := b.stagedName()
	loop, _, err := attach(b.d.files.image("pv")) // as an older noded does
	b.no(err)
	if second, err := mountTree(&device{lower: loop}, nil); !errors.Is(err, unix.EBUSY) {
		defer second.Close()
		t.Fatalf("a second mount below the mapped device: got %v, want EBUSY", err)
	}
	b.no(errors.Join(unmount(b.target), unmount(b.dir))) // an older noded knows nothing else to undo
	b.awaitDevices(name, 0)
	b.hasLoops(0)
	b.d.o.DeviceMapper = false
	b.wantText("pv", "old")
}

// killedVariable makes the test program run cloneUntilKilled. Its value is the step, Options.Dir and Options.RunDir.
const killedVariable = "WHERRY_TEST_KILLED"

// cloneUntilKilled clones the volume "pv" up to a step, prints a line, and waits.
func cloneUntilKilled() error {
	args := strings.Split(os.Getenv(killedVariable), ":")
	reach := func(step string) {
		if step == args[0] {
			fmt.Println(step)
			time.Sleep(time.Hour)
		}
	}
	d, err := Open(Options{Dir: args[1], RunDir: args[2], DeviceMapper: true})
	if err != nil {
		return err
	}
	tree, err := d.Mounter.Mount(context.Background(), "pv", nil)
	if err != nil {
		return err
	}
	defer tree.Close()
	c, err := d.Mounter.PrepareClone(tree)
	if err != nil {
		return err
	}
	defer c.Close()
	reach("prepared")
	_, err = d.Freezer.Frozen([]*Tree{tree}, func() error {
		if err := c.Take(); err != nil {
			return err
		}
		reach("frozen")
		return nil
	})
	if err == nil {
		reach("thawed")
	}
	return err
}

func TestMappedKill(t *testing.T) {
	b, _ := mappedBed(t)
	b.use(data, volumes.User{})
	name := b.stagedName()
	for _, step := range []string{"prepared", "frozen", "thawed"} {
		noded := exec.CommandContext(t.Context(), "/proc/self/exe")
		noded.Env = append(os.Environ(), killedVariable+"="+strings.Join([]string{step, b.d.o.Dir, b.d.o.RunDir}, ":"))
		noded.Stderr = os.Stderr
		out, err := noded.StdoutPipe()
		b.no(err)
		b.no(noded.Start())
		_, err = bufio.NewReader(out).ReadString('\n')
		b.no(err)
		b.awaitDevices(name, 2)
		b.no(noded.Process.Kill())
		if err := noded.Wait(); err == nil {
			t.Fatal("the process was not killed")
		}
		b.awaitDevices(name, 1) // without noded's help
		b.hasLoops(1)
		b.reopen(b.d.o)
		b.wantTarget(linearTarget)
		b.no(b.rewrite())
	}
}

// TestMappedKillDuringCreation leaves a device that the kernel does not remove by itself.
func TestMappedKillDuringCreation(t *testing.T) {
	b, _ := mappedBed(t)
	b.use(data, volumes.User{})
	b.put("old")
	b.stop(data)
	loop, _, err := attach(b.d.files.image("pv"))
	b.no(err)
	name := (&device{lower: loop}).mappedName()
	code, out, err := run(t.Context(), "dmsetup", "dmsetup", "create", "--noudevsync", name, "--table", "0 8 linear "+loop.Name()+" 0")
	if err := errors.Join(err, loop.Close()); code != 0 || err != nil {
		t.Fatalf("dmsetup: %s, %v", out, err)
	}
	b.reopen(b.d.o)
	b.awaitDevices(name, 0)
	b.wantText("pv", "old")
}
