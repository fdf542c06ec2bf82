//go:build !linux

package filecopy

import (
	"fmt"
	"os"
)

// OpenResolved opens a path for reading, unless it has a symbolic link. The check is not atomic, but no node runs on this system.
func OpenResolved(path string) (*os.File, error) {
	if firstLink(path) != "" {
		return nil, fmt.Errorf("%s has been replaced by a symbolic link", path)
	}
	return os.OpenFile(path, readFlags, 0)
}

// PathOfDirectory returns the path of an open directory.
func PathOfDirectory(dir *os.File) string { return dir.Name() }
