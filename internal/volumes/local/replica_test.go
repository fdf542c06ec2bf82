package local

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/drbd/drbdtest"
)

// replicaBed is a bed whose volume "pv" is machine 0 of a fake DRBD.
type replicaBed struct {
	*bed
	fake *drbdtest.Fake
	host *drbdtest.Passthrough
	v    volumes.Persistent
}

func newReplicaBed(t *testing.T) *replicaBed {
	b := &replicaBed{bed: newBed(t), fake: &drbdtest.Fake{}}
	b.host = &drbdtest.Passthrough{State: func(int) drbd.Device { return b.fake.Device(0) }}
	b.v = volumes.Persistent{Name: "pv", Handle: "pv", Size: 8 * mib, Replicated: true}
	o := b.d.o
	o.DRBD = b.host
	o.RunDir = t.TempDir()
	o.DeviceMapper = false // the tests look at the device below the file system
	b.reopen(o)
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		b.no(b.device().Disconnect(ctx))
		b.no(b.fake.Device(0).Demote(ctx))
		b.no(b.device().Detach(ctx))
	})
	return b
}

func (b *replicaBed) device() drbd.Device { return b.d.Replicas.Device("pv", nil) }

// connect gives the volume a peer, and waits until the replicas are in sync.
func (b *replicaBed) connect(peerIsPrimary bool) {
	b.Helper()
	peer := b.fake.Device(1)
	b.no(peer.Format(b.Context(), peerIsPrimary))
	b.no(peer.Attach(b.Context()))
	if peerIsPrimary {
		b.no(peer.Promote(b.Context()))
	}
	link := func(to netip.AddrPort) drbd.Peer { return drbd.Peer{Remote: to, Secret: "secret"} }
	b.no(peer.Connect(b.Context(), link(b.fake.Address(0))))
	b.no(b.device().Connect(b.Context(), link(b.fake.Address(1))))
	if s, err := b.device().State(b.Context()); err != nil || s.Link != drbd.Connected {
		b.Fatalf("the device is %+v, %v", s, err)
	}
}

// primary creates the volume as a promoted primary that is in sync.
func (b *replicaBed) primary() {
	b.Helper()
	b.no(b.d.Replicas.CreatePlain(b.Context(), "pv", b.v.Size))
	b.no(b.d.Replicas.AddMetadata(b.Context(), "pv", nil))
	b.no(b.device().Attach(b.Context()))
	b.no(b.device().Promote(b.Context()))
	b.connect(false)
}

func (b *replicaBed) detach() {
	b.Helper()
	b.no(b.device().Demote(b.Context()))
	b.no(b.device().Detach(b.Context()))
}

func (b *replicaBed) is(what string, err, want error) {
	b.Helper()
	if !errors.Is(err, want) {
		b.Errorf("%s returned %v, want %v", what, err, want)
	}
}

func (b *replicaBed) expect(kind Kind, complete bool) Replica {
	b.Helper()
	c, err := b.d.Replicas.Inspect("pv")
	if err != nil || c.Kind != kind || c.Complete != complete {
		b.Fatalf("the data are %+v, %v; want kind %d, complete %v", c, err, kind, complete)
	}
	return c
}

func (b *replicaBed) isSynchronous(file string) bool {
	b.Helper()
	f, err := os.Open(file)
	b.no(err)
	defer f.Close()
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	b.no(err)
	return flags&synchronous != 0
}

// sendsFlushes reports whether the mounted file system on a device sends flushes.
func (b *replicaBed) sendsFlushes(device string) bool {
	b.Helper()
	options, err := os.ReadFile(filepath.Join("/proc/fs/ext4", filepath.Base(device), "options"))
	b.no(err)
	return !strings.Contains(string(options), "nobarrier") || !strings.Contains(string(options), "noinit_itable")
}

func (b *replicaBed) takeSnapshot(mount string) error {
	return b.d.Snapshots.Take(b.Context(), SnapshotRequest{
		Handle:  "snapshot",
		Source:  Source{Handle: "pv", Mount: mount, Pause: time.Hour},
		Claimed: func() (int64, error) { return 0, nil },
	})
}

// refusesUse checks every way to the data of the volume.
func (b *replicaBed) refusesUse(want error) {
	b.Helper()
	b.is("Stage", b.d.Stage(b.Context(), b.v, b.dir, volumes.User{}), want)
	_, err := b.d.Expand(b.Context(), b.v, b.dir, b.target)
	b.is("Expand", err, want)
	_, err = b.d.Mounter.Mount(b.Context(), "pv", nil)
	b.is("Mount", err, want)
	_, _, err = b.d.Reader.Read(b.Context(), Source{Handle: "pv"})
	b.is("Read", err, want)
	b.is("TakeSnapshot", b.takeSnapshot(""), want)
}

func TestReplicaIsConvertedAndBack(t *testing.T) {
	b := newReplicaBed(t)
	plain := b.v
	plain.Replicated = false
	b.is("Stage without data", b.d.Stage(t.Context(), b.v, b.dir, volumes.User{}), ErrNotPrimary)
	b.expect(Missing, false)
	b.use(plain, volumes.User{})
	b.no(os.WriteFile(filepath.Join(b.target, "file"), []byte("plain"), 0o600))
	b.is("AddMetadata while mounted", b.d.Replicas.AddMetadata(t.Context(), "pv", nil), ErrBusy)
	b.release(plain)
	b.is("Stage without metadata", b.d.Stage(t.Context(), b.v, b.dir, volumes.User{}), ErrNotPrimary)
	b.is("CreatePlain over data", b.d.Replicas.CreatePlain(t.Context(), "pv", b.v.Size), fs.ErrExist)
	b.is("CreateEmpty over data", b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, nil, nil), fs.ErrExist)
	b.is("Format of a plain image", b.device().Format(t.Context(), false), fs.ErrExist)

	b.no(b.d.Replicas.AddMetadata(t.Context(), "pv", nil))
	b.expect(Replicated, true)
	b.refusesUse(ErrNotPrimary)
	b.no(b.device().Attach(t.Context()))
	b.refusesUse(ErrNotPrimary)
	b.no(b.device().Promote(t.Context()))
	b.is("Stage as a plain volume", b.d.Stage(t.Context(), plain, b.dir, volumes.User{}), volumes.ErrWaiting)
	b.use(b.v, volumes.User{})
	if !b.d.Replicas.Mounted("pv") {
		t.Error("Mounted is false for a mounted volume")
	}
	b.no(b.takeSnapshot(b.dir))
	if b.isSynchronous(filepath.Join(b.d.files.dir(snapshotDir, "snapshot"), imageFile)) {
		t.Error("the snapshot is a synchronous file")
	}
	b.release(b.v)
	if b.d.Replicas.Mounted("pv") {
		t.Error("Mounted is true after the unmount")
	}

	b.is("MakePlain", b.d.Replicas.MakePlain("pv"), ErrAttached)
	b.is("Delete", b.d.Trash.Delete("pv", nil), ErrAttached)
	b.is("Write", b.d.Images.Write("pv", b.v.Size, strings.NewReader(""), nil), ErrAttached)
	b.is("Erase", b.d.Erase(), ErrAttached)
	b.detach()
	b.host.LoadError = errors.New("the module is gone")
	b.no(b.d.Replicas.MakePlain("pv"))
	b.expect(Plain, true)
	b.use(plain, volumes.User{})
	if got, err := os.ReadFile(filepath.Join(b.target, "file")); string(got) != "plain" || b.isSynchronous(b.d.files.image("pv")) {
		t.Errorf("the file has %q, %v; or the image is still synchronous", got, err)
	}
}

func TestReplicaSendsNoFlushesAndIsSynchronous(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	device := b.d.devices.path("pv")
	if !b.isSynchronous(b.d.files.image("pv")) {
		t.Error("an attached image is not synchronous")
	}
	b.v.Options = []string{"barrier,init_itable=10", "barrier=1"}
	b.no(setSynchronous(b.d.files.image("pv"), false))
	b.use(b.v, volumes.User{})
	if b.sendsFlushes(device) || !b.isSynchronous(b.d.files.image("pv")) || !b.host.Tuned(device) {
		t.Error("the pods' mount sends flushes, its image is not synchronous, or its device is not tuned")
	}
	b.release(b.v)
	for _, options := range [][]string{b.v.Options, nil} {
		tree, err := b.d.Mounter.Mount(t.Context(), "pv", options)
		b.no(err)
		if b.sendsFlushes(device) {
			t.Errorf("a tree with the options %q sends flushes", options)
		}
		b.no(tree.Close())
	}
}

// Another node can write the superblock, and ask for a kernel panic at the first error. The test asks for a harmless reaction.
func TestSuperblockDoesNotChooseTheReactionToErrors(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	device := b.d.devices.path("pv")
	if code, out, err := run(t.Context(), "e2fsprogs", "tune2fs", "-e", "remount-ro", device); code != 0 || err != nil {
		t.Fatalf("tune2fs: %s, %v", out, err)
	}
	expect := func(mount, want string) {
		t.Helper()
		options, err := os.ReadFile(filepath.Join("/proc/fs/ext4", filepath.Base(device), "options"))
		if err != nil || !strings.Contains(string(options), want) {
			t.Errorf("%s has the options %q, %v; want %s", mount, options, err, want)
		}
	}
	for want, options := range map[string][]string{"errors=continue": nil, "errors=remount-ro": {"errors=remount-ro"}} {
		b.v.Options = options
		b.use(b.v, volumes.User{})
		expect("the pods' mount", want)
		b.release(b.v)
		tree, err := b.d.Mounter.Mount(t.Context(), "pv", options)
		b.no(err)
		expect("a tree", want)
		b.no(tree.Close())
	}
}

func TestIncompleteCopyIsNoData(t *testing.T) {
	b := newReplicaBed(t)
	b.host.LoadError = errors.New("no module")
	b.is("CreateEmpty", b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, "about", nil), b.host.LoadError)
	b.expect(Missing, false)
	b.host.LoadError = nil
	b.no(b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, "about", nil))
	b.expect(Replicated, false)
	b.refusesUse(ErrNotPrimary)
	b.is("MakePlain", b.d.Replicas.MakePlain("pv"), ErrIncomplete)
	if list, err := b.d.Images.List(); err != nil || len(list) != 1 || !list[0].Incomplete || string(list[0].About) != `"about"` {
		t.Errorf("the volumes are %+v, %v; want a described, incomplete copy", list, err)
	}
	b.no(b.d.Trash.Delete("pv", nil))
	b.is("Undelete", b.d.Trash.Undelete("pv"), ErrIncomplete)
	b.no(b.d.Trash.Purge("pv"))
	if left, err := os.ReadDir(filepath.Join(b.d.o.Dir, trashDir)); err != nil || len(left) > 0 {
		t.Errorf("the trash has %v, %v", left, err)
	}
}

func TestCompleteCopyIsPlainInTheTrash(t *testing.T) {
	b := newReplicaBed(t)
	b.no(b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, nil, nil))
	b.no(b.device().Attach(t.Context()))
	b.connect(true)
	b.expect(Replicated, true)
	b.refusesUse(ErrNotPrimary)
	b.detach()
	b.no(b.d.Trash.Delete("pv", nil))
	dir := b.d.files.dir(trashDir, "pv")
	if left, err := os.ReadDir(dir); err != nil || len(left) != 2 || b.isSynchronous(filepath.Join(dir, imageFile)) {
		t.Errorf("the trash has %v, %v; want a description and an ordinary image", left, err)
	}
	b.no(os.WriteFile(filepath.Join(dir, metadataFile), drbd.Header(true), 0o600)) // as after a power cut
	b.no(b.d.Trash.Undelete("pv"))
	b.expect(Plain, true)

	b.no(b.d.Replicas.AddMetadata(t.Context(), "pv", nil))
	b.no(b.device().Attach(t.Context()))
	if size, err := reserved(b.d.files.image("pv")); err != nil || size < b.v.Size {
		t.Errorf("an attached copy from the trash has reserved %d bytes, %v", size, err)
	}
}

func TestReplicaGrowsOnlyWithItsDevice(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	old := b.v.Size
	b.v.Size = 16 * mib
	b.use(b.v, volumes.User{})
	if c := b.expect(Replicated, true); c.Size != old {
		t.Errorf("Stage has extended the image to %d bytes", c.Size)
	}
	b.no(b.d.Replicas.Grow("pv", b.v.Size))
	_, err := b.d.Expand(t.Context(), b.v, b.dir, b.target)
	b.is("Expand before Resize", err, volumes.ErrWaiting)
	if got := b.d.Replicas.DeviceSize("pv"); got != old {
		t.Errorf("the primary's loop device has %d bytes before Resize", got)
	}
	b.no(b.device().Resize(t.Context()))
	b.release(b.v) // online growth needs a capability
	b.use(b.v, volumes.User{})
	if size, err := b.d.Expand(t.Context(), b.v, b.dir, b.target); err != nil || size != b.v.Size {
		t.Errorf("Expand returned %d, %v", size, err)
	}
	if s, err := usage(b.target); err != nil || s.Capacity <= old {
		t.Errorf("the file system is %+v, %v", s, err)
	}
}

func TestSuspendedReplicaBlocksNoCall(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	b.use(b.v, volumes.User{})
	tree, err := b.d.Mounter.Mount(t.Context(), "pv", nil)
	b.no(err)
	defer tree.Close()
	b.no(b.d.Replicas.Grow("pv", 2*b.v.Size))
	b.no(b.device().Disconnect(t.Context()))
	b.refusesUse(ErrSuspended)
	b.is("Unstage", b.d.Unstage(t.Context(), b.v, b.dir), ErrSuspended)
	b.is("Resize", b.device().Resize(t.Context()), ErrSuspended)
	_, err = b.d.Freezer.Frozen([]*Tree{tree}, func() error { return nil })
	b.is("Frozen", err, ErrSuspended)
	b.no(b.device().Resume(t.Context()))
}

// The peer still receives the writes, so the image is no longer crash-consistent.
func TestFailedDiskFailsTheCopy(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	tree, err := b.d.Mounter.Mount(t.Context(), "pv", nil)
	b.no(err)
	defer tree.Close()
	_, err = b.d.Freezer.Frozen([]*Tree{tree}, func() error {
		b.fake.FailDisk(0)
		return nil
	})
	b.is("Frozen", err, ErrNotPrimary)
	b.refusesUse(ErrNotPrimary)
}

func TestDamageDoesNotWriteBelowDRBD(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	image, _, err := b.d.Reader.Read(t.Context(), Source{Handle: "pv"})
	b.no(err)
	defer image.Close()
	b.detach()
	_, _, err = run(t.Context(), "e2fsprogs", "debugfs", "-w", "-R", "feature needs_recovery", image.Name())
	b.no(err)
	before, err := os.ReadFile(image.Name())
	b.no(err)
	_, err = Damage(t.Context(), image)
	b.no(err)
	if after, err := os.ReadFile(image.Name()); err != nil || !bytes.Equal(before, after) {
		t.Errorf("Damage has changed the image: %v", err)
	}
}

func TestFrozenVolumeDelaysNoOther(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	b.no(b.d.Replicas.CreatePlain(t.Context(), "other", b.v.Size))
	var trees []*Tree
	for _, handle := range []string{"pv", "other"} {
		tree, err := b.d.Mounter.Mount(t.Context(), handle, nil)
		b.no(err)
		defer tree.Close()
		trees = append(trees, tree)
	}
	_, err := b.d.Freezer.Frozen(trees[:1], func() error {
		_, err := b.d.Freezer.Frozen(trees[1:], func() error { return nil })
		return err
	})
	b.no(err)
}

func TestReplicaStepsDownWithoutItsDisk(t *testing.T) {
	b := newReplicaBed(t)
	b.primary()
	b.use(b.v, volumes.User{})
	root, err := os.Open(b.dir)
	b.no(err)
	_, err = b.d.Freezer.noteFrozen("pv")
	b.no(errors.Join(err, unix.IoctlSetInt(int(root.Fd()), fiFreeze, 0)))
	b.reopen(b.d.o) // noded was killed, and must not wait for the volume
	b.is("a second freeze", unix.IoctlSetInt(int(root.Fd()), fiFreeze, 0), unix.EBUSY)

	b.no(os.Rename(b.d.o.Dir, b.d.o.Dir+".gone"))
	if got, err := b.d.Replicas.Attached(); err != nil || len(got) != 1 || got[0] != "pv" {
		t.Errorf("attached are %q, %v", got, err)
	}
	b.no(b.device().Disconnect(t.Context()))
	b.no(b.device().Resume(t.Context()))
	thawErr := b.d.Replicas.Thaw("pv")
	b.is("a second thaw", unix.IoctlSetInt(int(root.Fd()), fiThaw, 0), unix.EINVAL)
	b.no(errors.Join(thawErr, root.Close(), b.d.Replicas.Sync("pv")))
	b.release(b.v)
	b.detach()
	if s, err := b.device().State(t.Context()); err != nil || s.Attached() {
		t.Errorf("the device is %+v, %v", s, err)
	}
}

func TestMinorsAreUnique(t *testing.T) {
	b := newReplicaBed(t)
	b.no(b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, nil, nil))
	port := b.expect(Replicated, false).Port
	b.no(os.Rename(b.d.files.dir(liveDir, "pv"), b.d.files.dir(liveDir, "other")))
	b.no(b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, nil, nil))
	second := b.expect(Replicated, false).Port
	if second == port {
		t.Errorf("two copies have the port %d", port)
	}
	b.no(b.device().Attach(t.Context()))
	b.no(os.WriteFile(filepath.Join(b.d.files.dir(liveDir, "other"), minorFile), []byte(strconv.Itoa(int(second)-drbd.FirstPort)), 0o600))
	if err := b.d.Replicas.Device("other", nil).Attach(t.Context()); err == nil {
		t.Error("a copy is attached with the minor of another copy")
	}
}

func TestEraseRemovesCopiesAndRecords(t *testing.T) {
	b := newReplicaBed(t)
	b.no(b.d.Replicas.CreateEmpty(t.Context(), "pv", b.v.Size, nil, nil))
	b.no(os.Mkdir(b.d.files.recordDir(), 0o700))
	b.no(os.WriteFile(b.d.Replicas.RecordFile("pv"), nil, 0o600))
	b.no(b.d.Erase())
	_, err := b.d.Retire()
	b.no(err)
	if left, err := os.ReadDir(b.d.o.Dir); err != nil || len(left) > 0 {
		t.Errorf("%v are left, %v", left, err)
	}
}
