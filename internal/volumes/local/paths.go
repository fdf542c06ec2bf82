package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes"
)

// PathsName is the name of Paths. In-tree volumes of Kubernetes have no driver name of their own.
const PathsName = "kubernetes.io/local-volume"

// Paths provides directories and block devices that an administrator has prepared; a volume's handle is
// the path. A block device gets a file system if it is empty.
type Paths struct{}

// Stage implements volumes.Driver.
func (Paths) Stage(ctx context.Context, v volumes.Persistent, dir string, _ volumes.User) error {
	if !filepath.IsAbs(v.Handle) { // programs could take it for an option
		return fmt.Errorf("local.path %q must be absolute", v.Handle)
	}
	st, err := os.Stat(v.Handle)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("path %q does not exist", v.Handle)
	} else if err != nil {
		return err
	}
	if st.IsDir() && len(v.Options) > 0 {
		return fmt.Errorf("path %q is a directory, which cannot have mount options; remove spec.mountOptions", v.Handle)
	}
	if v.Block || st.IsDir() || isMount(dir) {
		return nil
	}
	if st.Mode()&os.ModeDevice == 0 || st.Mode()&os.ModeCharDevice != 0 {
		return fmt.Errorf("path %q is neither a directory nor a block device", v.Handle)
	}
	kind := cmp.Or(v.FSType, "ext4")
	if beneath.Check(kind) != nil { // it is part of a program's name
		return fmt.Errorf("fsType %q is not the name of a file system, such as ext4", kind)
	}
	switch has, err := contentOf(ctx, v.Handle); {
	case err != nil:
		return err
	case has == "" && v.ReadOnly:
		return fmt.Errorf("%s has no file system, and a read-only volume cannot be formatted", v.Handle)
	case has == "":
		if err := checkBlank(v.Handle, kind); err != nil {
			return err
		}
		if err := formatAs(ctx, v.Handle, kind); err != nil {
			return err
		}
	case has != kind:
		return fmt.Errorf("%s contains %s, but the volume's fsType is %s", v.Handle, has, kind)
	}
	return mountDevice(v.Handle, dir, kind, v.Options)
}

// contentOf returns the type of the file system on a device, or what else blkid finds there; "" means
// that the device is empty.
func contentOf(ctx context.Context, device string) (string, error) {
	code, out, err := run(ctx, "util-linux", "blkid", "-p", "-o", "export", "-s", "TYPE", "-s", "PTTYPE", device)
	const nothing = 2
	switch {
	case err != nil:
		return "", err
	case code == nothing:
		return "", nil
	case code != 0:
		return "", fmt.Errorf("find out what %s contains: blkid: %s", device, out)
	}
	for line := range strings.Lines(out) {
		if kind, ok := strings.CutPrefix(strings.TrimSpace(line), "TYPE="); ok {
			return kind, nil
		}
	}
	return "a partition table", nil
}

// blankSize is how many bytes at the start of a device must be zero for it to count as empty. They include the first
// backup superblocks of ext4 and btrfs.
const blankSize = 256 << 20

// checkBlank returns an error unless a device is empty. blkid also finds nothing on a device that cannot be read, or whose
// file system has lost its superblock.
func checkBlank(device, kind string) error {
	f, err := os.Open(device)
	if err != nil {
		return err
	}
	defer f.Close()
	b := make([]byte, 1<<20)
	for range blankSize / len(b) {
		n, err := io.ReadFull(f, b)
		switch {
		case bytes.Count(b[:n], []byte{0}) < n:
			return fmt.Errorf("%s has no file system but is not empty, so it is not formatted: repair its file system with fsck, "+
				"or run mkfs.%s on it if nobody needs its content", device, kind)
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil
		case err != nil:
			return err
		}
	}
	return nil
}

func formatAs(ctx context.Context, device, kind string) error {
	args := []string{device}
	if strings.HasPrefix(kind, "ext") {
		args = []string{"-F", "-m", "0", device}
	}
	of := map[string]string{"xfs": "xfsprogs", "btrfs": "btrfs-progs"}[kind]
	code, out, err := run(ctx, cmp.Or(of, "e2fsprogs"), "mkfs."+kind, args...)
	if err == nil && code != 0 {
		err = fmt.Errorf("mkfs.%s: %s", kind, out)
	}
	return err
}

// Unstage implements volumes.Driver.
func (Paths) Unstage(_ context.Context, v volumes.Persistent, dir string) error {
	if v.Block {
		return nil
	}
	return unmount(dir)
}

// Publish implements volumes.Driver. Only the first pod's fsGroup is applied: a second group would
// take the files from the first pod.
func (Paths) Publish(ctx context.Context, v volumes.Persistent, dir, target string, u volumes.User) error {
	if v.Block {
		return copyDevice(v.Handle, target)
	}
	source := v.Handle
	if isMount(dir) {
		source = dir
	}
	if err := bind(source, target, v); err != nil {
		return err
	}
	if u.FSGroup == nil || v.ReadOnly || u.Shared {
		return nil
	}
	return volumes.SetGroup(ctx, target, *u.FSGroup, u.FSGroupAlways)
}

// Unpublish implements volumes.Driver.
func (Paths) Unpublish(_ context.Context, v volumes.Persistent, target string) error {
	return unbind(v, target)
}

// Expand implements volumes.Driver. The administrator enlarges the disk; Expand grows only a file system that Stage has mounted.
func (p Paths) Expand(ctx context.Context, v volumes.Persistent, dir, target string) (int64, error) {
	if !v.Block && !isMount(dir) {
		return v.Size, nil
	}
	kind := cmp.Or(v.FSType, "ext4")
	mounted := !v.Block
	v.Block = true
	device, err := p.Stats(ctx, v, target)
	if err != nil {
		return 0, err
	}
	if device.Capacity < v.Size {
		return 0, fmt.Errorf("%s has %d bytes, but the volume's capacity is %d: enlarge the device", v.Handle, device.Capacity, v.Size)
	}
	if mounted {
		err = growAs(ctx, v.Handle, dir, kind)
	}
	return v.Size, err
}

// growAs grows a mounted file system to the size of its device.
func growAs(ctx context.Context, device, dir, kind string) error {
	var command []string // the package, the program and its arguments
	switch kind {
	case "ext3", "ext4":
		command = []string{"e2fsprogs", "resize2fs", device}
	case "xfs":
		command = []string{"xfsprogs", "xfs_growfs", "-d", dir}
	case "btrfs":
		command = []string{"btrfs-progs", "btrfs", "filesystem", "resize", "max", dir}
	default:
		return fmt.Errorf("a file system of the type %s cannot be grown; supported: ext3, ext4, xfs, btrfs", kind)
	}
	code, out, err := run(ctx, command[0], command[1], command[2:]...)
	if err == nil && code != 0 {
		err = fmt.Errorf("%s: %s", command[1], out)
	}
	return err
}

// Stats implements volumes.Driver.
func (Paths) Stats(_ context.Context, v volumes.Persistent, target string) (volumes.Stats, error) {
	if !v.Block {
		return usage(target)
	}
	f, err := os.Open(v.Handle)
	if err != nil {
		return volumes.Stats{}, err
	}
	defer f.Close()
	size, err := f.Seek(0, unix.SEEK_END)
	return volumes.Stats{Capacity: size}, err
}
