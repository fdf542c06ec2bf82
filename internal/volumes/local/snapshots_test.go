package local

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes"
)

// disks are the file systems of volume-dir, with the smallest size that each can have, in MiB.
var disks = []struct {
	kind string
	size int
}{{"ext4", 160}, {"xfs", 300}, {"btrfs", 256}}

// data is the volume of the tests of snapshots.
var data = volumes.Persistent{Name: "pv", Handle: "pv", Size: 24 * mib}

// request asks for a snapshot of the volume "pv", which may be staged.
func (b *bed) request(handle string) SnapshotRequest {
	r := SnapshotRequest{Handle: handle, Source: Source{Handle: "pv", Pause: 10 * time.Minute}, About: "source"}
	r.Claimed = func() (int64, error) { return 0, nil }
	if isMount(b.dir) {
		r.Source.Mount = b.dir
	}
	return r
}

func (b *bed) snapshot(r SnapshotRequest) StoredSnapshot {
	b.Helper()
	b.no(b.d.Snapshots.Take(b.Context(), r))
	s, err := b.d.Snapshots.Get(r.Handle)
	b.no(err)
	return s
}

func revertTo(snapshot string) RevertRequest {
	return RevertRequest{Handle: "pv", Snapshot: snapshot, Origin: "revert", About: "replaced", Confirm: func() error { return nil }}
}

// put writes the file "file" of the staged volume, without a sync.
func (b *bed) put(text string) {
	b.Helper()
	b.no(os.WriteFile(filepath.Join(b.target, "file"), []byte(text), 0o600))
}

// stop releases a volume, and waits until the kernel has detached its image.
func (b *bed) stop(v volumes.Persistent) {
	b.Helper()
	b.release(v)
	b.hasLoops(0)
}

// wantText checks the file "file" of a volume that is not staged.
func (b *bed) wantText(handle, want string) {
	b.Helper()
	v := volumes.Persistent{Handle: handle, HasData: true}
	b.use(v, volumes.User{})
	if got, err := os.ReadFile(filepath.Join(b.target, "file")); err != nil || string(got) != want {
		b.Errorf("volume %s has %q, %v; want %q", handle, got, err, want)
	}
	b.stop(v)
}

// wantEmpty checks that one of the driver's directories has no entries.
func (b *bed) wantEmpty(kind string) {
	b.Helper()
	if left, err := os.ReadDir(filepath.Join(b.d.o.Dir, kind)); len(left) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.Errorf("%s has %v, %v; want nothing", kind, left, err)
	}
}

// fillDisk allocates all free space of a disk, and returns a function that frees the space.
func (b *bed) fillDisk(disk string) (free func()) {
	b.Helper()
	b.no(syncFS(disk))
	f, err := os.Create(filepath.Join(disk, "filler"))
	b.no(err)
	b.Cleanup(func() { f.Close() })
	var size int64
	for step := int64(64 * mib); step >= blockSize; step /= 4 {
		for unix.Fallocate(int(f.Fd()), 0, size, step) == nil {
			size += step
		}
	}
	return func() { b.no(errors.Join(f.Truncate(0), syncFS(disk))) }
}

// rewrite writes the same blocks of the staged volume each time.
func (b *bed) rewrite() error {
	f, err := os.OpenFile(filepath.Join(b.target, "large"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strings.Repeat(rand.Text()[:16], 12*mib/16))
	return errors.Join(err, f.Sync(), f.Close())
}

// TestSnapshotAndRevert also checks that neither step costs the volume its reserved space.
func TestSnapshotAndRevert(t *testing.T) {
	for _, tt := range disks {
		t.Run(tt.kind, func(t *testing.T) {
			b := newBed(t)
			disk := b.realDisk(tt.kind, tt.size)
			wantReserved := func(when string) {
				t.Helper()
				testkit.Eventually(t, 2*time.Minute, func() error { return b.checkUnshared() }) // clones go in the background
				free := b.fillDisk(disk)
				if err := b.rewrite(); err != nil {
					t.Fatalf("%s, on a full disk: %v", when, err)
				}
				free()
			}
			b.use(data, volumes.User{})
			b.no(b.rewrite())
			b.put("old")
			began := time.Now()
			s := b.snapshot(b.request("first"))
			if cloned := s.How == FileSnapshot; cloned != (tt.kind != "ext4") || s.Paused <= 0 || s.Taken.Before(began) ||
				s.Capacity != data.Size || s.Size < 12*mib || s.Size >= data.Size || string(s.About) != `"source"` {
				t.Errorf("got %+v", s)
			}
			b.put("new")
			wantReserved("after the snapshot")
			b.stop(data)

			b.no(b.d.Snapshots.Revert(t.Context(), revertTo("first")))
			if got := b.d.Images.Origin("pv"); got != "revert" {
				t.Errorf("the origin is %q, want revert", got)
			}
			b.wantText("pv", "old")
			b.use(data, volumes.User{})
			wantReserved("after the revert")
			b.put("newest")
			b.stop(data)

			trash, err := b.d.Trash.List()
			if err != nil || len(trash) != 1 || string(trash[0].About) != `"replaced"` {
				t.Fatalf("the trash has %v, %v; want the replaced data", trash, err)
			}
			b.no(b.d.Trash.Undelete(trash[0].Handle))
			b.wantText(trash[0].Handle, "new")
			b.no(b.d.Snapshots.Revert(t.Context(), revertTo("first")))
			b.wantText("pv", "old")
			b.wantRemoved()
		})
	}
}

// checkUnshared returns an error if the image of the volume "pv" shares an extent with another file.
func (b *bed) checkUnshared() error {
	_, out, err := run(b.Context(), "e2fsprogs", "filefrag", "-s", "-v", b.d.files.image("pv"))
	if err == nil && strings.Contains(out, "shared") {
		return errors.New(out)
	}
	return err
}

// count writes rising numbers to the files a and b in turn, each with an fsync, until stop is set. synced is the last number in both.
func (b *bed) count(synced *atomic.Int64, stop *atomic.Bool) error {
	for n := int64(1); !stop.Load(); n++ {
		for _, name := range []string{"a", "b"} {
			f, err := os.OpenFile(filepath.Join(b.target, name), os.O_CREATE|os.O_WRONLY, 0o600)
			if err != nil {
				return err
			}
			_, err = f.WriteString(strings.Repeat(fmt.Sprintf("%15d\n", n), mib/16))
			if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
				return err
			}
		}
		synced.Store(n)
	}
	return nil
}

// counted returns the number in a file of count.
func (b *bed) counted(file string) int64 {
	b.Helper()
	text, err := os.ReadFile(file)
	b.no(err)
	if len(text) != mib || !bytes.Equal(text, bytes.Repeat(text[:16], mib/16)) {
		b.Fatalf("%s has parts of several writes", filepath.Base(file))
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(text[:16])), 10, 64)
	b.no(err)
	return n
}

// snapshotUnderLoad takes a snapshot while a program writes, and checks that it shows one moment, with all that was synced before.
func (b *bed) snapshotUnderLoad() StoredSnapshot {
	b.Helper()
	b.use(data, volumes.User{})
	var synced atomic.Int64
	var stop atomic.Bool
	var writer errgroup.Group
	writer.Go(func() error { return b.count(&synced, &stop) })
	b.Cleanup(func() {
		stop.Store(true)
		b.no(writer.Wait())
	})
	awaitRounds := func() {
		want := synced.Load() + 2
		testkit.Eventually(b.T, 5*time.Minute, func() error {
			if synced.Load() < want {
				return errors.New("the writer does not continue")
			}
			return nil
		})
	}
	awaitRounds()
	first := synced.Load()
	var last int64
	r := b.request("busy")
	r.Source.Cloned = func() {
		last = synced.Load() + 1
		awaitRounds()
	}
	s := b.snapshot(r)
	if s.How == Frozen {
		last = synced.Load() + 1
	}
	awaitRounds()
	stop.Store(true)
	b.no(writer.Wait())
	b.stop(data)

	b.no(b.d.Snapshots.Revert(b.Context(), revertTo("busy")))
	if code, out, err := run(b.Context(), "e2fsprogs", "e2fsck", "-f", "-n", b.d.files.image("pv")); code != 0 || err != nil {
		b.Errorf("e2fsck: %s, %v", out, err)
	}
	b.use(data, volumes.User{})
	inA := b.counted(filepath.Join(b.target, "a"))
	inB := b.counted(filepath.Join(b.target, "b"))
	if inB < first || inB > last || inA != inB && inA != inB+1 {
		b.Errorf("the snapshot has the rounds %d and %d, want one moment from round %d to %d", inA, inB, first, last)
	}
	return s
}

func TestSnapshotUnderLoad(t *testing.T) {
	for _, tt := range disks {
		t.Run(tt.kind, func(t *testing.T) {
			b := newBed(t)
			b.realDisk(tt.kind, tt.size)
			b.snapshotUnderLoad()
		})
	}
}

func TestSnapshotWithoutPods(t *testing.T) {
	b := newBed(t)
	r := b.request("empty")
	if err := b.d.Snapshots.Take(t.Context(), r); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing data: got %v, want ErrNotExist", err)
	}
	r.EmptySize = data.Size
	if s := b.snapshot(r); s.How != Unused || s.Capacity != data.Size || b.d.Has("pv") {
		t.Errorf("a volume that was never used: got %+v", s)
	}

	b.use(data, volumes.User{})
	container := t.TempDir() // which sees the node's mounts
	b.no(unix.Mount(b.dir, container, "", unix.MS_BIND, ""))
	t.Cleanup(func() { b.no(unmount(container)) })
	b.release(data)
	b.no(os.WriteFile(filepath.Join(container, "file"), []byte("not synced"), 0o600))
	r = b.request("mounted")
	r.Source.Pause = 0
	b.snapshot(r)
	b.no(os.WriteFile(filepath.Join(container, "file"), []byte("stopped"), 0o600))
	b.no(unmount(container))
	b.hasLoops(0)
	if s := b.snapshot(b.request("stopped")); s.How != Unused || s.Paused != 0 {
		t.Errorf("a stopped volume: got %+v", s)
	}
	if err := b.d.Snapshots.Take(t.Context(), b.request("mounted")); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second snapshot with one handle: got %v, want ErrExist", err)
	}

	b.no(b.d.Snapshots.Revert(t.Context(), revertTo("mounted")))
	b.wantText("pv", "not synced")
	b.no(b.d.Snapshots.Revert(t.Context(), revertTo("stopped")))
	b.wantText("pv", "stopped")
	b.no(b.d.Snapshots.Revert(t.Context(), revertTo("empty")))
	b.use(data, volumes.User{})
	if entries, err := os.ReadDir(b.target); err != nil || len(entries) != 0 {
		t.Errorf("after the revert to an empty volume: %v, %v", entries, err)
	}
}

func TestSnapshotSpace(t *testing.T) {
	b := newBed(t)
	b.smallDisk() // 90 MiB for volumes
	b.no(b.write("pv", 30, 20))
	b.trashed("old", 20, 20)
	// The claims of the node have claimed[0] MiB at first, and the last number at the end.
	take := func(handle string, claimed ...int64) error {
		r := b.request(handle)
		r.Claimed = func() (int64, error) { return claimed[0] * mib, nil }
		r.Reserved = func() { claimed = claimed[len(claimed)-1:] }
		return b.d.Snapshots.Take(t.Context(), r)
	}
	wantCapacity := func(want int64) {
		t.Helper()
		if got, err := b.d.Space.Capacity(); err != nil || got > want*mib || got < (want-1)*mib {
			t.Errorf("the capacity is %d, %v; want %d MiB", got, err, want)
		}
	}
	if err := take("a", 71); !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "deleting snapshots") {
		t.Errorf("with space that a claim has reserved: got %v, want ENOSPC with the remedy", err)
	}
	if err := take("a", 30, 71); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("with space that a claim has got meanwhile: got %v, want ENOSPC", err)
	}
	wantCapacity(90)
	b.wantEmpty(snapshotDir)
	b.no(take("a", 30, 69))
	wantCapacity(70)
	if err := take("b", 30); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("with the space of the trash: got %v, want ENOSPC", err)
	}
	b.wantRemoved()

	// No need for space removes a snapshot.
	if err := b.write("huge", 50, 1); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a volume with the space of a snapshot: got %v, want ENOSPC", err)
	}
	b.no(b.write("late", 39, 1))
	b.wantRemoved("old: " + string(SpaceForVolume))
	b.no(b.d.Snapshots.Delete("a"))
	b.wantRemoved("a: " + string(SnapshotDeleted))
	wantCapacity(90)
}

// TestSnapshotGivesWay fills the disk while a clone is copied.
func TestSnapshotGivesWay(t *testing.T) {
	b := newBed(t)
	disk := b.realDisk("xfs", 300)
	b.use(data, volumes.User{})
	r := b.request("a")
	r.Source.Cloned = func() { b.fillDisk(disk) }
	if err := b.d.Snapshots.Take(t.Context(), r); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("got %v, want ENOSPC", err)
	}
	b.wantEmpty(snapshotDir)
	testkit.Eventually(t, 2*time.Minute, func() error { return b.checkUnshared() })
	b.no(b.rewrite())
}

func TestSnapshotPauseIsLimited(t *testing.T) {
	b := newBed(t)
	b.smallDisk()
	b.use(data, volumes.User{})
	r := b.request("a")
	r.Source.Pause = time.Nanosecond
	if err := b.d.Snapshots.Take(t.Context(), r); !errors.Is(err, ErrPauseTooShort) || !strings.Contains(err.Error(), "dm-snapshot") {
		t.Errorf("got %v, want ErrPauseTooShort with the reason", err)
	}
	b.wantEmpty(snapshotDir)
	b.put("not frozen")
}

func TestRevertKeepsSize(t *testing.T) {
	b := newBed(t)
	b.use(data, volumes.User{})
	b.put("old")
	b.snapshot(b.request("small"))
	b.stop(data)
	grown := data
	grown.Size = 64 * mib
	b.use(grown, volumes.User{})
	b.stop(grown)
	b.no(b.d.Snapshots.Revert(t.Context(), revertTo("small")))
	b.wantText("pv", "old")
	b.use(data, volumes.User{})
	if s, err := usage(b.target); err != nil || s.Capacity < 50*mib {
		t.Errorf("the file system has %d bytes, %v; want the size after the growth", s.Capacity, err)
	}
}

// TestRevertOnTightDisk has a volume that fits on the disk only once.
func TestRevertOnTightDisk(t *testing.T) {
	b := newBed(t)
	b.smallDisk()
	b.no(b.write("pv", 60, 5))
	b.snapshot(b.request("a"))
	b.no(b.d.Snapshots.Revert(t.Context(), revertTo("a")))
	if trash, err := b.d.Trash.List(); err != nil || len(trash) != 1 {
		t.Errorf("the trash has %v, %v; want the replaced data", trash, err)
	}
}

func TestFailedRevertChangesNothing(t *testing.T) {
	errRefused := errors.New("refused")
	for _, tt := range []struct {
		name    string
		prepare func(b *bed, disk string, r *RevertRequest)
		want    error
	}{
		{"no snapshot", func(_ *bed, _ string, r *RevertRequest) { r.Snapshot = "none" }, ErrNoSnapshot},
		{"a path", func(_ *bed, _ string, r *RevertRequest) { r.Snapshot = "../" + liveDir + "/pv" }, ErrNoSnapshot},
		{"no trash", func(b *bed, _ string, _ *RevertRequest) { b.d.o.TrashSize = 0 }, ErrNoTrash},
		{"no room", func(b *bed, _ string, _ *RevertRequest) { b.d.o.FreePercent = 40 }, unix.ENOSPC},
		{"a full disk", func(b *bed, disk string, _ *RevertRequest) { b.fillDisk(disk) }, unix.ENOSPC},
		{"given up", func(_ *bed, _ string, r *RevertRequest) { r.Confirm = func() error { return errRefused } }, errRefused},
		{"a backup", func(b *bed, _ string, _ *RevertRequest) { b.d.Mounter.trees.Store(&Tree{}, "pv") }, ErrBusy},
		{"too large", func(b *bed, _ string, _ *RevertRequest) {
			b.no(os.Truncate(filepath.Join(b.d.files.dir(snapshotDir, "a"), imageFile), 61*mib))
		}, ErrSnapshotTooLarge},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			disk := b.smallDisk()
			b.no(b.write("pv", 60, 5))
			b.snapshot(b.request("a"))
			b.overwrite(b.d.files.image("pv"), 0, []byte("newer"))
			r := revertTo("a")
			tt.prepare(b, disk, &r)
			if err := b.d.Snapshots.Revert(t.Context(), r); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
			if size, err := reserved(b.d.files.image("pv")); err != nil || size < 60*mib {
				t.Errorf("the volume has reserved %d bytes, %v", size, err)
			}
			image, err := os.ReadFile(b.d.files.image("pv"))
			if err != nil || !bytes.HasPrefix(image, []byte("newer")) || b.d.Images.Origin("pv") != "" {
				t.Errorf("the volume has other data: %v", err)
			}
			b.wantEmpty(trashDir)
			b.wantEmpty(newDir)
			b.wantRemoved()
		})
	}
}

// TestRevertStoppedBetweenRenames checks that the revert counts as done afterwards, so that it is not repeated.
func TestRevertStoppedBetweenRenames(t *testing.T) {
	for name, resume := range map[string]func(*bed){
		"noded restarts":       func(b *bed) { b.reopen(b.d.o) },
		"the call is repeated": func(b *bed) { b.no(b.d.Images.Complete("pv")) },
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			b.no(b.write("pv", 8, 1))
			b.snapshot(b.request("a"))
			b.no(b.d.Snapshots.Revert(t.Context(), revertTo("a")))
			b.no(os.Rename(b.d.files.dir(liveDir, "pv"), b.d.files.dir(newDir, "pv")))
			resume(b)
			if trash, err := b.d.Trash.List(); err != nil || len(trash) != 1 || b.d.Images.Origin("pv") != "revert" {
				t.Errorf("the trash has %v, %v, and the origin is %q", trash, err, b.d.Images.Origin("pv"))
			}
		})
	}
}

func TestSnapshotsGoOnlyOnRequest(t *testing.T) {
	b := newBed(t)
	b.no(b.write("pv", 8, 1))
	for _, handle := range []string{"a", "b", "killed"} {
		b.snapshot(b.request(handle))
	}
	b.no(os.Remove(filepath.Join(b.d.files.dir(snapshotDir, "killed"), imageFile))) // before the link, or during the removal
	b.no(os.WriteFile(filepath.Join(b.d.files.dir(snapshotDir, "b"), aboutFile), []byte("damaged"), 0o600))
	b.no(b.d.Trash.Delete("pv", nil))
	b.no(b.d.Trash.Purge("pv"))
	b.wantRemoved("pv: " + string(Purged))
	b.no(b.write("other", 8, 1))
	b.reopen(b.d.o)
	for _, handle := range []string{"other", "../" + liveDir + "/other", "", "."} {
		b.no(b.d.Snapshots.Delete(handle))
	}
	b.wantRemoved()
	if entries, err := os.ReadDir(filepath.Join(b.d.o.Dir, snapshotDir)); err != nil || len(entries) != 2 {
		t.Errorf("the directory has %v, %v; want a and b", entries, err)
	}
	if left, err := b.d.Retire(); left != 3 || err != nil {
		t.Errorf("Retire leaves %d, %v; want a volume and two snapshots", left, err)
	}
	b.no(b.d.Snapshots.Delete("a"))
	b.no(b.d.Snapshots.Delete("a"))
	b.wantRemoved("a: " + string(SnapshotDeleted))
	b.no(b.d.Erase())
	b.wantRemoved("b: "+string(Erased), "other: "+string(Erased))
	b.wantEmpty(snapshotDir)
}
