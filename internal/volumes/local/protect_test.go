package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumes"
)

const day = 24 * time.Hour

// protectingBed has 90 MiB for volumes, and protects all deleted data but those that are described as "scratch".
func protectingBed(t *testing.T) (b *bed, disk string) {
	b = newBed(t)
	disk = b.smallDisk()
	b.d.o.TrashFor = 7 * day
	b.d.o.ProtectFor = day
	b.d.o.Disposable = func(about json.RawMessage) bool { return string(about) == `"scratch"` }
	return b, disk
}

// backdate sets the time of a file below the driver's directory.
func (b *bed) backdate(by time.Duration, path ...string) {
	b.Helper()
	then := time.Now().Add(-by)
	b.no(os.Chtimes(filepath.Join(append([]string{b.d.o.Dir}, path...)...), then, then))
}

func (b *bed) wantProtectedRefusal(what string, err error) {
	b.Helper()
	if !errors.Is(err, unix.ENOSPC) || !messages.IsSpaceProtected(err.Error()) {
		b.Errorf("%s: got %v, want ENOSPC because of protected data", what, err)
	}
	b.wantRemoved()
}

// wantProtected checks the protected volumes, as NAME:HELD in MiB, and the capacity in MiB.
func (b *bed) wantProtected(want string, capacity int64) {
	b.Helper()
	protected, err := b.d.Trash.Protected(time.Now())
	b.no(err)
	var got []string
	for _, p := range protected {
		got = append(got, fmt.Sprint(p.Handle, ":", p.Held/mib))
	}
	size, err := b.d.Space.Capacity()
	b.no(err)
	if rounded := (size + mib/2) / mib; strings.Join(got, " ") != want || rounded != capacity {
		b.Errorf("%q are protected and the capacity is %d MiB, want %q and %d MiB", got, rounded, want, capacity)
	}
}

func TestDataOutrankEmptySpace(t *testing.T) {
	b, _ := protectingBed(t)
	b.trashed("photos", 80, 40)
	b.trashed("scratch", 20, 20)
	b.wantProtected("photos:40", 50)

	b.wantProtectedRefusal("a move or a restore", b.write("new", 51, 1))
	b.wantProtectedRefusal("a new claim", b.d.Stage(t.Context(), volumes.Persistent{Handle: "new", Size: 51 * mib}, b.dir, volumes.User{}))
	if err := b.write("new", 91, 1); !errors.Is(err, unix.ENOSPC) || messages.IsSpaceProtected(err.Error()) {
		t.Errorf("a volume that no purge would make room for: %v", err)
	}
	b.no(b.write("new", 45, 1))
	b.wantRemoved("scratch: " + string(SpaceForVolume))
	_, err := b.d.extend(volumes.Persistent{Handle: "new", Size: 60 * mib})
	b.wantProtectedRefusal("a growth", err)

	b.backdate(day+time.Minute, trashDir, "photos", aboutFile)
	b.wantProtected("", 90)
	_, err = b.d.extend(volumes.Persistent{Handle: "new", Size: 60 * mib})
	b.no(err)
	b.wantRemoved("photos: " + string(SpaceForVolume))
}

func TestSecondReplacementSparesTheFirst(t *testing.T) {
	b, _ := protectingBed(t)
	b.no(errors.Join(b.write("d", 30, 20), b.write("e", 30, 20)))
	b.no(b.write("d", 30, 1))
	b.wantProtectedRefusal("the second replacement", b.write("e", 30, 1))
	if size, err := reserved(b.d.files.image("e")); size != 30*mib || err != nil {
		t.Errorf("the volume that keeps its data has %d bytes reserved, %v", size, err)
	}
}

func TestClockJumpEndsNoProtection(t *testing.T) {
	b, _ := protectingBed(t)
	b.trashed("photos", 80, 40)
	b.no(b.d.Trash.Sweep(time.Now()))
	b.backdate(3*day, clockFile)
	b.backdate(3*day, trashDir, "photos", aboutFile)
	b.wantProtectedRefusal("before the next sweep", b.write("new", 60, 1))
	b.no(b.d.Trash.Sweep(time.Now()))
	b.wantProtectedRefusal("after the next sweep", b.write("new", 60, 1))
	b.no(os.Remove(filepath.Join(b.d.files.dir(trashDir, "photos"), aboutFile)))
	b.wantProtectedRefusal("without a time of deletion", b.write("new", 60, 1))
}

func TestFullDiskPurgesProtectedData(t *testing.T) {
	b, disk := protectingBed(t)
	b.trashed("photos", 80, 40)
	b.no(os.WriteFile(filepath.Join(disk, "log"), make([]byte, 55*mib), 0o600))
	b.no(b.d.Trash.Relieve(time.Now().Add(minStay)))
	b.wantRemoved("photos: " + string(SpaceForNode))
}

func TestCollectPurgesOnlyWorthlessData(t *testing.T) {
	b, disk := protectingBed(t)
	b.trashed("photos", 20, 20)
	b.trashed("scratch", 20, 20)
	b.no(b.d.Trash.Collect())
	b.wantRemoved() // no space is missing
	b.no(os.WriteFile(filepath.Join(disk, "log"), make([]byte, 55*mib), 0o600))
	b.no(b.d.Trash.Collect())
	b.wantRemoved("scratch: " + string(SpaceForNode))
	b.no(os.WriteFile(filepath.Join(disk, "more"), make([]byte, 20*mib), 0o600))
	b.backdate(3*day, trashDir, "photos", aboutFile)
	b.no(b.d.Trash.Collect())
	b.wantRemoved()
}

func TestTinyDataStayAndBlockNothing(t *testing.T) {
	b, _ := protectingBed(t)
	b.d.o.MarginPercent = 10
	for i, name := range []string{"a", "b", "c"} {
		b.trashed(name, 8, 2)
		b.backdate(time.Duration(3-i)*time.Minute, trashDir, name, aboutFile)
	}
	b.wantProtected("a:0 b:0 c:2", 78) // only half of the margin is for tiny data
	b.no(b.write("new", 77, 1))
	_, err := b.d.extend(volumes.Persistent{Handle: "new", Size: 79 * mib})
	b.wantProtectedRefusal("beyond the margin", err)
}

func TestSnapshotLeavesClaimsTheirSpaceBesideProtectedData(t *testing.T) {
	b, _ := protectingBed(t)
	b.trashed("photos", 80, 40)
	if spare, err := b.d.Space.makeSpare(45 * mib); spare > 5*mib || err != nil {
		t.Errorf("a copy may take %d bytes, %v; a claim of 45 MiB that is not created yet leaves 5 MiB", spare, err)
	}
}

func TestOnlyFileSystemsWithFilesAreProtected(t *testing.T) {
	b, _ := protectingBed(t)
	for _, name := range []string{"empty", "used"} {
		v := volumes.Persistent{Name: name, Handle: name, Size: 32 * mib}
		b.use(v, volumes.User{})
		if hasNoFiles(b.d.files.image(name)) {
			t.Error("a mounted file system counts as empty, although its superblock may be out of date")
		}
		if name == "used" {
			b.no(os.WriteFile(filepath.Join(b.target, "file"), nil, 0o600))
		}
		b.release(v)
		b.no(b.d.Trash.Delete(name, name))
	}
	if protected, err := b.d.Trash.Protected(time.Now()); err != nil || len(protected) != 1 || protected[0].Handle != "used" {
		t.Errorf("the protected volumes are %v, %v; want only the volume with a file", protected, err)
	}
}

// fillWithScratch leaves six deleted ephemeral volumes of 10 MiB in the trash. No quota counts them.
func (b *bed) fillWithScratch() {
	b.Helper()
	for i := range 6 {
		b.no(b.write(fmt.Sprint("scratch", i), 10, 10))
		b.no(b.d.Trash.Delete(fmt.Sprint("scratch", i), "scratch"))
	}
}

func (b *bed) isInTrash(handle string) bool {
	b.Helper()
	list, err := b.d.Trash.List()
	b.no(err)
	return slices.ContainsFunc(list, func(v Stored) bool { return v.Handle == handle })
}

func TestSnapshotTakesOnlyWorthlessTrash(t *testing.T) {
	for _, tt := range []struct {
		name    string
		about   string
		claimed int64
		want    error
	}{
		{"ephemeral volumes", "scratch", 20 * mib, nil},
		{"deleted claims", "photos", 20 * mib, unix.ENOSPC},
		{"claims need the space", "scratch", 85 * mib, unix.ENOSPC},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, _ := protectingBed(t)
			b.no(b.write("pv", 20, 15))
			for i := range 6 {
				handle := fmt.Sprint("deleted", i)
				b.no(b.write(handle, 10, 10))
				b.no(b.d.Trash.Delete(handle, tt.about))
				b.backdate(2*day, trashDir, handle, aboutFile)
			}
			r := b.request("a")
			r.Claimed = func() (int64, error) { return tt.claimed, nil }
			if err := b.d.Snapshots.Take(t.Context(), r); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
			if wantsPurge := tt.want == nil; len(b.removed) > 1 || wantsPurge != (len(b.removed) == 1) {
				t.Errorf("removed %q, want one volume if the snapshot is taken, and otherwise none", b.removed)
			}
		})
	}
}

func TestWorthlessTrashGoesBeforeDeletedData(t *testing.T) {
	b, _ := protectingBed(t)
	b.trashed("photos", 20, 20)
	b.backdate(2*day, trashDir, "photos", aboutFile)
	b.fillWithScratch()
	b.no(b.write("new", 20, 1))
	if !b.isInTrash("photos") || len(b.removed) == 0 {
		t.Errorf("removed %q, want only ephemeral volumes", b.removed)
	}
}

func TestWorthlessTrashBlocksNoClone(t *testing.T) {
	b, disk := protectingBed(t)
	b.trashed("photos", 5, 5)
	b.backdate(2*day, trashDir, "photos", aboutFile)
	b.fillWithScratch()
	free, err := b.d.Space.unused()
	b.no(err)
	b.no(os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, free+mib), 0o600))
	if b.d.Space.HasRoom() {
		t.Fatal("the disk is not full")
	}
	clone, err := b.d.Mounter.PrepareClone(&Tree{device: &device{}})
	b.no(err)
	b.no(clone.Close())
	if len(b.removed) != 1 || !b.isInTrash("photos") {
		t.Errorf("removed %q, want room from one ephemeral volume", b.removed)
	}
}

func TestDrillPurgesNothingForSpaceThatItDoesNotUse(t *testing.T) {
	b, _ := protectingBed(t)
	b.fillWithScratch()
	if free, err := b.d.Space.unused(); err != nil || free >= 40*mib {
		t.Fatalf("%d bytes are free, want too few for the drill: %v", free, err)
	}
	idle := func(context.Context, *Tree) error { return nil }
	b.no(b.d.Mounter.Scratch(t.Context(), 20*mib, idle))
	if err := b.d.Mounter.Scratch(t.Context(), 50*mib, idle); !errors.Is(err, ErrNoRoom) {
		t.Errorf("a drill that needs more than the trash has: got %v, want ErrNoRoom", err)
	}
	b.wantRemoved()
}

func TestDrillPurgesWorthlessTrashAsItWrites(t *testing.T) {
	b, disk := protectingBed(t)
	b.fillWithScratch()
	purged := make(chan struct{}, 6)
	b.d.OnRemove(func(Stored, Reason) { purged <- struct{}{} })
	b.no(b.d.Space.WhileRoom(t.Context(), func(ctx context.Context) error {
		free, err := b.d.Space.unused()
		b.no(err)
		b.no(os.WriteFile(filepath.Join(disk, "restored"), make([]byte, free+mib), 0o600))
		select {
		case <-purged:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Minute):
			return errors.New("nothing was purged")
		}
	}))
}

// An image that was attached when it was deleted has kept its reserved space.
func TestCopyPurgesNothingIfTrimmingIsEnough(t *testing.T) {
	b, _ := protectingBed(t)
	for _, handle := range []string{"a", "b"} {
		b.no(b.write(handle, 40, 15))
		b.no(b.d.Trash.Delete(handle, "scratch"))
	}
	for _, handle := range []string{"a", "b"} {
		b.no(untrim(b.d.Space.trashImage(Stored{Handle: handle})))
	}
	defer b.d.Space.lock()()
	if spare, err := b.d.Space.makeSpareLocked(0, 20*mib); err != nil || spare < 20*mib {
		t.Errorf("%d bytes are spare, want at least 20 MiB: %v", spare, err)
	}
	b.wantRemoved()
}
