package project

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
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

// HasLink reports whether a path has a symbolic link. If the path is in the directory home, that directory and its parents do not count.
func HasLink(path, home string) bool {
	for ; path != home && path != filepath.Dir(path); path = filepath.Dir(path) {
		if isLink(path) {
			return true
		}
	}
	return false
}

// IsFile reports whether a path leads to something other than a directory.
func IsFile(path string) bool {
	target, err := os.Stat(path)
	return err == nil && !target.IsDir()
}

func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// maxLinks is the number of symbolic links that Linux follows in a path.
const maxLinks = 40

// lookUp calls visit for each directory entry that Linux looks up to open a path, until visit returns false.
func lookUp(path string, visit func(dir, name string) bool) {
	dir := "/"
	if !filepath.IsAbs(path) {
		dir = "."
	}
	names := strings.Split(path, "/")
	for links := 0; len(names) > 0 && links <= maxLinks; {
		name := names[0]
		names = names[1:]
		if name == "" || name == "." || name == ".." {
			dir = filepath.Join(dir, name)
			continue
		}
		if !visit(dir, name) {
			return
		}
		target, err := os.Readlink(filepath.Join(dir, name))
		if err != nil {
			dir = filepath.Join(dir, name)
			continue
		}
		links++
		names = append(strings.Split(target, "/"), names...)
		if filepath.IsAbs(target) {
			dir = "/"
		}
	}
}

// homeWatch watches the project's directory while the loader reads the files. Whoever can redirect the directory can make any path
// count as a part of the project.
type homeWatch struct {
	path, resolved string
	finish         func(home string) Location
}

func watchHome(path string) homeWatch {
	finish := watch(path)
	return homeWatch{path: path, resolved: FollowLinks(path), finish: finish}
}

// check refuses a directory that has changed. It also refuses a name with a link that lies in the directory itself, because a service
// can change that link without the user's consent.
func (h homeWatch) check() error {
	if at := h.finish(h.resolved); at.Changed || at.Resolved != h.resolved {
		return fmt.Errorf("the directory %q was replaced while its files were read: check who changes it, and try again", h.path)
	}
	var err error
	lookUp(h.path, func(dir, name string) bool {
		if link := filepath.Join(dir, name); Within(dir, h.resolved) && isLink(link) {
			err = fmt.Errorf("the project's directory is reached through the symbolic link %q in itself: use the name %q", link, h.resolved)
		}
		return err == nil
	})
	return err
}
