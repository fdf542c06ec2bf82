package images

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Limits for following symbolic links in an image.
const (
	maxLinks    = 40
	maxElements = 256
)

// Path resolves all symbolic links in a path of the image. The end of the path need not exist.
func (i Image) Path(name string) (string, error) {
	links := 0
	var at, done, todo []string // the directories that done leads to, and the elements before and after
	restart := func(parts ...[]string) {
		todo = slices.Concat(parts...)
		done = nil
		at = i.Layers
	}
	restart(elements(name))
	for n := 0; len(todo) > 0; n++ {
		if n > maxElements {
			return "", fmt.Errorf("%s in image: path is too long", name)
		}
		el := todo[0]
		todo = todo[1:]
		if el == ".." {
			restart(done[:max(0, len(done)-1)], todo)
			continue
		}
		file, below, err := step(at, el)
		if err != nil {
			return "", err
		}
		target, err := os.Readlink(file)
		if err != nil { // a directory, a file, or missing
			at = below
			done = append(done, el)
			continue
		}
		links++
		if links > maxLinks {
			return "", fmt.Errorf("%s in image: too many symbolic links", name)
		}
		if path.IsAbs(target) {
			done = nil
		}
		restart(done, elements(target), todo)
	}
	return "/" + path.Join(done...), nil
}

// findDir returns the uppermost directory called name in lowers. It returns "" if that is not a
// directory or is reached through a symbolic link.
func findDir(lowers []string, name string) (string, error) {
	at, err := findDirs(lowers, name)
	if err != nil || len(at) == 0 {
		return "", err
	}
	return at[0], nil
}

// findDirs is like findDir, but returns all directories that are merged at name, topmost first.
func findDirs(lowers []string, name string) ([]string, error) {
	at := lowers
	for _, el := range elements(name) {
		_, below, err := step(at, el)
		if err != nil {
			return nil, err
		}
		at = below
	}
	return at, nil
}

// step looks up el in the merged directories at, topmost first. It returns either the file, or the
// directories that are merged at el.
func step(at []string, el string) (file string, below []string, err error) {
	for _, dir := range at {
		p := filepath.Join(dir, el)
		fi, err := os.Lstat(p)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err != nil:
			return "", nil, err
		case isWhiteout(fi):
			return "", below, nil
		case !fi.IsDir():
			if len(below) > 0 {
				return "", below, nil
			}
			return p, nil, nil
		}
		below = append(below, p)
		if isOpaque(p) {
			return "", below, nil
		}
	}
	return "", below, nil
}

func isWhiteout(fi fs.FileInfo) bool {
	st, ok := fi.Sys().(*syscall.Stat_t)
	return ok && fi.Mode()&fs.ModeCharDevice != 0 && st.Rdev == 0
}

func isOpaque(dir string) bool {
	var v [4]byte
	n, err := unix.Lgetxattr(dir, opaqueXattr, v[:])
	return err == nil && n == 1 && v[0] == 'y'
}

// elements splits a path and omits empty elements and ".".
func elements(name string) []string {
	var out []string
	for el := range strings.SplitSeq(name, "/") {
		if el != "" && el != "." {
			out = append(out, el)
		}
	}
	return out
}
