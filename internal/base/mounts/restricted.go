package mounts

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// restricted are the attributes of a mount through which a privileged program handles a tenant's files.
const restricted = unix.MOUNT_ATTR_NOSYMFOLLOW | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NOEXEC

// OpenRestricted opens a directory through a mount of its own, with nosymfollow, nodev, nosuid and noexec.
// The mount has no path, and ends with the file.
//
// Without CAP_SYS_ADMIN, and before Linux 5.14, it opens the directory as it is. So it is a second line of
// defence for a caller that does not follow links by itself.
func OpenRestricted(dir string) (*os.File, error) {
	mount, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if unsupported(err) {
		return os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	} else if err != nil {
		return nil, &os.PathError{Op: "open_tree", Path: dir, Err: err}
	}
	defer unix.Close(mount)
	return OpenDetached(mount, dir)
}

// OpenDetached is like OpenRestricted for a new mount that is attached nowhere. The caller closes mount.
func OpenDetached(mount int, name string) (*os.File, error) {
	attributes := &unix.MountAttr{Attr_set: restricted}
	err := unix.MountSetattr(mount, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, attributes)
	if err != nil && !unsupported(err) {
		return nil, &os.PathError{Op: "mount_setattr", Path: name, Err: err}
	}
	fd, err := unix.Openat(mount, ".", unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

func unsupported(err error) bool {
	return errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM)
}

// PathOf returns a path of an open file that is valid in this process while the file is open.
func PathOf(f *os.File) string { return fmt.Sprint("/proc/self/fd/", f.Fd()) }
