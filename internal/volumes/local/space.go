package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// Options configure a Driver.
type Options struct {
	// Dir contains the volumes. All of it must be on one file system.
	Dir string
	// Record is a file outside Dir in which the driver notes that Dir has been in use, and where its disk is mounted. Without
	// a record, a missing Dir is always created.
	Record string
	// RunDir is an existing directory in memory, for notes that must be written even if the disk is full. The default is Dir.
	RunDir string
	// TrashFor is how long deleted volumes stay in the trash. TrashSize is the number of used bytes above which Oversized
	// reports the trash; 0 turns the trash off.
	TrashFor  time.Duration
	TrashSize int64
	// FreePercent is the part of the disk that stays free for the node itself, in per cent. Volumes stay MarginPercent
	// further away, but at most maxMargin, so that the node has room to work.
	FreePercent, MarginPercent int64
	// DeviceMapper lets the driver clone volumes by dm-snapshot, if the disk's file system cannot clone files.
	DeviceMapper bool
	// DRBD mirrors the replicated volumes. It may be nil if no volume is attached or mounted as a copy.
	DRBD drbd.Host
}

// maxMargin limits Options.MarginPercent, in bytes: a node needs no more room to work because its disk is large.
const maxMargin = 2 << 30

// reserve grows an image to size bytes and allocates all of them on the disk. Old volumes in the trash
// make room if necessary.
func (d *Driver) reserve(image string, size int64) error {
	d.space.Lock()
	defer d.space.Unlock()
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if st.Size == 0 {
		writeInPlace(f)
	}
	if missing := size - st.Blocks*512; missing > 0 {
		if err := d.makeRoom(missing); err != nil {
			return err
		}
	}
	if err = unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil {
		err = errors.Join(err, f.Truncate(st.Size)) // the file may have grown partially
	}
	switch {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("the file system of %s cannot reserve space for volumes: use ext4, xfs or btrfs there", d.o.Dir)
	case err != nil:
		return fmt.Errorf("reserve %d bytes for the volume: %w", size, err)
	}
	return nil
}

// writeInPlace turns copy-on-write off for an empty file. On btrfs, only the first write to a block could otherwise use the reserved
// space. Other file systems refuse the flag, and do not need it.
func writeInPlace(f *os.File) {
	const noCOW = 0x00800000 // FS_NOCOW_FL
	_ = setAttribute(f, noCOW, true)
}

// setAttribute sets or clears an attribute of a file, as chattr does, and checks the result.
func setAttribute(f *os.File, attribute uint32, set bool) error {
	before, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	want := before &^ attribute
	if set {
		want |= attribute
	}
	if err != nil || want == before {
		return err
	}
	if err := unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(want)); err != nil {
		return err
	}
	after, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err == nil && after&attribute != want&attribute {
		return unix.EOPNOTSUPP
	}
	return err
}

// trim releases the reserved space that an image has never used, unless a loop device could still write to the image.
func trim(image string) error {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if used, err := isAttached(f); used || err != nil {
		return err
	}
	return sparse.Trim(f)
}

// untrim reserves the space of an image again, even if the disk has less free space than volumes may take.
func untrim(image string) error {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return err
	}
	return os.NewSyscallError("reserve the space of "+image, unix.Fallocate(int(f.Fd()), 0, 0, st.Size()))
}

// isAttached reports whether an image has a loop device.
func isAttached(image *os.File) (bool, error) {
	dev, err := attached(image)
	if dev == nil {
		return false, err
	}
	return true, dev.Close()
}

// makeRoom purges volumes from the trash until need bytes are free. It purges nothing if the whole trash would not free
// enough.
func (d *Driver) makeRoom(need int64) error {
	free, err := d.unused()
	if err != nil || free >= need {
		return err
	}
	trash, err := d.trimTrash()
	if err != nil {
		return err
	}
	if free, err = d.unused(); err != nil {
		return err
	}
	if free+SizeOf(trash) < need { // the message omits the free space: each new figure would be a new Event
		return fmt.Errorf("the volume needs %d more bytes, which are not free for volumes in %s: "+
			"free space on that disk, or take a claim to another node with `wherry volume move`: %w", need, d.o.Dir, unix.ENOSPC)
	}
	return d.purgeFor(trash, need-free, SpaceForVolume)
}

// unused returns how many bytes of the disk volumes may still take, without the trash.
func (d *Driver) unused() (int64, error) { return d.freeAbove(d.o.MarginPercent) }

// freeAbove returns by how many bytes the free space exceeds the node's part of the disk and a margin.
func (d *Driver) freeAbove(marginPercent int64) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(d.o.Dir, &st); err != nil {
		return 0, err
	}
	free := int64(st.Bavail) * st.Bsize
	onePercent := int64(st.Blocks) * st.Bsize / 100
	return free - onePercent*d.o.FreePercent - min(onePercent*marginPercent, maxMargin), nil
}

// Capacity returns the total bytes available to volumes: the size of the existing volumes plus the free
// space. The trash counts as free, since it is purged on demand, but snapshots do not. The capacity is 0 while the
// directory is missing.
func (d *Driver) Capacity() (int64, error) {
	if err := d.Ready(); errors.Is(err, ErrNoDirectory) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	d.space.Lock()
	defer d.space.Unlock()
	free, err := d.unused()
	if err != nil {
		return 0, err
	}
	taken, err := d.takenLocked()
	if err != nil {
		return 0, err
	}
	return max(free+taken, 0), nil
}

// takenLocked returns the bytes that volumes have on the disk, including the trash.
func (d *Driver) takenLocked() (total int64, err error) {
	for _, kind := range []string{liveDir, newDir, trashDir} {
		images, err := filepath.Glob(filepath.Join(d.dir(kind, "*"), imageFile))
		if err != nil {
			return 0, err
		}
		for _, image := range images {
			size, err := reserved(image)
			if err != nil {
				return 0, err
			}
			total += size
		}
	}
	return total, nil
}

// spare returns how many bytes a copy may take, so that the trash stays and Capacity does not fall below claimed.
func (d *Driver) spare(claimed int64) (int64, error) {
	d.space.Lock()
	defer d.space.Unlock()
	return d.spareLocked(claimed)
}

func (d *Driver) spareLocked(claimed int64) (int64, error) {
	free, err := d.unused()
	if err != nil {
		return 0, err
	}
	taken, err := d.takenLocked()
	return free - max(claimed-taken, 0), err
}

// reserved returns how many bytes a file has on the disk; 0 if it does not exist.
func reserved(file string) (int64, error) {
	var st unix.Stat_t
	if err := unix.Stat(file, &st); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, &fs.PathError{Op: "stat", Path: file, Err: err}
	}
	return st.Blocks * 512, nil
}

// Has reports whether the volume's data are on this node.
func (d *Driver) Has(handle string) bool {
	_, err := os.Stat(d.image(handle))
	return err == nil
}
