package testbed

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// fiThaw is the ioctl FITHAW of linux/fs.h.
const fiThaw = 0xc0045878

// loopFileSystem is an active file system on a loop device.
type loopFileSystem struct {
	kind   string
	device *os.File // while it is open, the device keeps its image
	number uint64   // of the device
	image  fileID
	name   string // the base name of the image
}

type fileID struct{ device, inode uint64 }

// thawFileSystems thaws the disk of the host in dir, and the images on that disk or below the host's /var/lib/wherry.
//
// The kernel keeps a frozen file system and its loop device after the last unmount. So the search starts from the devices and
// not from the host's mounts, which may be gone. It also finds the volumes that noded mounts outside any namespace.
func thawFileSystems(dir string) {
	all := loopFileSystems()
	defer func() {
		for _, l := range all {
			l.device.Close()
		}
	}()
	if len(all) == 0 {
		return
	}
	// Outer file systems come first: a thaw writes to the image.
	for own := withImageIn(all, dir); len(own) > 0; own = own[1:] {
		own[0].thaw()
		for _, l := range all {
			if l.image.device == own[0].number {
				own = append(own, l)
			}
		}
	}
}

// withImageIn selects the file systems whose image is a file of the host in dir. It compares inodes, because the path that the
// kernel reports for an image is the same on every host.
func withImageIn(all []loopFileSystem, dir string) (own []loopFileSystem) {
	visit := func(path string, d fs.DirEntry, err error) error {
		if err != nil || !slices.ContainsFunc(all, func(l loopFileSystem) bool { return l.name == d.Name() }) {
			return nil //nolint:nilerr // a host has either a disk or a data directory
		}
		var stat unix.Stat_t
		if unix.Lstat(path, &stat) == nil {
			for _, l := range all {
				if l.image == (fileID{stat.Dev, stat.Ino}) {
					own = append(own, l)
				}
			}
		}
		return nil
	}
	for _, root := range []string{diskImage, "data"} {
		_ = filepath.WalkDir(filepath.Join(dir, root), visit)
	}
	return own
}

// loopFileSystems opens the machine's loop devices that have an active file system. It skips devices that are detached meanwhile.
func loopFileSystems() (all []loopFileSystem) {
	for _, kind := range []string{ext4, xfs} {
		active, _ := filepath.Glob("/sys/fs/" + kind + "/loop*") // the pattern is valid
		for _, path := range active {
			if l, err := openLoop(filepath.Base(path), kind); err == nil {
				all = append(all, l)
			}
		}
	}
	return all
}

func openLoop(name, kind string) (l loopFileSystem, err error) {
	device, err := os.Open("/dev/" + name)
	if err != nil {
		return l, err
	}
	defer func() {
		if err != nil {
			device.Close()
		}
	}()
	var stat unix.Stat_t
	if err := unix.Fstat(int(device.Fd()), &stat); err != nil {
		return l, err
	}
	info, err := unix.IoctlLoopGetStatus64(int(device.Fd()))
	if err != nil {
		return l, err
	}
	image, err := os.ReadFile("/sys/block/" + name + "/loop/backing_file")
	if err != nil {
		return l, err
	}
	return loopFileSystem{
		kind:   kind,
		device: device,
		number: stat.Rdev,
		image:  fileID{info.Device, info.Inode},
		name:   filepath.Base(strings.TrimSuffix(string(image), "\n")),
	}, nil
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
	if err := unix.FsconfigSetString(config, "source", l.device.Name()); err != nil {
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
