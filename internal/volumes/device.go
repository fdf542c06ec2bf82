package volumes

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// checkDevice returns an error unless a pod may have the block device at path. A loop device is never safe: every
// program that can open it can detach it, without any capability. The kernel then gives its number to the next volume of
// the node, while the pod still has the device file and the right to open that number.
func checkDevice(path string) error {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return &os.PathError{Op: "stat", Path: path, Err: err}
	}
	if st.Mode&unix.S_IFMT != unix.S_IFBLK {
		return fmt.Errorf("%s is not a block device, which volumeMode Block needs", path)
	}
	name, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev)))
	if err != nil {
		return fmt.Errorf("find the volume's block device: %w", err)
	}
	if strings.Contains(name, "/block/loop") { // also a partition, through which its device can be detached
		return fmt.Errorf("the volume is a loop device, through which a pod could reach other volumes: " +
			"use volumeMode Filesystem, or a disk, a partition or a logical volume")
	}
	return nil
}
