package filecopy

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"
)

const (
	// maxPath is Linux's limit for paths. It ends the walk of a tree that would exhaust the memory by its depth.
	maxPath = 4096
	// readFlags keep a pipe that has replaced a file from blocking the open.
	readFlags = os.O_RDONLY | syscall.O_NONBLOCK
)

// Entry is a file that Walk has found. It is valid during its visit.
type Entry struct {
	// Name is the path below the top of the walk, with slashes. It is "." for the top.
	Name string
	Info fs.FileInfo

	top  string
	root *os.Root // nil unless top is a directory
}

// Walk visits top and everything below it, in lexical order. A container may replace any of these files meanwhile: no link then
// leads out of top, and no pipe blocks the walk. Links before the last element of top are followed.
func Walk(top string, visit func(Entry) error) error {
	info, err := os.Lstat(top)
	if err != nil {
		return err
	}
	e := Entry{Name: ".", Info: info, top: top}
	if !info.IsDir() {
		return visit(e)
	}
	if !os.IsPathSeparator(top[len(top)-1]) {
		top += string(filepath.Separator) // OpenRoot would otherwise wait for a pipe
	}
	if e.root, err = os.OpenRoot(top); err != nil {
		return err
	}
	defer e.root.Close()
	opened, err := e.root.Stat(".")
	if err != nil {
		return err
	}
	if !os.SameFile(info, opened) {
		return e.errReplaced()
	}
	return e.walk(visit)
}

func (e Entry) walk(visit func(Entry) error) error {
	if err := visit(e); err != nil || !e.Info.IsDir() {
		return err
	}
	names, err := e.list()
	if err != nil {
		return err
	}
	for _, name := range names {
		child := Entry{Name: path.Join(e.Name, name), top: e.top, root: e.root}
		if len(child.Name) >= maxPath {
			return fmt.Errorf("the path that begins with %.100q: %w", child.fullPath(), syscall.ENAMETOOLONG)
		}
		if child.Info, err = e.root.Lstat(child.Name); err != nil {
			return err
		}
		if err := child.walk(visit); err != nil {
			return err
		}
	}
	return nil
}

func (e Entry) list() ([]string, error) {
	dir, _, err := e.Open()
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(0)
	slices.Sort(names)
	return names, err
}

// Open opens a regular file or directory. info describes the open file, which may be newer than e.Info.
func (e Entry) Open() (f *os.File, info fs.FileInfo, err error) {
	if e.root == nil { // a root at the parent would need the permission to list the parent
		f, err = os.OpenFile(e.top, readFlags, 0)
	} else {
		f, err = e.root.OpenFile(e.Name, readFlags, 0)
	}
	if err != nil {
		return nil, nil, err
	}
	info, err = f.Stat()
	if err == nil && !e.accepts(info) {
		err = e.errReplaced()
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// accepts reports whether an open file may be read as the entry.
func (e Entry) accepts(opened fs.FileInfo) bool {
	if opened.Mode().Type() != e.Info.Mode().Type() {
		return false
	}
	// Without a root, a link may have led anywhere.
	return e.root != nil || os.SameFile(e.Info, opened)
}

func (e Entry) readLink() (string, error) {
	if e.root == nil {
		return os.Readlink(e.top)
	}
	return e.root.Readlink(e.Name)
}

// fullPath is for messages only: opening it could follow a link.
func (e Entry) fullPath() string { return filepath.Join(e.top, e.Name) }

func (e Entry) errReplaced() error {
	return fmt.Errorf("%q was replaced while it was read; copy it again", e.fullPath())
}
