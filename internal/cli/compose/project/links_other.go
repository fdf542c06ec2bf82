//go:build !linux

package project

import (
	"fmt"
	"os"
	"syscall"
)

// OpenResolved opens a path for reading, unless it has a symbolic link. The check is not atomic, but no node runs on this system.
func OpenResolved(path string) (*os.File, error) {
	if HasLink(path, "") {
		return nil, fmt.Errorf("%s has been replaced by a symbolic link", path)
	}
	return os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func pathOfDirectory(dir *os.File) string { return dir.Name() }

// watch notices no change, because no node runs on this system.
func watch(path string) (finish func(home string) Location) {
	at := Locate(path)
	return func(string) Location { return at }
}
