package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// ReserveDir is the name of the reserve in the data directory. It has empty files, which hold inodes, and spaceFile.
const ReserveDir = "reserve"

// spaceFile holds the reserve's blocks. It gets its size last and is removed first, so it marks a complete reserve.
const spaceFile = "space"

// The reserve suffices to start about ten pods. On a small file system it is limited to one part in reserveShare.
const (
	reserveBytes  = 32 << 20
	reserveInodes = 256
	reserveShare  = 50
)

// space is an amount of bytes and inodes.
type space struct{ bytes, inodes uint64 }

// measure returns the free space of a file system, and the size of a reserve on it. A file system that reports no total
// has no limit.
func measure(dir string) (free, reserve space, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return free, reserve, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	block := uint64(st.Bsize)
	return space{st.Bavail * block, st.Ffree},
		space{min(reserveBytes, st.Blocks/reserveShare*block), min(reserveInodes, st.Files/reserveShare)}, nil
}

func hasReserve(dir string) bool {
	info, err := os.Stat(filepath.Join(dir, spaceFile))
	return err == nil && info.Size() > 0
}

// makeReserve creates the reserve. It is not synced: what a power failure takes is created again.
func makeReserve(dir string, size space) error {
	if err := errors.Join(removeReserve(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	for i := range size.inodes {
		if err := os.WriteFile(beneath.Join(dir, strconv.FormatUint(i, 10)), nil, 0o600); err != nil {
			return errors.Join(err, removeReserve(dir))
		}
	}
	if err := allocate(filepath.Join(dir, spaceFile), max(int64(size.bytes), 1)); err != nil {
		return errors.Join(err, removeReserve(dir))
	}
	return nil
}

func allocate(file string, size int64) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	if errors.Is(err, unix.EOPNOTSUPP) { // the reserve holds only inodes
		err = f.Truncate(size)
	}
	return errors.Join(os.NewSyscallError("fallocate", err), f.Close())
}

func removeReserve(dir string) error {
	if err := os.Remove(filepath.Join(dir, spaceFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(dir)
}
