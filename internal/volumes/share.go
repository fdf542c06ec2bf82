package volumes

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Share creates a directory and makes it a mount whose changes propagate between the node and containers, so that the node
// sees the volumes that drivers in containers mount there.
func Share(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	own, err := isMount(dir)
	if err == nil && !own {
		// Leave the parent mount's peer group, to which the volume mounts would otherwise propagate.
		err = errors.Join(unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""), unix.Mount("", dir, "", unix.MS_PRIVATE, ""))
	}
	if err == nil {
		err = unix.Mount("", dir, "", unix.MS_SHARED, "")
	}
	if err != nil {
		return fmt.Errorf("make %s a shared mount: %w", dir, err)
	}
	return nil
}

// Unshare undoes Share. It also unmounts everything below the directory. A file system that was mounted there before stays.
func Unshare(dir string) error {
	own, err := isShared(dir)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err == nil && own {
		err = unix.Unmount(dir, unix.MNT_DETACH)
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// isShared reports whether dir is bind-mounted onto itself, as Share leaves it.
func isShared(dir string) (bool, error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return false, err
	}
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return false, err
	}
	byID := map[int]*mountinfo.Info{}
	var top *mountinfo.Info
	for _, m := range mounts {
		byID[m.ID] = m
		if m.Mountpoint == dir {
			top = m
		}
	}
	if top == nil || byID[top.Parent] == nil {
		return false, nil
	}
	under := byID[top.Parent]
	below, err := filepath.Rel(under.Mountpoint, dir)
	return top.Major == under.Major && top.Minor == under.Minor && top.Root == beneath.Path(under.Root, below), err
}

func isMount(dir string) (bool, error) {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, dir, 0, unix.STATX_BASIC_STATS, &st); err != nil {
		return false, err
	}
	return st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0, nil
}
