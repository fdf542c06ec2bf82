package volumes

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// LoopGuard is implemented by drivers that keep a loop device attached, whatever a pod does with it. Only these drivers may give
// loop devices to pods: every program that can open a loop device can detach it, and the next volume then gets its number.
type LoopGuard interface{ GuardsLoops() }

// checkDevice returns an error unless a pod may have the device that d has published at path.
func checkDevice(d Driver, path string) error {
	if st, err := os.Stat(path); err != nil {
		return err
	} else if st.Mode().Type() != os.ModeDevice {
		return fmt.Errorf("%s is not a block device, which volumeMode Block needs", path)
	}
	loop, err := IsLoop(path)
	if _, guarded := d.(LoopGuard); loop && !guarded {
		return errors.New("the volume is a loop device, through which a pod could reach other volumes: " +
			"use volumeMode Filesystem, or a disk, a partition or a logical volume")
	}
	return err
}

// IsLoop reports whether path is a loop device, or a partition of a loop device.
func IsLoop(path string) (bool, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return false, err
	}
	name, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev)))
	if err != nil {
		return false, fmt.Errorf("find the volume's block device: %w", err)
	}
	return strings.Contains(name, "/block/loop"), nil
}
