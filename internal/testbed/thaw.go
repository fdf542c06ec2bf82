package testbed

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// fiThaw is the ioctl FITHAW of linux/fs.h.
const fiThaw = 0xc0045878

// loopFileSystem is an active file system on a loop device.
type loopFileSystem struct {
	kind, device string
	// image is the path of the image on its host. It is the same on every host, so it can only rule an image out.
	image string
}

// thawFileSystems thaws the disk of the host in dir, and the images on that disk or below the host's /var/lib/wherry.
//
// The kernel keeps a frozen file system and its loop device after the last unmount. So the search starts from the devices and
// not from the host's mounts, which may be gone. It also finds the volumes that noded mounts outside any namespace.
//
// An open device cannot be detached, which would disturb its owner. So the search opens few devices, and closes each at once.
func thawFileSystems(dir string) {
	all := loopFileSystems()
	if len(all) == 0 {
		return
	}
	visit := func(path string, _ fs.DirEntry, _ error) error { // a host has either a disk or a data directory
		for _, l := range all {
			if lastElements(l.image) != lastElements(path) {
				continue
			}
			device, isOwn := l.thawIf(func(image *unix.LoopInfo64) bool { return isFile(image, path) })
			if isOwn && filepath.Base(path) == diskImage { // the disk comes first, because a thaw writes to the image
				thawImagesOn(device, all)
			}
		}
		return nil
	}
	for _, root := range []string{diskImage, "data"} {
		_ = filepath.WalkDir(filepath.Join(dir, root), visit) // visit returns no error
	}
}

// lastElements returns the names of a file and of its directory.
func lastElements(path string) [2]string {
	return [2]string{filepath.Base(filepath.Dir(path)), filepath.Base(path)}
}

func isFile(image *unix.LoopInfo64, path string) bool {
	var stat unix.Stat_t
	return unix.Lstat(path, &stat) == nil && stat.Dev == image.Device && stat.Ino == image.Inode
}

// thawImagesOn thaws the file systems whose images are on the device with a number.
func thawImagesOn(disk uint64, all []loopFileSystem) {
	for _, l := range all {
		l.thawIf(func(image *unix.LoopInfo64) bool { return image.Device == disk })
	}
}

// loopFileSystems lists the machine's loop devices that have an active file system. It skips devices that are detached meanwhile.
func loopFileSystems() (all []loopFileSystem) {
	for _, kind := range []string{ext4, xfs} {
		active, _ := filepath.Glob("/sys/fs/" + kind + "/loop*") // the pattern is valid
		for _, path := range active {
			name := filepath.Base(path)
			if image, err := os.ReadFile("/sys/block/" + name + "/loop/backing_file"); err == nil {
				all = append(all, loopFileSystem{kind: kind, device: "/dev/" + name, image: strings.TrimSuffix(string(image), "\n")})
			}
		}
	}
	return all
}

// thawIf thaws the file system if its image satisfies a condition, and then returns the device's number and true.
func (l loopFileSystem) thawIf(selected func(image *unix.LoopInfo64) bool) (uint64, bool) {
	fd, err := unix.Open(l.device, unix.O_RDONLY|unix.O_CLOEXEC, 0) // while it is open, the device keeps its image
	if err != nil {
		return 0, false
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	image, err := unix.IoctlLoopGetStatus64(fd)
	if err != nil || !selected(image) || unix.Fstat(fd, &stat) != nil {
		return 0, false
	}
	l.thaw()
	return stat.Rdev, true
}

// thaw thaws the file system if it is frozen. It ignores errors: a damaged file system must not prevent a power-off.
func (l loopFileSystem) thaw() {
	mount, err := l.mount("rw")
	if err != nil { // a further mount must have the mode of the first
		mount, err = l.mount("ro")
	}
	if err != nil {
		return
	}
	defer unix.Close(mount)
	if root, err := unix.Openat(mount, ".", unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
		_ = unix.IoctlSetInt(root, fiThaw, 0)
		unix.Close(root)
	}
}

// mount returns the descriptor of a mount that is in no namespace and ends when the descriptor is closed.
func (l loopFileSystem) mount(mode string) (int, error) {
	config, err := unix.Fsopen(l.kind, unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(config)
	if err := unix.FsconfigSetString(config, "source", l.device); err != nil {
		return 0, err
	}
	if err := unix.FsconfigSetFlag(config, mode); err != nil {
		return 0, err
	}
	if err := unix.FsconfigCreate(config); err != nil {
		return 0, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
}
