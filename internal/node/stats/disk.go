package stats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The limits of one measurement, since pods control the directories.
const (
	walkTimeout = 2 * time.Minute
	maxDepth    = 256     // each level holds a file descriptor and up to 36 KiB, and all pods may be measured at once
	maxLinked   = 100_000 // files with several names beyond this number count once per name
	// forgetAfter is how long a result is remembered.
	forgetAfter = 10 * time.Minute
)

// Disk is the disk usage of the files below a directory.
type Disk struct {
	Time          time.Time
	Bytes, Inodes int64
	// Incomplete means that the tree is too deep or too large to be measured, so the usage is higher.
	Incomplete bool
}

// Disks measures directories and remembers the results. The zero value is ready, and safe for concurrent use.
type Disks struct {
	mu    sync.Mutex
	known map[string]Disk
	swept time.Time
}

// Usage returns the disk usage below dir, from a measurement that is younger than maxAge. A missing directory is empty. A file
// with several names counts once. Symbolic links are not followed, and other file systems do not count.
func (d *Disks) Usage(ctx context.Context, dir string, maxAge time.Duration) (Disk, error) {
	if last, ok := d.Last(dir); ok && time.Since(last.Time) < maxAge {
		return last, nil
	}
	found, err := measureDisk(ctx, dir)
	if err != nil {
		return Disk{}, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.known == nil {
		d.known = map[string]Disk{}
	}
	if time.Since(d.swept) > forgetAfter {
		d.swept = time.Now()
		maps.DeleteFunc(d.known, func(_ string, old Disk) bool { return time.Since(old.Time) > forgetAfter })
	}
	d.known[dir] = found
	return found, nil
}

// Last returns the newest result of Usage for dir, without measuring.
func (d *Disks) Last(dir string) (Disk, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last, ok := d.known[dir]
	return last, ok
}

// walk is one measurement.
type walk struct {
	Disk
	device uint64
	linked map[uint64]bool
}

func measureDisk(ctx context.Context, dir string) (Disk, error) {
	w := walk{linked: map[uint64]bool{}}
	root, err := openDir(unix.AT_FDCWD, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return Disk{Time: time.Now()}, nil
	} else if err != nil {
		return Disk{}, err
	}
	defer root.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(root.Fd()), &st); err != nil {
		return Disk{}, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	w.device = st.Dev
	limited, cancel := context.WithTimeout(ctx, walkTimeout)
	defer cancel()
	w.add(limited, root, 0)
	w.Time = time.Now()
	return w.Disk, ctx.Err()
}

// openDir opens only a directory: a pod may replace one by a symbolic link or a named pipe at any time. Reading the directory
// does not change its access time, which would be a write to the disk.
func openDir(parent int, name string) (*os.File, error) {
	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	fd, err := unix.Openat(parent, name, flags|unix.O_NOATIME, 0)
	if errors.Is(err, unix.EPERM) { // O_NOATIME is for the owner and for root
		fd, err = unix.Openat(parent, name, flags, 0)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// add counts the files below dir. Files that cannot be read, usually because they have just been removed, do not count.
func (w *walk) add(ctx context.Context, dir *os.File, depth int) {
	for fd := int(dir.Fd()); ; {
		names, err := dir.Readdirnames(64)
		for _, name := range names {
			if ctx.Err() != nil {
				w.Incomplete = true
				return
			}
			if !w.count(fd, name) {
				continue
			}
			if depth == maxDepth {
				w.Incomplete = true
			} else if below, err := openDir(fd, name); err == nil {
				w.add(ctx, below, depth+1)
				_ = below.Close() // only read
			}
		}
		if err != nil {
			return
		}
	}
}

// count adds one file, and reports whether the file is a directory to descend into.
func (w *walk) count(parent int, name string) bool {
	var st unix.Stat_t
	if unix.Fstatat(parent, name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil || w.linked[st.Ino] {
		return false
	}
	isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	if isDir && st.Dev != w.device {
		return false
	}
	if !isDir && st.Nlink > 1 && len(w.linked) < maxLinked {
		w.linked[st.Ino] = true
	}
	w.Bytes += st.Blocks * 512
	w.Inodes++
	return isDir
}

// Filesystem is the size and usage of a file system.
type Filesystem struct {
	Device                    string // MAJOR:MINOR
	Capacity, Available, Used uint64
	Inodes, InodesFree        uint64
}

// FilesystemOf measures the file system that contains path.
func FilesystemOf(path string) (Filesystem, error) {
	var st unix.Stat_t
	var s unix.Statfs_t
	if err := cmp.Or(unix.Stat(path, &st), unix.Statfs(path, &s)); err != nil {
		return Filesystem{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	size := uint64(s.Bsize)
	return Filesystem{
		Device:   fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)),
		Capacity: s.Blocks * size, Available: s.Bavail * size, Used: (s.Blocks - s.Bfree) * size, Inodes: s.Files, InodesFree: s.Ffree,
	}, nil
}
