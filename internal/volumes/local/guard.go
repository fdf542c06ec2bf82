package local

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes"
)

// A program that can open a loop device can detach it, without any capability. The kernel then gives the device's number, and so the
// volume's path, to the next volume of the node. But while a device has another user, the kernel only sets its flag autoclear.
// A guard is that other user: an empty loop device on top of the volume's device. It lasts while noded restarts.

// LoopGuard implements volumes.LoopGuard.
type LoopGuard struct{}

// Add keeps the device at path attached until Remove, if it is a loop device.
func (LoopGuard) Add(path string) error {
	return withLoop(path, func(dev, guard *os.File) error {
		if guard != nil { // if another program had the guard open during Remove, it is about to go
			return keep(guard)
		}
		switch info, err := unix.IoctlLoopGetStatus64(int(dev.Fd())); {
		case err != nil:
			return fmt.Errorf("the loop device %s has no file: attach the volume's file with losetup: %w", dev.Name(), err)
		case info.Flags&unix.LO_FLAGS_AUTOCLEAR != 0:
			return fmt.Errorf("%s is a temporary loop device, which may belong to another volume: attach a file with losetup", dev.Name())
		case info.Offset != 0, info.Sizelimit != 0, info.Flags&unix.LO_FLAGS_READ_ONLY != 0,
			filepath.Base(dev.Name()) != fmt.Sprint("loop", info.Number):
			return fmt.Errorf("%s is a read-only loop device or a part of a file, and a pod could change that: attach a whole file",
				dev.Name())
		}
		guard, err := newLoop(dev, unix.LoopInfo64{Sizelimit: 1}) // less than a sector, so that udev finds no second copy of the data
		if err != nil {
			return err
		}
		return guard.Close()
	})
}

// Remove reverts Add, and the pods' requests to detach the device.
func (LoopGuard) Remove(path string) error {
	err := withLoop(path, func(dev, guard *os.File) error {
		if guard == nil {
			return nil
		}
		if err := keep(dev); err != nil {
			return err
		}
		return os.NewSyscallError("detach the guard of "+path, unix.IoctlSetInt(int(guard.Fd()), unix.LOOP_CLR_FD, 0))
	})
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

// keep cancels the requests to detach a loop device.
func keep(dev *os.File) error {
	info, err := unix.IoctlLoopGetStatus64(int(dev.Fd()))
	if err == nil && info.Flags&unix.LO_FLAGS_AUTOCLEAR != 0 {
		info.Flags &^= unix.LO_FLAGS_AUTOCLEAR
		err = unix.IoctlLoopSetStatus64(int(dev.Fd()), info)
	}
	return os.NewSyscallError("keep "+dev.Name()+" attached", err)
}

// withLoop calls do if path is a loop device. guard is nil if the device has no guard.
func withLoop(path string, do func(dev, guard *os.File) error) error {
	name, err := volumes.LoopName(path)
	if name == "" {
		return err
	}
	dev, err := os.Open("/dev/" + name) // the guard is found by this file, whereas each pod has its own path
	if err != nil {
		return err
	}
	defer dev.Close()
	guard, err := attached(dev)
	if err != nil {
		return err
	}
	if guard != nil {
		defer guard.Close()
	}
	return do(dev, guard)
}
