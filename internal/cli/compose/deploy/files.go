package deploy

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// hasFiles reports whether a local path is known to be a file, or a directory that is not empty.
func hasFiles(path string) bool {
	info, err := os.Stat(path)
	return err == nil && (!info.IsDir() || readFirst(path) == nil)
}

// isEmpty reports whether a local path is known to be an empty directory.
func isEmpty(path string) bool { return errors.Is(readFirst(path), io.EOF) }

// readFirst returns the error of reading the first name in a directory.
func readFirst(path string) error {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may be a pipe
	if err != nil {
		return err
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err
}

// walk calls visit for a path and all that is below it. It follows a symbolic link only at the root.
func walk(root string, visit func(path string, info fs.FileInfo) error) error {
	root, err := filepath.EvalSymlinks(root)
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if errors.Is(err, fs.ErrNotExist) { // a running service has removed it
			return nil
		}
		if err != nil {
			return err
		}
		return visit(path, info)
	})
}

// measure returns about the space that the files below a path need. It fails if this user cannot read one.
func measure(root string) (int64, error) {
	const block = 4096
	var bytes int64
	isRoot := os.Geteuid() == 0
	err := walk(root, func(path string, info fs.FileInfo) error {
		bytes += (info.Size() + block - 1) / block * block
		if isRoot || !info.Mode().IsRegular() {
			return nil
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return f.Close()
	})
	return bytes, err
}

// maxWalk limits the entries that every Up reads below a path.
const maxWalk = 10000

// estimate returns the bytes in the first entries below a path, and reports whether it has seen all entries.
func estimate(root string, limit int) (bytes int64, complete bool) {
	seen := 0
	err := walk(root, func(_ string, info fs.FileInfo) error {
		seen++
		if seen > limit {
			return fs.SkipAll
		}
		if info.Mode().IsRegular() {
			bytes += info.Size()
		}
		return nil
	})
	return bytes, err == nil && seen <= limit
}

// changedSince reports whether one of the first files below a path is known to be newer than t.
func changedSince(root string, t time.Time) bool {
	seen := 0
	errNewer := errors.New("newer")
	return errors.Is(walk(root, func(_ string, info fs.FileInfo) error {
		seen++
		switch {
		case info.ModTime().After(t):
			return errNewer
		case seen >= maxWalk:
			return fs.SkipAll
		default:
			return nil
		}
	}), errNewer)
}
