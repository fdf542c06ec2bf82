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
)

// maxReserve limits the space that backups leave free, in bytes. Removing old backups needs space for a lock
// and an index.
const maxReserve = 256 << 20

// repository is the directory of one repository.
type repository string

// path returns the file or the directory of a target.
func (r repository) path(t target) string {
	if t.kind == "data" && t.id != "" {
		return filepath.Join(string(r), t.kind, t.id[:2], t.id)
	}
	return filepath.Join(string(r), t.kind, t.id)
}

func (r repository) create() error {
	if err := mkdir(string(r)); err != nil {
		return err
	}
	for _, kind := range kinds {
		if err := mkdir(r.path(target{kind: kind})); err != nil {
			return err
		}
	}
	return nil
}

// mkdir durably creates a directory, but not its parents, which are missing if the disk is not mounted.
func mkdir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(dir))
}

// save writes a file. An ID is the hash of the content, so no request can change an existing file.
func (r repository) save(t target, content io.Reader, size int64) error {
	file := r.path(t)
	if t.id == "" {
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s exists", file)
		}
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(string(r), &disk); err != nil {
		return fmt.Errorf("%s: %w", r, err)
	}
	if t.kind == "data" && !fits(size, disk) {
		return unix.ENOSPC
	}
	temporary := filepath.Join(string(r), "tmp")
	dirs := []string{temporary}
	if t.id != "" { // a copy of a repository may lack empty directories
		dirs = append(dirs, r.path(target{kind: t.kind}), filepath.Dir(file))
	}
	for _, dir := range dirs {
		if err := mkdir(dir); err != nil {
			return err
		}
	}
	if t.kind == "snapshots" {
		removeOld(temporary)
	}
	return atomicfile.Options{TempDir: temporary}.Stream(file, 0o600, func(w io.Writer) error {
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
	files := []listed{}
	err := filepath.WalkDir(r.path(t), func(_ string, e fs.DirEntry, err error) error {
		if err != nil || !isID(e.Name()) {
			return r.ignoreVanished(err)
		}
		info, err := e.Info()
		if err != nil {
			return r.ignoreVanished(err)
		}
		files = append(files, listed{Name: e.Name(), Size: info.Size()})
		return nil
	})
	return files, err
}

// ignoreVanished drops the error about a missing file: locks vanish, and a copy of a repository may lack
// empty directories. But it fails if the disk is gone, because an incomplete list of snapshots would make
// restic delete their data.
func (r repository) ignoreVanished(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(string(r))
	}
	return err
}
