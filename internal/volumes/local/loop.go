package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// attempts limits the search for a free loop device, which another program may take first.
const attempts = 64

// attach opens the loop device of an image, creating it if necessary, and reports whether the device
// already existed. An image never gets a second device, since two mounts would corrupt the file system.
// The kernel detaches the device after its last use, even if noded was killed.
func attach(image string) (dev *os.File, found bool, err error) {
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return nil, false, err
	}
	defer f.Close()
	if dev, err = attached(f); dev != nil || err != nil {
		return dev, dev != nil, err
	}
	if dev, err = temporaryLoop(f); err != nil {
		return nil, false, err
	}
	if err := keepSpace(dev); err != nil {
		return nil, false, fmt.Errorf("attach %s to a loop device: %w", image, errors.Join(err, dev.Close()))
	}
	return dev, false, nil
}

// temporaryLoop is like newLoop for a device that the kernel detaches after its last use. With direct I/O, the file's pages are
// not cached twice.
func temporaryLoop(f *os.File) (*os.File, error) {
	return newLoop(f, unix.LoopInfo64{Flags: unix.LO_FLAGS_DIRECT_IO | unix.LO_FLAGS_AUTOCLEAR})
}

// newLoop attaches a file to a free loop device, and returns the open device.
func newLoop(f *os.File, info unix.LoopInfo64) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("this machine has no loop devices: load the kernel module loop (modprobe loop): %w", err)
	}
	defer control.Close()
	cfg := unix.LoopConfig{Fd: uint32(f.Fd()), Size: blockSize, Info: info}
	copy(cfg.Info.File_name[:len(cfg.Info.File_name)-1], f.Name())
	for range attempts {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("find a free loop device: %w", err)
		}
		dev, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(dev.Fd()), &cfg); err == nil {
			return dev, nil
		}
		err = errors.Join(err, dev.Close())
		if !errors.Is(err, unix.EBUSY) {
			return nil, fmt.Errorf("attach %s to a loop device: %w", f.Name(), err)
		}
	}
	return nil, errors.New("find a free loop device: other programs keep taking them first")
}

// keepSpace disables discards, with which fstrim would release the image's reserved space.
func keepSpace(dev *os.File) error {
	return os.WriteFile(beneath.Join("/sys/block", filepath.Base(dev.Name()), "queue", "discard_max_bytes"), []byte("0"), 0)
}

// growLoop gives a loop device the size of its file.
func growLoop(dev *os.File) error {
	if err := unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return fmt.Errorf("set the size of %s: %w", dev.Name(), err)
	}
	return nil
}

// attached returns the loop device of an open image, or nil if the image is not attached.
func attached(image *os.File) (*os.File, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(image.Fd()), &st); err != nil {
		return nil, err
	}
	files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		name := filepath.Base(filepath.Dir(filepath.Dir(file)))
		if b, err := os.ReadFile(file); err != nil || !strings.Contains(string(b), filepath.Base(image.Name())) {
			continue // detached meanwhile, or another program's
		}
		dev, err := os.OpenFile("/dev/"+name, os.O_RDWR, 0)
		if err != nil {
			continue
		}
		// While the device is open, its backing file cannot change.
		info, err := unix.IoctlLoopGetStatus64(int(dev.Fd()))
		if err == nil && info.Device == st.Dev && info.Inode == st.Ino {
			return dev, nil
		}
		if err := dev.Close(); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
