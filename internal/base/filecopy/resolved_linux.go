package filecopy

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// OpenResolved opens a path for reading, unless any part of it is a symbolic link. A pipe does not block it.
func OpenResolved(path string) (*os.File, error) {
	fd, err := openWithoutLinks(filepath.Clean(path), unix.O_RDONLY|unix.O_NONBLOCK)
	if err != nil {
		return nil, &fs.PathError{Op: "open without symbolic links", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func openWithoutLinks(path string, flags int) (int, error) {
	flags |= unix.O_NOFOLLOW | unix.O_CLOEXEC
	if filepath.Dir(path) == path {
		return unix.Open(path, flags, 0)
	}
	parent, err := openWithoutLinks(filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return -1, err
	}
	defer unix.Close(parent)
	return unix.Openat(parent, filepath.Base(path), flags, 0)
}

// PathOfDirectory returns a path that leads to an open directory, even if its name is given to another.
func PathOfDirectory(dir *os.File) string { return fmt.Sprintf("/proc/self/fd/%d/", dir.Fd()) }
