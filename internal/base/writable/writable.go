// Package writable tells why a file system does not accept writes, without writing to it.
package writable

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// Check returns an error, with the remedy, if the file system of an existing regular file is read-only or has shut down.
// Other errors are ignored, since they say nothing about the file system.
//
// It opens the file for writing. The flags of the mount would not do: after an error, ext4 since Linux 6.12 and XFS
// refuse writes but remain mounted read-write.
func Check(file string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err == nil {
		err = f.Close()
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok && (path.Err == syscall.EROFS || path.Err == syscall.EIO) {
		return fmt.Errorf("%w; %s", path.Err, Remedy)
	}
	return nil
}

// Remedy says what to do about a disk that fails.
const Remedy = "see `dmesg` for the cause, replace the disk if it is failing, and reboot to check the file system"

// Full reports whether an error means that there is no space, no inode or no quota left.
func Full(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }
