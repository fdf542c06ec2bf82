package raftlog

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sort"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// FS is the set of file operations that this package uses, so that tests can inject faults. Names
// are full paths. As on a real disk, data survives a power failure only after the file is synced,
// and a name only after its directory is synced.
type FS interface {
	// Open opens a file for reading and writing. os.O_CREATE creates it if needed; os.O_EXCL makes
	// Open fail if it exists.
	Open(name string, flag int) (File, error)
	Rename(from, to string) error
	Remove(name string) error
	MkdirAll(name string) error
	// ReadDir returns the sorted names of a directory's entries.
	ReadDir(name string) ([]string, error)
	// SyncDir makes the entries of a directory durable.
	SyncDir(name string) error
	// Lock prevents other processes from using a directory until the lock is closed.
	Lock(name string) (io.Closer, error)
}

// File is an open file.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Size() (int64, error)
	Truncate(size int64) error
	// Allocate reserves disk space for the first size bytes, which read as zeros until they are
	// written.
	Allocate(size int64) error
	// Sync makes all written data durable.
	Sync() error
}

// LockFile is the file in a directory that Disk.Lock locks.
const LockFile = "lock"

// ErrLocked means that another process uses the directory.
var ErrLocked = errors.New("in use by another process")

// Disk implements FS with the operating system's files.
type Disk struct{}

var _ FS = Disk{}

// Open implements FS.
func (Disk) Open(name string, flag int) (File, error) {
	f, err := os.OpenFile(name, os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	return diskFile{f}, nil
}

// Rename implements FS.
func (Disk) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements FS.
func (Disk) Remove(name string) error { return os.Remove(name) }

// MkdirAll implements FS.
func (Disk) MkdirAll(name string) error { return os.MkdirAll(name, 0o700) }

// ReadDir implements FS.
func (Disk) ReadDir(name string) ([]string, error) {
	entries, err := os.ReadDir(name)
	if err != nil {
		return nil, err
	}
	names := make([]string, 0, len(entries))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	sort.Strings(names)
	return names, nil
}

// SyncDir implements FS.
func (Disk) SyncDir(name string) error { return atomicfile.Sync(name) }

// Lock implements FS.
func (Disk) Lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(filepath.Join(name, LockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return f, nil
}

type diskFile struct{ *os.File }

func (f diskFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (f diskFile) Sync() error {
	err := retry(func() error { return unix.Fdatasync(int(f.Fd())) })
	if err != nil {
		return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
	}
	return nil
}

func (f diskFile) Allocate(size int64) error {
	var err error = syscall.ENOSPC
	if f.fits(size) { // a failing fallocate would first take all the space that is left
		err = retry(func() error { return unix.Fallocate(int(f.Fd()), 0, 0, size) })
	}
	if errors.Is(err, syscall.EOPNOTSUPP) { // then blocks are allocated when they are written
		return f.Truncate(size)
	}
	if err != nil {
		return &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
	}
	return nil
}

// fits reports whether the file system may have room for a file of this size.
func (f diskFile) fits(size int64) bool {
	var file unix.Stat_t
	var disk unix.Statfs_t
	if unix.Fstat(int(f.Fd()), &file) != nil || unix.Fstatfs(int(f.Fd()), &disk) != nil || disk.Blocks == 0 {
		return true
	}
	return size-file.Blocks*512 <= int64(disk.Bfree)*disk.Bsize
}

func retry(f func() error) error {
	for {
		if err := f(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}
