package restserver

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// maxReserve limits the space that backups leave free, in bytes. Removing old backups needs space for a lock
// and an index.
const maxReserve = 256 << 20

// repository is one repository in the server's directory. Other machines may write to that directory, so
// every access goes through root, and no symbolic link leads out of it.
type repository struct {
	root *os.Root
	name string
}

// path returns the file or the directory of a target, relative to the root.
func (r repository) path(t target) string {
	if t.kind == "data" && t.id != "" {
		return filepath.Join(r.name, t.kind, t.id[:2], t.id)
	}
	return filepath.Join(r.name, t.kind, t.id)
}

func (r repository) create() error {
	if err := r.mkdir(r.name); err != nil {
		return err
	}
	for _, kind := range kinds {
		if err := r.mkdir(r.path(target{kind: kind})); err != nil {
			return err
		}
	}
	return nil
}

// mkdir durably creates a directory, but not its parents, which are missing if the disk is not mounted.
func (r repository) mkdir(dir string) error {
	err := r.root.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	parent, err := r.openDir(filepath.Dir(dir))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// openDir opens only a directory. Opening a named pipe would block.
func (r repository) openDir(name string) (*os.File, error) {
	return r.root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
}

// open opens a regular file.
func (r repository) open(t target) (*os.File, error) {
	f, err := r.root.OpenFile(r.path(t), os.O_RDONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", r.path(t))
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// save writes a file. An ID is the hash of the content, so no request can change an existing file.
func (r repository) save(t target, content io.Reader, size int64) error {
	file := r.path(t)
	if t.id == "" {
		if _, err := r.root.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s exists", file)
		}
	}
	temporary, dir, err := r.openForWriting(t)
	if err != nil {
		return err
	}
	defer temporary.Close()
	defer dir.Close()
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &disk); err != nil {
		return err
	}
	if t.kind == "data" && !fits(size, disk) {
		return unix.ENOSPC
	}
	if t.kind == "snapshots" {
		removeOld(mounts.PathOf(temporary))
	}
	destination := filepath.Join(mounts.PathOf(dir), filepath.Base(file))
	return atomicfile.Options{TempDir: mounts.PathOf(temporary)}.Stream(destination, 0o600, func(w io.Writer) error {
		sum := sha256.New()
		if _, err := io.Copy(io.MultiWriter(w, sum), content); err != nil {
			return err
		}
		if t.id != "" && hex.EncodeToString(sum.Sum(nil)) != t.id {
			return errors.New("the content does not match its hash")
		}
		return nil
	})
}

// openForWriting creates and opens the directory for temporary files, and the directory of a target.
func (r repository) openForWriting(t target) (temporary, dir *os.File, err error) {
	temporaryName := filepath.Join(r.name, "tmp")
	dirName := filepath.Dir(r.path(t))
	needed := []string{temporaryName}
	if t.id != "" { // a copy of a repository may lack empty directories
		needed = append(needed, r.path(target{kind: t.kind}), dirName)
	}
	for _, name := range needed {
		if err := r.mkdir(name); err != nil {
			return nil, nil, err
		}
	}
	temporary, err = r.openDir(temporaryName)
	if err != nil {
		return nil, nil, err
	}
	dir, err = r.openDir(dirName)
	if err != nil {
		return nil, nil, errors.Join(err, temporary.Close())
	}
	return temporary, dir, nil
}

// fits reports whether a file leaves the reserve of a disk free. Some file systems report no size.
func fits(size int64, disk unix.Statfs_t) bool {
	free := int64(disk.Bavail) * disk.Bsize
	total := int64(disk.Blocks) * disk.Bsize
	return total == 0 || free-size >= min(total/20, maxReserve)
}

// removeOld removes the temporary files that a crash has left. The next backup tries again after an error.
func removeOld(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > 24*time.Hour {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// listed is an element of the protocol's list of files.
type listed struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

// list returns the files of one kind.
func (r repository) list(t target) ([]listed, error) {
	if t.kind == "data" {
		return r.listBelow(r.path(t), 1)
	}
	return r.listBelow(r.path(t), 0)
}

// listBelow lists the files in a directory, and in its subdirectories down to a depth.
func (r repository) listBelow(name string, depth int) ([]listed, error) {
	files := []listed{}
	dir, err := r.openDir(name)
	if err != nil {
		return files, r.ignoreVanished(err)
	}
	defer dir.Close()
	entries, err := os.ReadDir(mounts.PathOf(dir))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		switch {
		case e.IsDir() && depth > 0:
			below, err := r.listBelow(filepath.Join(name, e.Name()), depth-1)
			if err != nil {
				return nil, err
			}
			files = append(files, below...)
		case isID(e.Name()):
			info, err := e.Info()
			if err == nil {
				files = append(files, listed{Name: e.Name(), Size: info.Size()})
			} else if err := r.ignoreVanished(err); err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

// ignoreVanished drops the error about a missing file: locks vanish, and a copy of a repository may lack
// empty directories. But it fails if the disk is gone, because an incomplete list of snapshots would make
// restic delete their data.
func (r repository) ignoreVanished(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		_, err = r.root.Stat(r.name)
	}
	return err
}
