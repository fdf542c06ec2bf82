package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
)

// flagOf has the mount options that are flags; clear means that the option removes the flag.
var flagOf = map[string]struct {
	flag  uintptr
	clear bool
}{
	"defaults": {}, "rw": {unix.MS_RDONLY, true}, "ro": {unix.MS_RDONLY, false},
	"suid": {unix.MS_NOSUID, true}, "nosuid": {unix.MS_NOSUID, false}, "dev": {unix.MS_NODEV, true}, "nodev": {unix.MS_NODEV, false},
	"exec": {unix.MS_NOEXEC, true}, "noexec": {unix.MS_NOEXEC, false}, "sync": {unix.MS_SYNCHRONOUS, false},
	"async":   {unix.MS_SYNCHRONOUS, true},
	"dirsync": {unix.MS_DIRSYNC, false}, "atime": {unix.MS_NOATIME, true}, "noatime": {unix.MS_NOATIME, false},
	"diratime": {unix.MS_NODIRATIME, true}, "nodiratime": {unix.MS_NODIRATIME, false}, "relatime": {unix.MS_RELATIME, false},
	"norelatime": {unix.MS_RELATIME, true}, "strictatime": {unix.MS_STRICTATIME, false}, "lazytime": {unix.MS_LAZYTIME, false},
}

// restricted are the flags that a volume has unless its mount options remove them. With these flags, device files and
// set-user-ID programs that a pod leaves in a volume give no rights to the node or to other pods.
const restricted = unix.MS_NODEV | unix.MS_NOSUID

// parse splits mount options into flags and the file system's own options.
func parse(options []string) (flags uintptr, data string) {
	flags = restricted
	var own []string
	for _, list := range options {
		for o := range strings.SplitSeq(list, ",") {
			f, ok := flagOf[o]
			switch {
			case !ok && o != "":
				own = append(own, o)
			case f.clear:
				flags &^= f.flag
			default:
				flags |= f.flag
			}
		}
	}
	return flags, strings.Join(own, ",")
}

func mountDevice(device, dir, kind string, options []string) error {
	flags, data := parse(options)
	if err := unix.Mount(device, dir, kind, flags, data); err != nil {
		return fmt.Errorf("mount %s (%s) with options %q: %w", device, kind, strings.Join(options, ","), err)
	}
	return nil
}

// isMount reports whether something is mounted at dir.
func isMount(dir string) bool {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, dir, unix.AT_SYMLINK_NOFOLLOW, 0, &st)
	return err == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// unmount unmounts everything at dir. It is no error if nothing is mounted there.
func unmount(dir string) error {
	for isMount(dir) {
		if err := unix.Unmount(dir, unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	return nil
}

// bind mounts a directory at a pod's target. The mount keeps the restrictions of its source.
func bind(source, target string, v volumes.Persistent) error {
	if !isMount(target) {
		if err := os.MkdirAll(target, 0o750); err != nil {
			return err
		}
		if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("mount %s at %s: %w", source, target, err)
		}
	}
	flags, _ := parse(v.Options)
	flags &= restricted
	if v.ReadOnly {
		flags |= unix.MS_RDONLY
	}
	var st unix.Statfs_t
	err := unix.Statfs(target, &st)
	if err == nil {
		const same = restricted | unix.MS_RDONLY | unix.MS_NOEXEC | unix.MS_NOATIME | unix.MS_NODIRATIME
		err = unix.Mount("", target, "", unix.MS_REMOUNT|unix.MS_BIND|flags|uintptr(st.Flags)&same, "")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("restrict the mount at %s: %w", target, err), unmount(target))
	}
	return nil
}

// unbind removes a pod's target.
func unbind(v volumes.Persistent, target string) error {
	if !v.Block {
		if err := unmount(target); err != nil {
			return err
		}
	}
	if err := os.Remove(target); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// copyDevice creates a device file at target for the block device at path.
func copyDevice(path, target string) error {
	var want, have unix.Stat_t
	if err := unix.Stat(path, &want); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if want.Mode&unix.S_IFMT != unix.S_IFBLK {
		return fmt.Errorf("%s is not a block device, which volumeMode Block needs", path)
	}
	if unix.Lstat(target, &have) == nil {
		if have.Rdev == want.Rdev {
			return nil
		}
		if err := os.Remove(target); err != nil {
			return err
		}
	}
	if err := unix.Mknod(target, unix.S_IFBLK|0o660, int(want.Rdev)); err != nil {
		return fmt.Errorf("create the device file %s: %w", filepath.Base(target), err)
	}
	return nil
}
