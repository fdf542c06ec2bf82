// Package filetree removes directories that containers have written. os.RemoveAll needs a file descriptor and a stack frame for each
// level, so a deep tree would stay for good, or end the process.
package filetree

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// maxDepth limits the open directories of a removal.
const maxDepth = 64

// Remove is like os.RemoveAll for a tree of any depth. It follows no link in the tree.
func Remove(path string) error {
	for {
		var r removal
		err := r.remove(unix.AT_FDCWD, path, 0)
		if err == nil {
			return nil
		}
		if !r.moved {
			return fmt.Errorf("remove %s: %w", path, err)
		}
	}
}

// removal is one pass over a tree. It moves the directories at maxDepth to the top, where the next pass finds them.
type removal struct {
	top   int
	moved bool
}

func (r *removal) remove(parent int, name string, depth int) error {
	err := unix.Unlinkat(parent, name, 0)
	switch {
	case !errors.Is(err, unix.EISDIR):
	case depth == maxDepth:
		err = unix.Renameat(parent, name, r.top, rand.Text())
		r.moved = r.moved || err == nil
	default:
		if err := r.removeEntries(parent, name, depth); err != nil {
			return err
		}
		err = unix.Unlinkat(parent, name, unix.AT_REMOVEDIR)
	}
	return unlessMissing("remove", name, err)
}

// removeEntries removes what it can, and returns the first error.
func (r *removal) removeEntries(parent int, name string, depth int) (failed error) {
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return unlessMissing("open", name, err)
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	if depth == 0 {
		r.top = fd
	}
	for {
		names, err := dir.Readdirnames(64) // each level holds its names
		if errors.Is(err, io.EOF) {
			return failed
		} else if err != nil {
			return unlessMissing("list", name, err)
		}
		for _, entry := range names {
			failed = cmp.Or(failed, r.remove(fd, entry, depth+1))
		}
	}
}

func unlessMissing(op, name string, err error) error {
	if err == nil || errors.Is(err, unix.ENOENT) {
		return nil
	}
	return &os.PathError{Op: op, Path: name, Err: err}
}
