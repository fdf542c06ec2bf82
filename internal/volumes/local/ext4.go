package local

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes"
)

// blockSize is the size of the file systems' blocks, in bytes.
const blockSize = 4096

// programDirs are searched for file system tools that are not in the PATH.
var programDirs = []string{"/usr/sbin", "/sbin", "/usr/bin", "/bin"}

// run runs a program and returns its exit code and output. of names the package to install if the program is missing.
func run(ctx context.Context, of, name string, args ...string) (int, string, error) {
	path, err := exec.LookPath(name)
	for _, dir := range programDirs {
		if err != nil {
			path, err = exec.LookPath(dir + "/" + name)
		}
	}
	if err != nil {
		return 0, "", fmt.Errorf("this node lacks the program %s: install the package %s (apt install %[2]s)", name, of)
	}
	out, err := exec.CommandContext(ctx, path, args...).CombinedOutput() // the program is found above
	text := strings.TrimSpace(string(out))
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && failed.Exited() {
		return failed.ExitCode(), text, nil
	}
	if err != nil {
		err = errors.Join(fmt.Errorf("run %s: %w", name, err), ctx.Err())
	}
	return 0, text, err
}

// format creates the file system in a new image, which contains only zeros. It writes little, and
// reserves no blocks for root.
func format(ctx context.Context, image string) error {
	code, out, err := run(ctx, "e2fsprogs", "mke2fs", "-q", "-F", "-t", "ext4", "-b", "4096", "-i", "16384", "-m", "0",
		"-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", image)
	if err == nil && code != 0 {
		err = fmt.Errorf("mke2fs: %s", out)
	}
	return err
}

// repair checks the file system of an image's unmounted device. The check is fast unless the kernel has
// recorded an error.
func repair(ctx context.Context, image, device string, options ...string) error {
	code, out, err := run(ctx, "e2fsprogs", "e2fsck", append(options, "-p", device)...)
	if err == nil && code > 1 { // 1: repaired
		err = fmt.Errorf("the volume's file system is damaged: stop its pods, copy the file %s on this node, and run "+
			"`e2fsck -fy %[1]s`; or restore a backup with `wherry restore`: %s", image, out)
	}
	return err
}

// resizeUnmounted grows the file system of a device that is not mounted to the size of the device.
func resizeUnmounted(ctx context.Context, image, device string) error {
	if err := repair(ctx, image, device, "-f"); err != nil { // which resize2fs requires
		return err
	}
	code, out, err := run(ctx, "e2fsprogs", "resize2fs", device)
	if err == nil && code != 0 {
		err = fmt.Errorf("resize2fs: %s", out)
	}
	return err
}

// resizeFS is the ioctl EXT4_IOC_RESIZE_FS.
const resizeFS = 0x40086610

// resizeMounted grows a mounted file system to size bytes.
func resizeMounted(dir string, size int64) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	blocks := uint64(size / blockSize)
	_, _, e := unix.Syscall(unix.SYS_IOCTL, f.Fd(), resizeFS, uintptr(unsafe.Pointer(&blocks)))
	switch e {
	case 0:
		return nil
	case unix.EPERM:
		return fmt.Errorf("noded lacks the capability CAP_SYS_RESOURCE, so the volume grows only while no pod uses it: "+
			"scale its workload to 0, wait until the pods are gone, and scale it back: %w", e)
	default:
		return fmt.Errorf("grow the file system at %s: %w", dir, e)
	}
}

// sizeOf reads the size of the file system on a device, in bytes, from its superblock.
func sizeOf(dev *os.File) (int64, error) {
	const superblock, low, high = 1024, 4, 0x150
	b := make([]byte, 1024)
	if _, err := dev.ReadAt(b, superblock); err != nil {
		return 0, err
	}
	blocks := uint64(binary.LittleEndian.Uint32(b[high:]))<<32 | uint64(binary.LittleEndian.Uint32(b[low:]))
	return int64(blocks) * blockSize, nil
}

// usage measures the file system at a path.
func usage(path string) (volumes.Stats, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return volumes.Stats{}, err
	}
	return volumes.Stats{
		Capacity: int64(st.Blocks) * st.Bsize, Available: int64(st.Bavail) * st.Bsize, Used: int64(st.Blocks-st.Bfree) * st.Bsize,
		Inodes: int64(st.Files), InodesFree: int64(st.Ffree), InodesUsed: int64(st.Files - st.Ffree),
	}, nil
}

// hasErrors reports whether the kernel has recorded an error of the file system at a path since its last repair, such as a failed write
// to its journal.
func hasErrors(path string) bool {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return false
	}
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return false
	}
	count, err := os.ReadFile(beneath.Join("/sys/fs/ext4", filepath.Base(device), "errors_count"))
	return err == nil && string(count) != "0\n"
}

// Damage checks the file system in an image that Reader.Read has returned, and returns what is wrong with it, or "". It changes
// only what the next mount would change too.
func Damage(ctx context.Context, image *os.File) (string, error) {
	const (
		superblock                     = 1024
		magicAt, magic                 = 0x38, 0xef53
		stateAt, hasErrors             = 0x3a, 2
		incompatibleAt, needsRecovery  = 0x60, 4
		readOnlyCompatibleAt, orphaned = 0x64, 0x10000
		lastOrphanAt                   = 0xe8
	)
	b := make([]byte, 1024)
	le := binary.LittleEndian
	if _, err := image.ReadAt(b, superblock); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	switch {
	case le.Uint16(b[magicAt:]) != magic:
		return "it has no superblock", nil
	case le.Uint16(b[stateAt:])&hasErrors != 0:
		return "the kernel has found errors", nil
	}
	if used, err := isAttached(image); used || err != nil { // still mounted in a container that sees the node's mounts
		return "", err
	}
	if replica, err := hasMetadata(filepath.Dir(image.Name())); replica || err != nil { // nothing may write below DRBD
		return "", err
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), image.Fd()) // a copy has no name
	// After a power cut, or with open files that were deleted, a sound file system looks damaged until it is recovered.
	if le.Uint32(b[incompatibleAt:])&needsRecovery|le.Uint32(b[readOnlyCompatibleAt:])&orphaned|le.Uint32(b[lastOrphanAt:]) != 0 {
		if _, _, err := run(context.WithoutCancel(ctx), "e2fsprogs", "e2fsck", "-p", "-E", "journal_only", path); err != nil {
			return "", err
		}
	}
	code, out, err := run(ctx, "e2fsprogs", "e2fsck", "-f", "-n", path)
	if err != nil || code == 0 {
		return "", err
	}
	return "e2fsck: " + out[:min(len(out), 500)], nil
}

// hasNoFiles reports whether an image certainly has an empty file system. The superblock counts the inodes correctly only
// after a clean unmount.
func hasNoFiles(image string) bool {
	const (
		start, size = 1024, 1024
		// The offsets of the fields.
		inodes, freeInodes, magic, state, firstInode, incompatible, orphanFile = 0x0, 0x10, 0x38, 0x3a, 0x54, 0x60, 0x280

		ext4Magic, clean, needsRecovery = 0xef53, 1, 0x4
	)
	f, err := os.Open(image)
	if err != nil {
		return false
	}
	defer f.Close()
	super := make([]byte, size)
	if _, err := f.ReadAt(super, start); err != nil {
		return false
	}
	short := func(at int) uint16 { return binary.LittleEndian.Uint16(super[at:]) }
	long := func(at int) uint32 { return binary.LittleEndian.Uint32(super[at:]) }
	if short(magic) != ext4Magic || short(state) != clean || long(incompatible)&needsRecovery != 0 {
		return false
	}
	own := long(firstInode) - 1
	if long(orphanFile) != 0 {
		own++
	}
	return long(inodes)-long(freeInodes) == own
}
