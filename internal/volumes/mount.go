package volumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// subPaths is the directory of a pod in which subPaths of its volumes of Files are mounted.
const subPaths = ".subpaths"

// PrepareSubPath checks sub of a volume that containers can write, and creates a missing directory with the mode of the volume's
// root. The runtime mounts it, see runtime.Mount.SubPath. created is the number of new directories, also after an error.
func (s *Store) PrepareSubPath(volume, sub string) (created int, _ error) {
	if err := checkSubPath(sub); err != nil {
		return 0, err
	}
	f, created, err := openOrMake(volume, sub)
	if err != nil {
		return created, fmt.Errorf("%s: %w", messages.SubPath(sub), err)
	}
	return created, f.Close()
}

func checkSubPath(sub string) error {
	switch {
	case len(sub) >= unix.PathMax:
		return fmt.Errorf("a subPath must have fewer than %d bytes", unix.PathMax)
	case !filepath.IsLocal(sub):
		return fmt.Errorf(`%s must be relative and must not contain ".."`, messages.SubPath(sub))
	}
	return nil
}

// SubPath returns a path that shows sub of a volume of Files, for the mount with the given name. If the volume lacks sub, the
// path shows an empty directory of its own until the next call of SubPath.
func (s *Store) SubPath(ctx context.Context, podID, mount, volume, sub string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if err := errors.Join(beneath.Check(podID), beneath.Check(mount)); err != nil {
		return "", fmt.Errorf("mount of a subPath: %w", err)
	}
	if err := checkSubPath(sub); err != nil {
		return "", err
	}
	const longest = 255 // the path appears in the node's mount table, which noded reads for the pods of all namespaces
	if len(sub) > longest {
		return "", fmt.Errorf("%s: the path has more than %d bytes; shorten it", messages.SubPath(sub[:longest]), longest)
	}
	target := beneath.Join(s.pod(podID), subPaths, mount)
	err := errors.Join(clearAt(target), os.RemoveAll(originLink(target)))
	if err == nil {
		err = showAt(target, volume, sub)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", messages.SubPath(sub), err)
	}
	return target, nil
}

// showAt mounts sub of a volume at target. If a volume of Files does not contain sub, it shows an
// empty directory.
func showAt(target, volume, sub string) error {
	if filepath.Clean(sub) != "." && !strings.HasPrefix(sub, "..") {
		sub = beneath.Path(dataLink, sub) // the volume's root also contains mount points
	}
	f, err := openBelow(volume, sub)
	if errors.Is(err, os.ErrNotExist) {
		return errors.Join(os.MkdirAll(target, 0o755), os.Chmod(target, 0o755))
	} else if err != nil {
		return err
	}
	defer f.Close()
	if err := recordOrigin(target, beneath.Path(volume, sub)); err != nil {
		return err
	}
	return pinAt(f, target)
}

// openBelow opens a directory or file of a volume without ever leaving the volume.
func openBelow(volume, sub string) (*os.File, error) {
	root, err := os.OpenRoot(volume)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if _, err := root.Stat(sub); err != nil {
		return nil, err
	}
	f, err := openPath(root, sub)
	if err != nil {
		return nil, err
	}
	st, err := f.Stat()
	if err == nil && !st.IsDir() && !st.Mode().IsRegular() {
		err = errors.New("it is neither a directory nor a file")
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// openOrMake is openBelow, but creates a missing sub as a directory. created is the number of new directories, also after an error.
func openOrMake(volume, sub string) (f *os.File, created int, err error) {
	f, err = openBelow(volume, sub)
	if !errors.Is(err, os.ErrNotExist) {
		return f, 0, err
	}
	if created, err = makeBelow(volume, sub); err != nil {
		return nil, created, err
	}
	f, err = openBelow(volume, sub)
	return f, created, err
}

// openPath opens a path beneath root with O_PATH, which has no effect on a FIFO or device that a container has put
// there. os.Root cannot do that: with O_PATH, it opens a final symbolic link instead of following it.
func openPath(root *os.Root, path string) (*os.File, error) {
	dir, err := root.Open(".")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	for attempt := 1; ; attempt++ {
		fd, err := unix.Openat2(int(dir.Fd()), path, how)
		if err == nil {
			return os.NewFile(uintptr(fd), path), nil
		}
		// A rename or mount anywhere on the machine interrupts the resolution of "..".
		interrupted := errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR)
		if !interrupted || attempt == 128 {
			return nil, &os.PathError{Op: "open", Path: path, Err: err}
		}
	}
}

// maxNewDepth limits the levels of a subPath that has to be created. Each level is resolved from the volume's root.
const maxNewDepth = 32

// makeBelow creates the missing directories of a path with the mode of the volume's root, independent of the umask.
func makeBelow(volume, sub string) (created int, _ error) {
	parts := strings.Split(filepath.Clean(sub), string(filepath.Separator))
	if len(parts) > maxNewDepth {
		return 0, fmt.Errorf("the directory is missing and has more than %d levels; create it in an init container", maxNewDepth)
	}
	root, err := os.OpenRoot(volume)
	if err != nil {
		return 0, err
	}
	defer root.Close()
	top, err := root.Stat(".")
	if err != nil {
		return 0, err
	}
	mode := top.Mode() & (os.ModePerm | os.ModeSetgid | os.ModeSticky)
	for i := range parts {
		dir := strings.Join(parts[:i+1], "/")
		switch err := root.Mkdir(dir, 0o700); {
		case errors.Is(err, os.ErrExist):
		case err != nil:
			return created, err
		default:
			created++
			if err := errors.Join(inheritOwner(root, dir), root.Chmod(dir, mode)); err != nil {
				return created, err
			}
		}
	}
	return created, nil
}

// inheritOwner gives a new directory in a tmpfs the owner of the volume's root; see Empty.FirstID.
func inheritOwner(root *os.Root, dir string) error {
	var fs unix.Statfs_t
	var top unix.Stat_t
	if err := errors.Join(unix.Statfs(root.Name(), &fs), unix.Stat(root.Name(), &top)); err != nil {
		return err
	}
	inMemory := fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.HUGETLBFS_MAGIC
	if !inMemory || top.Uid == 0 {
		return nil
	}
	return root.Lchown(dir, int(top.Uid), int(top.Gid))
}

// clearAt removes what is mounted at target, and target itself.
func clearAt(target string) error {
	// First try without the mount table, because reading it for each of a pod's mounts takes quadratic time. That is safe: os.Remove
	// fails for a mount point, and for a directory that is not empty.
	_ = unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err := os.Remove(target); err == nil || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err := mounts.Detach(target); err != nil {
		return err
	}
	return os.RemoveAll(target)
}

// pinAt bind-mounts the file or directory f at target.
func pinAt(f *os.File, target string) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	if st.IsDir() {
		err = os.MkdirAll(target, 0o700)
	} else if err = os.MkdirAll(filepath.Dir(target), 0o700); err == nil {
		err = os.WriteFile(target, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if err := unix.Mount(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount at %s: %w", target, err)
	}
	return nil
}
