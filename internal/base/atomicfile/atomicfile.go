// Package atomicfile replaces files atomically: a reader sees the old or the new content, never a part.
package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Options changes how a file is written. With the zero value, the new content survives a power failure
// once the write has returned, and the caller must be the only writer of the path.
type Options struct {
	// NoSync skips syncing the file and its directory. After a power failure the file may then be empty.
	NoSync bool
	// TempDir makes concurrent writers safe: the temporary file gets a unique name in this directory, which
	// must be on the file system of the path. A crash leaves that file behind. Without TempDir, the temporary
	// file is .NAME.new beside the path, and the next write removes a leftover.
	TempDir string
}

// Write replaces the file at path with the default options. The umask does not apply to perm.
func Write(path string, data []byte, perm fs.FileMode) error {
	return Options{}.Write(path, data, perm)
}

// Write replaces the file at path with data.
func (o Options) Write(path string, data []byte, perm fs.FileMode) error {
	return o.Stream(path, perm, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// Stream replaces the file at path with the output of write. If write fails, Stream returns that error and
// leaves the path unchanged.
func (o Options) Stream(path string, perm fs.FileMode, write func(io.Writer) error) error {
	f, err := o.create(path)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err = write(f); err == nil {
		err = f.Chmod(perm)
	}
	if err == nil && !o.NoSync {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if o.NoSync || runtime.GOOS == "windows" { // Windows cannot sync a directory
		return nil
	}
	return Sync(filepath.Dir(path))
}

// create never opens an existing file, which could be a link or belong to another user.
func (o Options) create(path string) (*os.File, error) {
	name := "." + filepath.Base(path) + "."
	if o.TempDir != "" {
		return os.CreateTemp(o.TempDir, name)
	}
	name = filepath.Join(filepath.Dir(path), name+"new")
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// Sync makes the content of a file, or the entries of a directory, survive a power failure.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
