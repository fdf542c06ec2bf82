package local

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// smallDisk moves the driver to an empty file system of 100 MiB, of which 10 MiB stay free, and returns its mount point.
func (b *bed) smallDisk() string {
	b.Helper()
	disk := b.TempDir()
	b.no(unix.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"))
	b.Cleanup(func() { b.no(unmount(disk)) })
	b.reopen(Options{
		Dir: filepath.Join(disk, "data"), Record: filepath.Join(b.TempDir(), "record"),
		TrashFor: time.Hour, TrashSize: 4 * mib, FreePercent: 10,
	})
	return disk
}

// realDisk is like smallDisk for a file system of a kind, with size MiB.
func (b *bed) realDisk(kind string, size int) string {
	b.Helper()
	if known, _ := os.ReadFile("/proc/filesystems"); kind == "btrfs" && !bytes.Contains(known, []byte(kind)) {
		b.Skip("the kernel has not loaded btrfs")
	}
	disk := b.TempDir()
	script := "PATH=$PATH:/usr/sbin; truncate -s $3M $0; mkfs.$2 -q $0; mount -o loop $0 $1"
	cmd := exec.CommandContext(b.Context(), "sh", "-ec", script, filepath.Join(b.TempDir(), "disk"), disk, kind, strconv.Itoa(size))
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	b.Cleanup(func() { b.no(unix.Unmount(disk, unix.MNT_DETACH)) })
	b.reopen(Options{
		Dir: filepath.Join(disk, "data"), RunDir: b.TempDir(),
		TrashFor: time.Hour, TrashSize: 1 << 40, FreePercent: 10, DeviceMapper: true,
	})
	return disk
}

// write creates a volume of size MiB, of which used MiB have been written.
func (b *bed) write(handle string, size, used int) error {
	b.Helper()
	f, err := os.Create(filepath.Join(b.TempDir(), "image"))
	b.no(err)
	defer f.Close()
	_, err = f.Write(bytes.Repeat([]byte{1}, used*mib))
	b.no(err)
	var stream bytes.Buffer
	b.no(sparse.Send(&stream, f))
	return b.d.Images.Write(handle, int64(size)*mib, &stream, nil)
}

func (b *bed) overwrite(file string, at int64, data []byte) {
	b.Helper()
	f, err := os.OpenFile(file, os.O_WRONLY|unix.O_SYNC, 0)
	b.no(err)
	_, err = f.WriteAt(data, at)
	b.no(errors.Join(err, f.Close()))
}

// trashed creates a volume and deletes it.
func (b *bed) trashed(handle string, size, used int) {
	b.Helper()
	b.no(b.write(handle, size, used))
	b.no(b.d.Trash.Delete(handle, handle))
}

// wantRemoved checks the removals since the last call.
func (b *bed) wantRemoved(want ...string) {
	b.Helper()
	if !slices.Equal(b.removed, want) {
		b.Errorf("removed %q, want %q", b.removed, want)
	}
	b.removed = nil
}

// TestTrashYieldsOnlyToSpace checks that the size of a deleted volume removes neither the volume nor the rest of the trash.
func TestTrashYieldsOnlyToSpace(t *testing.T) {
	b := newBed(t)
	disk := b.smallDisk()
	b.trashed("notes", 8, 1)
	b.trashed("photos", 80, 30)
	b.trashed("films", 50, 20) // fits, since the trash takes only the written bytes
	b.no(b.d.Trash.Sweep(time.Now()))
	b.wantRemoved()
	if size, over := b.d.Trash.Oversized(); size != 51*mib || !over || b.d.Trash.NoTrash() != "" {
		t.Errorf("the trash uses %d bytes, oversized: %v, no trash: %q", size, over, b.d.Trash.NoTrash())
	}
	if err := b.write("huge", 95, 1); !errors.Is(err, unix.ENOSPC) || !strings.Contains(err.Error(), "wherry volume move") {
		t.Errorf("a volume that is larger than the disk: %v", err)
	}
	b.wantRemoved()
	b.no(b.write("new", 60, 1))
	b.wantRemoved("photos: " + string(SpaceForVolume))

	// The disk fills up completely. Deleting a volume still works, and frees its unused space.
	fill := func(name string) {
		if err := os.WriteFile(filepath.Join(disk, name), make([]byte, 100*mib), 0o600); !errors.Is(err, unix.ENOSPC) {
			t.Fatalf("fill the disk: %v", err)
		}
	}
	fill("a")
	if b.d.Trash.NoTrash() == "" {
		t.Error("a full disk promises to keep deleted data")
	}
	b.no(b.d.Trash.Delete("new", "new"))
	b.no(b.d.Trash.Relieve(time.Now().Add(minStay)))
	b.wantRemoved()
	fill("b")
	b.no(b.d.Trash.Relieve(time.Now()))
	b.wantRemoved() // just deleted, perhaps without a warning
	b.no(b.d.Trash.Sweep(time.Now().Add(minStay)))
	if size, err := b.d.Trash.Purgeable(time.Now().Add(minStay)); size != 22*mib || err != nil {
		t.Errorf("%d bytes may be purged, %v", size, err)
	}
	b.wantRemoved() // the node decides when
	b.no(b.d.Trash.Relieve(time.Now().Add(minStay)))
	b.wantRemoved("films: " + string(SpaceForNode))

	b.no(os.Remove(filepath.Join(disk, "b")))
	b.no(b.d.Trash.Undelete("notes"))
	if data, err := os.ReadFile(b.d.files.image("notes")); err != nil || len(data) != 8*mib || bytes.Count(data, []byte{1}) != mib {
		t.Errorf("the undeleted volume has %d bytes, %v", len(data), err)
	}
}

// TestMargin checks that the largest volume leaves room above the node's share, and that the trash does not yield to that room.
func TestMargin(t *testing.T) {
	b := newBed(t)
	disk := b.smallDisk()
	b.d.o.MarginPercent = 5
	b.no(unix.Mount("", disk, "", unix.MS_REMOUNT, "size=1000g"))
	if size, err := b.d.Space.Capacity(); size != 898<<30 || err != nil {
		t.Errorf("on a large disk, volumes can have %d bytes, %v", size, err)
	}
	b.no(unix.Mount("", disk, "", unix.MS_REMOUNT, "size=100m"))
	if size, err := b.d.Space.Capacity(); size != 85*mib || err != nil {
		t.Errorf("volumes can have %d bytes, %v", size, err)
	}
	if err := b.write("large", 86, 1); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a volume within the margin: %v", err)
	}
	b.trashed("old", 4, 2)
	b.no(b.write("large", 82, 1))
	b.no(os.WriteFile(filepath.Join(disk, "log"), make([]byte, 4*mib), 0o600))
	b.no(b.d.Trash.Relieve(time.Now().Add(minStay)))
	b.wantRemoved()
}

// TestRemovalsAreReported also checks that nothing else is removed: foreign files, or a deleted volume of the same name.
func TestRemovalsAreReported(t *testing.T) {
	b := newBed(t)
	b.smallDisk()
	var foreign []string
	for _, kind := range []string{newDir, trashDir} {
		foreign = append(foreign, filepath.Join(b.d.files.dir(kind, "letters"), "first"))
		b.no(errors.Join(os.Mkdir(b.d.files.dir(kind, "letters"), 0o700), os.WriteFile(foreign[len(foreign)-1], nil, 0o600)))
	}
	b.reopen(b.d.o)
	b.trashed("a", 4, 1)
	b.trashed("a", 4, 1)
	trash, err := b.d.Trash.List()
	if err != nil || len(trash) != 2 {
		t.Fatalf("the trash has %v, %v", trash, err)
	}
	b.no(b.d.Trash.Purge("a"))
	b.wantRemoved("a: " + string(Purged))
	b.no(b.d.Trash.Sweep(time.Now()))
	b.no(b.d.Trash.Sweep(time.Now().Add(50 * time.Minute)))
	b.no(b.d.Trash.Sweep(time.Now().Add(70 * time.Minute)))
	b.wantRemoved(trash[1].Handle + ": " + string(Expired))
	b.d.o.TrashSize = 0
	b.trashed("b", 4, 1)
	b.no(b.d.Trash.Sweep(time.Now()))
	b.wantRemoved("b: " + string(TrashOff))
	b.no(b.write("c", 4, 1))
	b.no(b.d.Erase())
	b.wantRemoved("c: " + string(Erased))
	for _, file := range foreign {
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
	}
}

// TestReasonsAreDocumented checks that docs/reference/storage.md lists every reason for a removal.
func TestReasonsAreDocumented(t *testing.T) {
	source, err := os.ReadFile("remove.go")
	page, pageErr := os.ReadFile("../../../docs/reference/storage.md")
	reasons := regexp.MustCompile(`Reason = "(.+)"`).FindAllSubmatch(source, -1)
	if err != nil || pageErr != nil || len(reasons) == 0 {
		t.Fatal(reasons, err, pageErr)
	}
	for _, r := range reasons {
		if !bytes.Contains(page, r[1]) {
			t.Errorf("docs/reference/storage.md does not list the reason %q", r[1])
		}
	}
}

// TestDiskNotMounted starts noded before the disk of its volumes is mounted.
func TestDiskNotMounted(t *testing.T) {
	b := newBed(t)
	disk, aside := b.smallDisk(), t.TempDir()
	b.no(b.write("old", 4, 1))
	b.no(unix.Mount(disk, aside, "", unix.MS_BIND, ""))
	t.Cleanup(func() { b.no(unmount(aside)) })
	b.no(unmount(disk))
	missing := func() {
		t.Helper()
		b.reopen(b.d.o)
		_, _, read := b.d.Reader.Read(t.Context(), Source{Handle: "old"})
		for i, err := range []error{
			b.d.Stage(t.Context(), volumes.Persistent{Handle: "old", HasData: true}, b.dir, volumes.User{}),
			b.d.Stage(t.Context(), volumes.Persistent{Handle: "new"}, b.dir, volumes.User{}),
			read, b.d.Trash.Delete("old", nil), b.write("old", 4, 1),
		} {
			if !errors.Is(err, ErrNoDirectory) || errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), "delete") {
				t.Errorf("operation %d: %v", i, err)
			}
		}
		if size, err := b.d.Space.Capacity(); size != 0 || err != nil {
			t.Errorf("the capacity is %d, %v", size, err)
		}
	}
	missing()
	if left, err := os.ReadDir(disk); len(left) != 0 || err != nil {
		t.Errorf("the mount point contains %v, %v", left, err)
	}
	b.no(os.MkdirAll(filepath.Join(b.d.o.Dir, liveDir), 0o700)) // from the time before the disk
	missing()

	b.no(unix.Mount(aside, disk, "", unix.MS_BIND, ""))
	if err := b.d.Ready(); err != nil || !b.d.Has("old") {
		t.Errorf("the disk is back: %v", err)
	}
	b.no(unmount(disk))
	b.no(unix.Mount("tmpfs", disk, "tmpfs", 0, "size=100m"))
	if err := b.d.Ready(); !errors.Is(err, ErrNoDirectory) {
		t.Errorf("a blank disk: %v", err)
	}
	b.no(b.write("old", 4, 1)) // a restore
}

// TestDamage checks that a file system in use, or after a power cut, is sound, and that a damaged one is not.
func TestDamage(t *testing.T) {
	b := newBed(t)
	v := volumes.Persistent{Handle: "pv", Size: 16 * mib}
	check := func(what, handle, mount string, want bool) {
		t.Helper()
		f, _, err := b.d.Reader.Read(t.Context(), Source{Handle: handle, Mount: mount, Pause: time.Minute})
		b.no(err)
		defer f.Close()
		if damage, err := Damage(t.Context(), f); err != nil || (damage != "") != want {
			t.Errorf("%s: %q, %v", what, damage, err)
		}
	}
	b.use(v, volumes.User{})
	open, err := os.Create(filepath.Join(b.target, "deleted"))
	b.no(err)
	_, err = open.Write(make([]byte, mib))
	b.no(errors.Join(err, os.Remove(open.Name()), open.Sync(), syncFS(b.dir)))
	cut, err := os.ReadFile(b.d.files.image("pv"))
	b.no(err)
	check("in use", "pv", b.dir, false)
	b.no(open.Close())
	b.release(v)
	b.hasLoops(0)
	check("unused", "pv", "", false)
	b.no(errors.Join(os.Mkdir(b.d.files.dir(liveDir, "cut"), 0o700), os.WriteFile(b.d.files.image("cut"), cut, 0o600)))
	check("after a power cut", "cut", "", false)
	b.overwrite(b.d.files.image("pv"), 2*blockSize, make([]byte, mib))
	check("without inodes", "pv", "", true)
	b.overwrite(b.d.files.image("cut"), 0, make([]byte, blockSize))
	check("without a superblock", "cut", "", true)
	err = b.d.Stage(t.Context(), volumes.Persistent{Handle: "cut"}, b.dir, volumes.User{})
	if err == nil || !strings.Contains(err.Error(), "`e2fsck -fy "+b.d.files.image("cut")+"`") {
		t.Errorf("mount a volume without a superblock: %v", err)
	}
}

// TestDamagedRecord checks that the record is made again, and that a missing disk is noticed meanwhile.
func TestDamagedRecord(t *testing.T) {
	b := newBed(t)
	disk := b.smallDisk()
	b.no(b.write("old", 4, 1))
	want, err := os.ReadFile(b.d.o.Record)
	b.no(errors.Join(err, os.WriteFile(b.d.o.Record, []byte("damaged"), 0o600), unix.Mount("tmpfs", disk, "tmpfs", 0, "")))
	b.reopen(b.d.o)
	if err := b.d.Ready(); !errors.Is(err, ErrNoDirectory) {
		t.Errorf("without the disk: %v", err)
	}
	b.no(unix.Unmount(disk, 0))
	b.no(b.d.Ready())
	if got, err := os.ReadFile(b.d.o.Record); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the record is %q, %v; want %q", got, err, want)
	}
}

// TestFullBtrfs overwrites a file in a volume on a full btrfs, after a backup has cloned the volume.
func TestFullBtrfs(t *testing.T) {
	b := newBed(t)
	disk := b.realDisk("btrfs", 256)
	b.use(volumes.Persistent{Handle: "pv", Size: 32 * mib}, volumes.User{})
	_, err := b.fill(20 * mib)
	b.no(err)
	clone, how, err := b.d.Reader.Read(t.Context(), Source{Handle: "pv", Mount: b.dir, Pause: time.Minute})
	b.no(errors.Join(err, clone.Close(), syncFS(disk)))
	if how != FileSnapshot {
		t.Errorf("the copy is %s", how)
	}
	if err := os.WriteFile(filepath.Join(disk, "other"), make([]byte, 256*mib), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	clone, how, err = b.d.Reader.Read(t.Context(), Source{Handle: "pv", Mount: b.dir, Pause: time.Minute})
	if !errors.Is(err, unix.ENOSPC) {
		defer clone.Close()
		t.Errorf("on a full disk, the copy is %s: %v", how, err)
	}
	_, err = b.fill(20 * mib)
	b.no(err)
}
