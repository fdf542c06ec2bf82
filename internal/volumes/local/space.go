package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// maxMargin limits Options.MarginPercent, in bytes: a node needs no more room to work because its disk is large.
const maxMargin = 2 << 30

// Space gives out the space of the volumes' disk, and takes it back: it alone removes data.
type Space struct {
	o         *Options
	files     *volumeDir
	directory *directory

	// mu is held while space is reserved, the trash or a description is changed, or data are removed.
	mu      sync.Mutex
	removed func(Stored, Reason)
}

// lock keeps others from reserving space, changing the trash and removing data, until unlock is called.
func (s *Space) lock() (unlock func()) {
	s.mu.Lock()
	return s.mu.Unlock
}

// reserve grows an image to size bytes and allocates all of them on the disk. Volumes in the trash that are
// not protected make room if necessary.
func (s *Space) reserve(image string, size int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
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
		if err := s.makeRoom(missing); err != nil {
			return err
		}
	}
	if err = unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil {
		err = errors.Join(err, f.Truncate(st.Size)) // the file may have grown partially
	}
	switch {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("the file system of %s cannot reserve space for volumes: use ext4, xfs or btrfs there", s.files.root)
	case err != nil:
		return fmt.Errorf("reserve %d bytes for the volume: %w", size, err)
	}
	return nil
}

// extendFile is like reserve, and makes the new size durable: DRBD refuses a disk that is smaller than its metadata say.
func (s *Space) extendFile(file string, size int64) error {
	if err := s.reserve(file, size); err != nil {
		return err
	}
	return atomicfile.Sync(file)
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

// makeRoom purges volumes from the trash until need bytes are free. It spares the protected volumes, and purges
// nothing if the others would not free enough.
func (s *Space) makeRoom(need int64) error {
	free, err := s.unused()
	if err != nil || free >= need {
		return err
	}
	trash, err := s.trimTrash()
	if err != nil {
		return err
	}
	if free, err = s.unused(); err != nil {
		return err
	}
	protected, err := s.protectedLocked(time.Now())
	if err != nil {
		return err
	}
	trash = without(trash, protected)
	held, inMargin := heldBy(protected)
	// The messages omit the free space: each new figure would be a new Event.
	switch room := free + SizeOf(trash) + inMargin; {
	case room >= need:
		return s.purgeFor(s.worthlessFirst(trash), need-free, SpaceForVolume)
	case room+held >= need:
		return fmt.Errorf("the volume needs %d more bytes in %s, but %s: %w", need, s.files.root, messages.SpaceProtected(), unix.ENOSPC)
	default:
		return fmt.Errorf("the volume needs %d more bytes, which are not free for volumes in %s: "+
			"free space on that disk, or take a claim to another node with `wherry volume move`: %w", need, s.files.root, unix.ENOSPC)
	}
}

// purgeWorthlessLocked purges volumes that nobody would miss, until want bytes are free. No quota counts these volumes, so they must
// not keep anybody from making a copy. If they are too small, it purges nothing and returns ErrNoRoom.
func (s *Space) purgeWorthlessLocked(want int64) error {
	free, worthless, err := s.reclaimableLocked()
	if err != nil {
		return err
	}
	if free+SizeOf(worthless) < want {
		return ErrNoRoom
	}
	return s.purgeFor(worthless, want-free, SpaceForVolume)
}

// reclaimableLocked trims the trash, and then returns the result of unused and the volumes that nobody would miss.
func (s *Space) reclaimableLocked() (free int64, worthless []Stored, err error) {
	trash, err := s.trimTrash()
	if err != nil {
		return 0, nil, err
	}
	free, err = s.unused()
	return free, filter.Slice(trash, s.isWorthless), err
}

// trimTrash trims the volumes in the trash, which may still have been attached when they were deleted. It returns the
// volumes.
func (s *Space) trimTrash() (trash []Stored, err error) {
	if trash, err = s.files.list(trashDir); err != nil {
		return nil, err
	}
	for i, v := range trash {
		if trash[i].Size, err = s.trimmedSize(v); err != nil {
			return nil, err
		}
	}
	return trash, nil
}

// purgeFor purges the first volumes that free need bytes, except those that the later ones make unnecessary.
func (s *Space) purgeFor(trash []Stored, need int64, why Reason) error {
	n := 0
	for ; n < len(trash) && need > 0; n++ {
		need -= trash[n].Size
	}
	for _, v := range slices.Backward(trash[:n]) {
		if need+v.Size <= 0 {
			need += v.Size
		} else if err := s.remove(trashDir, v, why); err != nil {
			return err
		}
	}
	return nil
}

// unused returns how many bytes of the disk volumes may still take, without the trash.
func (s *Space) unused() (int64, error) {
	disk, err := s.measure()
	return disk.free - disk.margin, err
}

// diskSpace is a measurement of the volumes' disk, in bytes.
type diskSpace struct {
	// free is by how much the free space exceeds the node's own part, and margin is how much of that volumes leave alone.
	free, margin int64
}

func (s *Space) measure() (diskSpace, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(s.files.root, &st); err != nil {
		return diskSpace{}, err
	}
	onePercent := int64(st.Blocks) * st.Bsize / 100
	return diskSpace{
		free:   int64(st.Bavail)*st.Bsize - onePercent*s.o.FreePercent,
		margin: min(onePercent*s.o.MarginPercent, maxMargin),
	}, nil
}

// Capacity returns the total bytes available to volumes: the size of the existing volumes plus the free
// space. The trash counts as free, since it is purged on demand, but snapshots and the space that protected volumes hold
// do not. The capacity is 0 while the directory is missing.
func (s *Space) Capacity() (int64, error) {
	if err := s.directory.ready(); errors.Is(err, ErrNoDirectory) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	free, taken, err := s.usageLocked()
	if err != nil {
		return 0, err
	}
	return max(free+taken, 0), nil
}

// takenLocked returns the bytes that volumes have on the disk, including the trash, except what protected volumes hold.
func (s *Space) takenLocked() (total int64, err error) {
	for _, kind := range []string{liveDir, newDir, trashDir} {
		images, err := filepath.Glob(filepath.Join(s.files.dir(kind, "*"), imageFile))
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
	protected, err := s.protectedLocked(time.Now())
	held, _ := heldBy(protected)
	return total - held, err
}

// makeSpare returns how many bytes a copy may take, so that the trash stays and Capacity does not fall below claimed. It first purges
// worthless trash if that gives a result of at least 0.
func (s *Space) makeSpare(claimed int64) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.makeSpareLocked(claimed, 0)
}

// makeSpareLocked is makeSpare for a result of at least want.
func (s *Space) makeSpareLocked(claimed, want int64) (int64, error) {
	free, taken, err := s.usageLocked()
	if err != nil {
		return 0, err
	}
	isShort := free < want
	leavesRoomForClaims := free+taken-claimed >= want
	if isShort && leavesRoomForClaims {
		if err := s.purgeWorthlessLocked(want); err != nil && !errors.Is(err, ErrNoRoom) {
			return 0, err
		}
		free, taken, err = s.usageLocked()
	}
	return free - max(claimed-taken, 0), err
}

// usageLocked returns the results of unused and takenLocked.
func (s *Space) usageLocked() (free, taken int64, err error) {
	if free, err = s.unused(); err != nil {
		return 0, 0, err
	}
	taken, err = s.takenLocked()
	return free, taken, err
}

// allocateCopy returns a file without a name that has the space for a copy, and calls taken, unless that is nil. Unlike a volume, a
// copy purges only worthless trash. claimed is as for makeSpare, and remedy is the advice if there is no room.
func (s *Space) allocateCopy(layout sparse.Layout, claimed int64, remedy string, taken func()) (*os.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if spare, err := s.makeSpareLocked(claimed, layout.Bytes()); err != nil {
		return nil, err
	} else if spare < layout.Bytes() {
		return nil, fmt.Errorf("the copy needs %d bytes, but only %d in %s are neither used nor reserved for claims: %s: %w",
			layout.Bytes(), max(spare, 0), s.files.root, remedy, unix.ENOSPC)
	}
	f, err := s.files.sparseFile(layout.Size)
	if err != nil {
		return nil, err
	}
	if err := layout.Allocate(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if taken != nil {
		taken()
	}
	return f, nil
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
