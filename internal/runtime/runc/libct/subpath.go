//go:build cgo && seccomp

package libct

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// mountWithoutLinks mounts the sources that must have no symbolic links below dir, and makes those places the sources in mounts.
// libcontainer would resolve a source again, and follow a link that a container has made meanwhile.
func mountWithoutLinks(dir string, mounts []runtime.Mount) error {
	clones := map[int]int{} // descriptors, by the index in mounts; a source above dir must not contain the other clones
	for i, m := range mounts {
		if !m.NoLinks || m.Source == "/" {
			continue
		}
		tree, err := cloneSource(m)
		if err != nil {
			return err
		}
		defer unix.Close(tree)
		clones[i] = tree
	}
	for i, tree := range clones {
		mounts[i].Source = beneath.Join(dir, fmt.Sprint("source-", i))
		if err := attach(tree, mounts[i].Source); err != nil {
			return fmt.Errorf("mount %s: %w", mounts[i].Target, err)
		}
	}
	return nil
}

// cloneSource returns a descriptor of a detached copy of a bind mount's source, with the mounts below it.
func cloneSource(m runtime.Mount) (int, error) {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC | unix.O_DIRECTORY} // O_DIRECTORY triggers an automount
	if m.NoLinks {
		how.Resolve = unix.RESOLVE_NO_SYMLINKS
	}
	fd, err := unix.Openat2(unix.AT_FDCWD, m.Source, how)
	if errors.Is(err, unix.ENOTDIR) {
		how.Flags &^= unix.O_DIRECTORY
		fd, err = unix.Openat2(unix.AT_FDCWD, m.Source, how)
	}
	if err != nil {
		return -1, startError(fmt.Errorf("mount %s: %w", m.Target, &os.PathError{Op: "open", Path: m.Source, Err: err}))
	}
	defer unix.Close(fd)
	tree, err := unix.OpenTree(fd, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return -1, startError(fmt.Errorf("mount %s: %w", m.Target, &os.PathError{Op: "open_tree", Path: m.Source, Err: err}))
	}
	return tree, nil
}

// mountSubPaths mounts the subPaths of bind mounts below dir, and makes those places the sources in mounts.
//
// These mounts must not be in the host's namespace. A container can move a subPath to any depth, and so make its line of the mount
// table too long for the table's readers, libcontainer among them.
func mountSubPaths(dir string, mounts []runtime.Mount) error {
	for i, m := range mounts {
		if m.SubPath == "" {
			continue
		}
		target := beneath.Join(dir, fmt.Sprint("subpath-", i))
		if err := bindBeneath(m.Source, m.SubPath, target); err != nil {
			return shim.Errorf(shim.KindInvalid, "%s of the volume at %s: %v", messages.SubPath(m.SubPath), m.Target, err)
		}
		mounts[i].Source = target
	}
	return nil
}

// bindBeneath mounts a directory or file of a volume at target. Containers may change the volume meanwhile.
func bindBeneath(volume, sub, target string) error {
	fd, err := openBeneath(volume, sub)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if kind := st.Mode & unix.S_IFMT; kind != unix.S_IFDIR && kind != unix.S_IFREG {
		return errors.New("it is neither a directory nor a file")
	}
	tree, err := unix.OpenTree(fd, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("open_tree", err)
	}
	defer unix.Close(tree)
	return attach(tree, target)
}

// openBeneath opens a path with O_PATH. No link leads it out of the volume.
func openBeneath(volume, sub string) (fd int, err error) {
	root, err := unix.Open(volume, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(root)
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	for range 128 { // a rename or mount anywhere on the machine interrupts the resolution of ".."
		fd, err = unix.Openat2(root, sub, how)
		if !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			break
		}
	}
	return fd, err
}
