package project

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Location says where a path led at one time. A container that mounts a parent of the path can change that at any time, so consent
// is about the Location from which the contents came, and the path is not resolved again.
type Location struct {
	// Resolved is the path without symbolic links.
	Resolved string
	// Unknown means that a link may lead elsewhere than to Resolved.
	Unknown bool
	// Changed means that the path may have been replaced while the loader read it, so the contents may be those of any file.
	Changed bool
}

// Locate returns where a path leads now.
func Locate(path string) Location {
	resolved := FollowLinks(path)
	return Location{Resolved: resolved, Unknown: !leadsTo(path, resolved)}
}

// leadsTo reports whether the kernel agrees with FollowLinks. The links in /proc lead elsewhere than their text says.
func leadsTo(path, resolved string) bool {
	opened, err := os.Stat(path)
	if err != nil { // this process cannot read it either
		return true
	}
	named, err := os.Lstat(resolved)
	return err == nil && os.SameFile(opened, named) && !HasLink(resolved, "")
}

// FollowLinks follows the symbolic links in the part of a path that exists.
func FollowLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(FollowLinks(parent), filepath.Base(path))
	}
	return path
}

// IsHidden reports whether this process cannot see whether a path exists, as in a directory that only root may search.
func IsHidden(path string) bool {
	_, err := os.Lstat(path)
	return err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
}

// HasLink reports whether a path has a symbolic link, other than in the directory home.
func HasLink(path, home string) bool {
	for ; path != home && path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			return true
		}
	}
	return false
}
