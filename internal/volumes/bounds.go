package volumes

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// ErrOutOfBounds means that a symbolic link leads a path of the node out of its bound.
var ErrOutOfBounds = errors.New("a symbolic link leads the host path out of its bound")

// OpenWithin opens a path of the node with O_PATH. It returns ErrOutOfBounds unless the path leads to bound, or to a place below
// bound. The file's name has no symbolic links.
func OpenWithin(path, bound string) (*os.File, error) {
	resolved, err := resolveWithin(path, bound)
	if err != nil {
		return nil, err
	}
	return openWithoutLinks(resolved)
}

func resolveWithin(path, bound string) (string, error) {
	resolved := beneath.Resolve(path)
	if !beneath.Within(resolved, bound) {
		return "", fmt.Errorf("%w: %q leads to %q, not to %q", ErrOutOfBounds, path, resolved, bound)
	}
	return resolved, nil
}

func openWithoutLinks(path string) (*os.File, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// mkdirAll creates the directory with its parents. Within a bound, no link that appears meanwhile can redirect it.
func (h Host) mkdirAll() error {
	if h.Bound == "" {
		return os.MkdirAll(h.Path, 0o755)
	}
	if link := danglingLink(h.Path); link != "" { // its target may be on a disk that is not mounted yet
		return fmt.Errorf("the target of the symbolic link %q does not exist", link)
	}
	resolved, err := resolveWithin(h.Path, h.Bound)
	if err != nil {
		return err
	}
	return mkdirWithoutLinks(resolved)
}

// danglingLink returns the longest part of a path that exists, if that is a link without a target.
func danglingLink(path string) string {
	for ; path != filepath.Dir(path); path = filepath.Dir(path) {
		if _, err := os.Lstat(path); err != nil {
			continue
		}
		if _, err := os.Stat(path); err != nil {
			return path
		}
		break
	}
	return ""
}

func mkdirWithoutLinks(path string) error {
	if path == "/" {
		return nil
	}
	parent, err := openWithoutLinks(filepath.Dir(path))
	if errors.Is(err, fs.ErrNotExist) {
		if err := mkdirWithoutLinks(filepath.Dir(path)); err != nil {
			return err
		}
		parent, err = openWithoutLinks(filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), filepath.Base(path), 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
		return &os.PathError{Op: "mkdir", Path: path, Err: err}
	}
	return nil
}
