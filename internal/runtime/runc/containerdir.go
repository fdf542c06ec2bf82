package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// A container's directory has its record and its writable layer. It is in the sandbox's directory on the disk. If the disk is
// full, it is a tmpfs in the sandbox's run directory, so that a container that has ended can still be restarted.

const (
	// startBytes is ample disk space for the start of a container.
	startBytes = 1 << 20
	// startInodes is the same for inodes.
	startInodes = 64
	// inMemory has the options of the tmpfs. Its content counts as the container's memory.
	inMemory = "mode=700,size=64m"
)

// containerDir returns the directory of a container.
func (s *sandbox) containerDir(id string) string {
	dir := shim.ContainerDir(s.runDir, id)
	if _, err := os.Lstat(dir); err == nil {
		return dir
	}
	return shim.ContainerDir(s.dir, id)
}

// containersIn returns the IDs of the containers that have a directory below parent.
func containersIn(parent string) []string {
	entries, _ := os.ReadDir(filepath.Join(parent, "containers")) // missing until the first container starts
	var ids []string
	for _, e := range entries {
		ids = append(ids, e.Name())
	}
	return ids
}

// makeContainerDir returns an empty directory for a container.
func (s *sandbox) makeContainerDir(id string) (string, error) {
	if err := s.removeContainerDir(id); err != nil { // left by an earlier attempt
		return "", err
	}
	dir := shim.ContainerDir(s.dir, id)
	err := tryAllocating(s.dir)
	if !writable.Full(err) {
		return dir, os.MkdirAll(dir, 0o700)
	}
	s.r.log.Warn("the disk is full; the container's directory is in memory", "sandbox", s.id, "container", id)
	dir = shim.ContainerDir(s.runDir, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, inMemory); err != nil {
		return "", errors.Join(fmt.Errorf("mount a tmpfs at %s: %w", dir, err), os.Remove(dir))
	}
	return dir, nil
}

// tryAllocating returns an error if a directory has no room for a start. The free space alone does not tell: root may use more.
func tryAllocating(dir string) error {
	var st unix.Statfs_t
	switch err := unix.Statfs(dir, &st); {
	case err != nil:
		return err
	case st.Files > 0 && st.Ffree < startInodes: // btrfs has no fixed number
		return unix.ENOSPC
	case st.Bavail*uint64(st.Bsize) >= startBytes:
		return nil
	}
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Fallocate(fd, 0, 0, startBytes)
	}
	return err
}

// removeContainerDir removes the directory of a container, if it has one.
func (s *sandbox) removeContainerDir(id string) error {
	dir := shim.ContainerDir(s.runDir, id)
	err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return errors.Join(os.RemoveAll(dir), filetree.Remove(shim.ContainerDir(s.dir, id)))
}
