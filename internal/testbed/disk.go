package testbed

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// The values of Options.FileSystem.
const (
	ext4 = "ext4"
	xfs  = "xfs"
)

// The smallest values of Options.Disk.
const (
	minDisk    = 16 << 20
	minXFSDisk = 300 << 20 // mkfs.xfs refuses less
)

// diskImage is the file in a host's directory that contains its /var, if the testbed has Options.Disk.
const diskImage = "disk.img"

func validateDisk(size int64, fileSystem string) error {
	switch {
	case !slices.Contains([]string{"", ext4, xfs}, fileSystem):
		return fmt.Errorf("invalid file system %q: use %s or %s", fileSystem, ext4, xfs)
	case size == 0 && fileSystem != "":
		return fmt.Errorf("the file system %s needs a disk: add a size, such as --disk 512Mi", fileSystem)
	case fileSystem == xfs && size < minXFSDisk:
		return fmt.Errorf("a host's disk must have at least %d MiB for XFS, not %d bytes: raise --disk, or use ext4", minXFSDisk>>20, size)
	case size != 0 && size < minDisk:
		return fmt.Errorf("a host's disk must have at least %d MiB, not %d bytes: raise --disk", minDisk>>20, size)
	}
	return nil
}

// makeDisk creates a host's file system unless it exists. No blocks are reserved for root: the daemons run as root,
// and would never find the disk full.
func (e *emulator) makeDisk(ctx context.Context, host string, size int64, fileSystem string) error {
	image := e.files.hostPath(host, diskImage)
	if _, err := os.Stat(image); err == nil {
		return awaitUnmounted(ctx, image)
	}
	if err := format(ctx, image+".new", size, fileSystem); err != nil {
		return fmt.Errorf("create the disk of %s: %w", host, err)
	}
	return os.Rename(image+".new", image)
}

// format creates a sparse image with an empty file system.
func format(ctx context.Context, image string, size int64, fileSystem string) error {
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, size)); err != nil {
		return err
	}
	pkg := "e2fsprogs"
	cmd := exec.CommandContext(ctx, "mkfs.ext4", "-qF", "-T", "default", "-m", "0", "-e", "remount-ro", image)
	if fileSystem == xfs {
		pkg = "xfsprogs"
		cmd = exec.CommandContext(ctx, "mkfs.xfs", "-qf", "-m", "reflink=1", image)
	}
	if errors.Is(cmd.Err, exec.ErrNotFound) {
		return fmt.Errorf("%w; install the package %s", cmd.Err, pkg)
	}
	return tool(cmd)
}

// awaitUnmounted waits until the kernel has released an image after a power-off. Mounting it sooner would revive the former
// mount, with its errors.
func awaitUnmounted(ctx context.Context, image string) error {
	ctx, cancel := context.WithTimeout(ctx, offTimeout)
	defer cancel()
	for {
		out, err := exec.CommandContext(ctx, "losetup", "--associated", image).Output()
		if err == nil && len(out) == 0 {
			return nil
		}
		if err != nil || !wake.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("wait until %s has no loop device: %w", image, cmp.Or(err, ctx.Err()))
		}
	}
}

// detachLoops detaches the loop devices that the programs of ended hosts have left on their disks, as CSI drivers do. Such a
// device would keep its disk's space until the machine reboots. Devices with the flag autoclear go by themselves.
func (e *emulator) detachLoops(ctx context.Context) error {
	images, err := filepath.Glob(e.files.hostPath("*", diskImage))
	if len(images) == 0 {
		return err
	}
	out, err := exec.CommandContext(ctx, "losetup", "--noheadings", "--output=NAME,AUTOCLEAR,MAJ:MIN,BACK-MAJ:MIN,BACK-FILE").Output()
	if err != nil {
		return fmt.Errorf("list the loop devices: %w", err)
	}
	var disks []string               // the numbers of the hosts' disks
	lasting := map[string][]string{} // the devices without autoclear, by the number of the disk that has their file
	for line := range strings.Lines(string(out)) {
		switch column := strings.Fields(line); {
		case len(column) < 5:
		case slices.Contains(images, column[4]):
			disks = append(disks, column[2])
		case column[1] == "0":
			lasting[column[3]] = append(lasting[column[3]], column[0])
		}
	}
	for _, disk := range disks {
		for _, device := range lasting[disk] {
			err = errors.Join(err, tool(exec.CommandContext(ctx, "losetup", "--detach", device)))
		}
	}
	return err
}

// mountDisk mounts the file system of the host in dir, and returns the directory that contains the host's /var: the
// mount point, or dir if the host has no file system. The mount and its loop device end with the host.
func mountDisk(dir, fileSystem string) (string, error) {
	image := filepath.Join(dir, diskImage)
	target := filepath.Join(dir, "disk")
	if _, err := os.Stat(image); errors.Is(err, fs.ErrNotExist) {
		return dir, nil
	}
	options := "loop,X-mount.mkdir"
	if fileSystem != xfs {
		options += ",noinit_itable"
	}
	//nolint:noctx // a mount must not be cut short
	return target, tool(exec.Command("mount", "--no-mtab", "-t", cmp.Or(fileSystem, ext4), "-o", options, image, target))
}

// tool runs a program of the machine. The error contains the program's output.
func tool(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd.Args[0], err, bytes.TrimSpace(out))
	}
	return nil
}
