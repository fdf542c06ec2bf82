package local

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Names below the driver's directory: one directory per volume, which contains its image. Incomplete
// and deleted volumes have separate directories, so that a rename creates or deletes a volume.
const (
	liveDir   = "volumes"
	newDir    = "new"
	trashDir  = "trash"
	imageFile = "image"
)

// snapshotDir has one directory per snapshot, like liveDir.
const snapshotDir = "snapshots"

// aboutFile describes a volume. In the trash, its mtime is when the volume was deleted.
const aboutFile = "about.json"

// Stored is a volume on the disk.
type Stored struct {
	Handle string
	// At is when a volume in the trash was deleted, or later if the clock has jumped since. It is zero if About is missing.
	At time.Time
	// Written is when the data were last changed.
	Written time.Time
	// Size is the space on the disk, in bytes. In the trash, that is only the space that has been written.
	Size int64
	// Capacity is the size of the volume, in bytes.
	Capacity int64
	// About is the description that was passed to Images.Describe or Trash.Delete.
	About json.RawMessage
	// IsSnapshot means that the data are a snapshot of the volume that About describes.
	IsSnapshot bool
	// Incomplete means that the data are a replica that has not received everything, and so are of no use.
	Incomplete bool
}

// SizeOf returns the bytes that volumes take on the disk.
func SizeOf(list []Stored) (size int64) {
	for _, v := range list {
		size += v.Size
	}
	return size
}

// volumeDir knows where the driver's files are. It takes no lock, and does not check that the disk is there.
type volumeDir struct {
	// root is Options.Dir, and run is the directory for notes about the kernel's state.
	root, run string
}

func (v *volumeDir) dir(kind, handle string) string { return beneath.Join(v.root, kind, handle) }

// image returns the path of a volume's file system.
func (v *volumeDir) image(handle string) string {
	return filepath.Join(v.dir(liveDir, handle), imageFile)
}

// recordDir returns the directory of Replicas.RecordFile.
func (v *volumeDir) recordDir() string { return filepath.Join(v.root, replicaDir) }

// has reports whether a volume has an image.
func (v *volumeDir) has(handle string) bool {
	_, err := os.Stat(v.image(handle))
	return err == nil
}

// list returns the volumes in one of the driver's directories, the oldest first. It ignores foreign files.
func (v *volumeDir) list(kind string) ([]Stored, error) {
	entries, err := os.ReadDir(beneath.Join(v.root, kind))
	if err != nil {
		return nil, err
	}
	var out []Stored
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		if stored, found, err := v.stored(kind, e.Name()); err != nil {
			return nil, err
		} else if found {
			out = append(out, stored)
		}
	}
	slices.SortStableFunc(out, func(a, b Stored) int { return a.At.Compare(b.At) })
	return out, nil
}

// stored describes the volume in a directory, and reports whether the directory has a volume.
func (v *volumeDir) stored(kind, handle string) (stored Stored, found bool, err error) {
	stored.Handle = handle
	dir := v.dir(kind, handle)
	switch fi, err := os.Lstat(filepath.Join(dir, imageFile)); {
	case errors.Is(err, fs.ErrNotExist):
		return Stored{}, false, nil
	case err != nil: // reserved reports it
	case !fi.Mode().IsRegular(): // a foreign file, which must not be purged as a volume
		return Stored{}, false, nil
	default:
		stored.Capacity = fi.Size()
		stored.Written = fi.ModTime()
	}
	if stored.Size, err = reserved(filepath.Join(dir, imageFile)); err != nil {
		return Stored{}, false, err
	}
	stored.Incomplete = errors.Is(checkComplete(dir), ErrIncomplete)
	if fi, err := os.Stat(filepath.Join(dir, aboutFile)); err == nil {
		stored.At = fi.ModTime()
	}
	if stored.About, err = os.ReadFile(filepath.Join(dir, aboutFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Stored{}, false, err
	}
	return stored, true, nil
}

func (v *volumeDir) describe(handle string, about any) error {
	b, err := json.Marshal(about)
	if err != nil {
		return err
	}
	file := filepath.Join(v.dir(liveDir, handle), aboutFile)
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, b) {
		return nil
	}
	return atomicfile.Write(file, b, 0o600)
}

// temporary creates a file without a name, which cannot outlive noded.
func (v *volumeDir) temporary() (*os.File, error) {
	return os.OpenFile(filepath.Join(v.root, newDir), unix.O_TMPFILE|os.O_RDWR, 0o600)
}

// sparseFile is like temporary for a file of a size, which takes no space yet.
func (v *volumeDir) sparseFile(size int64) (*os.File, error) {
	f, err := v.temporary()
	if err != nil {
		return nil, err
	}
	writeInPlace(f)
	if err := f.Truncate(size); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// rename durably moves a volume's directory. It fails if the destination exists.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.Sync(filepath.Dir(to)), atomicfile.Sync(filepath.Dir(from)))
}

func isName(handle string) bool { return beneath.Check(handle) == nil }
