package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// pinDevices keeps the block devices among paths open until the shim ends. A container's device rule names a number,
// which the kernel gives to another disk once the device has been removed and nobody has it open.
func (s *server) pinDevices(paths []string) error {
	for _, path := range paths {
		var st syscall.Stat_t
		if err := syscall.Stat(path, &st); err != nil {
			return shim.Errorf(shim.KindInvalid, "device %s: %v", path, err)
		}
		if st.Mode&syscall.S_IFMT != syscall.S_IFBLK { // opening a character device can have side effects
			continue
		}
		f, err := openBlock(st.Rdev)
		if err != nil {
			return shim.Errorf(shim.KindInvalid, "device %s: %v", path, err)
		}
		if _, open := s.devices.LoadOrStore(st.Rdev, f); open {
			f.Close()
		}
	}
	return nil
}

// openBlock opens a block device by its name in /dev. Other device files may be on a file system with the flag nodev.
func openBlock(number uint64) (*os.File, error) {
	major := number >> 8 & 0xfff
	minor := number&0xff | number>>12&0xfff00
	name, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", major, minor))
	if err != nil {
		return nil, err
	}
	return os.OpenFile("/dev/"+strings.ReplaceAll(filepath.Base(name), "!", "/"), os.O_RDONLY|syscall.O_NONBLOCK, 0)
}
