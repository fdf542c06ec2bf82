package local

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// Options configure a Driver.
type Options struct {
	// Dir contains the volumes. All of it must be on one file system.
	Dir string
	// TrashFor is how long deleted volumes are kept; TrashSize limits their total size, in bytes.
	TrashFor  time.Duration
	TrashSize int64
	// FreePercent is the part of the disk that stays free for the node itself, in per cent.
	FreePercent int64
}

// aboutFile describes a deleted volume. Its mtime is when the volume was deleted.
const aboutFile = "about.json"

// clockFile is an empty file. Its mtime is when Sweep last read the clock while there was trash.
const clockFile = "clock"

// maxStep is the largest difference between two clock readings that counts as elapsed time and not as a clock jump.
const maxStep = time.Hour

// Deleted is a volume in the trash.
type Deleted struct {
	Handle string
	// At is when the volume was deleted, or later if the clock has jumped since.
	At time.Time
	// Size is the reserved space, in bytes.
	Size int64
	// About is the description that was passed to Delete.
	About json.RawMessage
}

// reserve grows an image to size bytes and allocates all of them on the disk. Old volumes in the trash
// make room if necessary.
func (d *Driver) reserve(image string, size int64) error {
	d.space.Lock()
	defer d.space.Unlock()
	f, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	if missing := size - st.Blocks*512; missing > 0 {
		if err := d.makeRoom(missing); err != nil {
			return err
		}
	}
	if err = unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil {
		err = errors.Join(err, f.Truncate(st.Size)) // the file may have grown partially
	}
	switch {
	case errors.Is(err, unix.EOPNOTSUPP):
		return fmt.Errorf("the file system of %s cannot reserve space for volumes: use ext4, xfs or btrfs there", d.o.Dir)
	case err != nil:
		return fmt.Errorf("reserve %d bytes for the volume: %w", size, err)
	}
	return nil
}

// makeRoom purges volumes from the trash until need bytes are free, the oldest first. It purges nothing if the whole
// trash would not free enough.
func (d *Driver) makeRoom(need int64) error {
	for {
		free, err := d.unused()
		if err != nil || free >= need {
			return err
		}
		trash, err := d.Trash()
		if err != nil {
			return err
		}
		for _, t := range trash {
			free += t.Size
		}
		if len(trash) == 0 || free < need { // purging the whole trash would not help
			return fmt.Errorf("the volume needs %d more bytes, but only %d are free for volumes in %s: %w",
				need, max(free, 0), d.o.Dir, unix.ENOSPC)
		}
		if err := os.RemoveAll(d.dir(trashDir, trash[0].Handle)); err != nil {
			return err
		}
	}
}

// unused returns how many bytes of the disk volumes may still take, without the trash.
func (d *Driver) unused() (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(d.o.Dir, &st); err != nil {
		return 0, err
	}
	return int64(st.Bavail)*st.Bsize - int64(st.Blocks)*st.Bsize/100*d.o.FreePercent, nil //nolint:gosec // sizes of disks fit
}

// Capacity returns the total bytes available to volumes: the size of the existing volumes plus the free
// space. The trash counts as free, since it is purged on demand.
func (d *Driver) Capacity() (int64, error) {
	d.space.Lock()
	defer d.space.Unlock()
	total, err := d.unused()
	if err != nil {
		return 0, err
	}
	for _, kind := range []string{liveDir, newDir, trashDir} {
		images, err := filepath.Glob(filepath.Join(d.dir(kind, "*"), imageFile))
		if err != nil {
			return 0, err
		}
		for _, image := range images {
			size, err := reserved(image)
			if err != nil {
				return 0, err
			}
			total += size
		}
	}
	return max(total, 0), nil
}

// reserved returns how many bytes a file has on the disk; 0 if it does not exist.
func reserved(file string) (int64, error) {
	var st unix.Stat_t
	if err := unix.Stat(file, &st); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if err != nil {
		return 0, &fs.PathError{Op: "stat", Path: file, Err: err}
	}
	return st.Blocks * 512, nil
}

// Has reports whether the volume's data are on this node.
func (d *Driver) Has(handle string) bool {
	_, err := os.Stat(d.image(handle))
	return err == nil
}

// Delete moves a volume to the trash, with a description from which it can be restored. It is no error
// if the node has no such volume.
func (d *Driver) Delete(handle string, about any) error { return d.discard(handle, handle, about) }

// discard moves a volume to the trash, under the given name.
func (d *Driver) discard(handle, name string, about any) error {
	if !isName(handle) || !d.Has(handle) {
		return nil
	}
	d.space.Lock()
	defer d.space.Unlock()
	b, err := json.Marshal(about)
	if err != nil {
		return err
	}
	from, to := d.dir(liveDir, handle), d.dir(trashDir, name)
	if err := os.WriteFile(filepath.Join(from, aboutFile), b, 0o600); err != nil {
		return err
	}
	if err := atomicfile.Sync(filepath.Join(from, aboutFile)); err != nil { // without it, nobody finds the volume in the trash
		return err
	}
	if err := os.RemoveAll(to); err != nil { // an older volume of the same name
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(from))
}

// Trash returns the deleted volumes, the oldest first.
func (d *Driver) Trash() ([]Deleted, error) {
	entries, err := os.ReadDir(filepath.Join(d.o.Dir, trashDir))
	if err != nil {
		return nil, err
	}
	var out []Deleted
	for _, e := range entries {
		one := Deleted{Handle: e.Name()}
		dir := d.dir(trashDir, e.Name())
		if one.Size, err = reserved(filepath.Join(dir, imageFile)); err != nil {
			return nil, err
		}
		if fi, err := os.Stat(filepath.Join(dir, aboutFile)); err == nil {
			one.At = fi.ModTime()
		}
		if one.About, err = os.ReadFile(filepath.Join(dir, aboutFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		out = append(out, one)
	}
	slices.SortFunc(out, func(a, b Deleted) int { return a.At.Compare(b.At) })
	return out, nil
}

// Sweep purges volumes from the trash if they have expired, if the trash exceeds its size limit, or
// if the node itself needs the space.
func (d *Driver) Sweep(now time.Time) error {
	d.space.Lock()
	defer d.space.Unlock()
	trash, err := d.Trash()
	if err != nil || len(trash) == 0 {
		return err
	}
	if err := d.adjust(trash, now); err != nil {
		return err
	}
	free, err := d.unused()
	if err != nil {
		return err
	}
	total := int64(0)
	for _, t := range trash {
		total += t.Size
	}
	for _, t := range trash {
		if now.Sub(t.At) <= d.o.TrashFor && total <= d.o.TrashSize && free >= 0 {
			return nil
		}
		if err := os.RemoveAll(d.dir(trashDir, t.Handle)); err != nil {
			return err
		}
		total, free = total-t.Size, free+t.Size
	}
	return nil
}

// adjust shifts the deletion times if the clock has jumped or noded has been down since the last Sweep, so that neither
// ages the trash. If the clock went back, volumes deleted before the jump count as deleted now; later deletions keep
// their times.
func (d *Driver) adjust(trash []Deleted, now time.Time) error {
	file := filepath.Join(d.o.Dir, clockFile)
	var step time.Duration
	switch fi, err := os.Stat(file); {
	case errors.Is(err, fs.ErrNotExist):
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			return err
		}
	case err != nil:
		return err
	default:
		step = now.Sub(fi.ModTime())
		if step.Abs() < maxStep/4 { // rarely, since each change is a write to the disk
			return nil
		}
	}
	for i := range trash {
		t := &trash[i]
		at := t.At
		if step > maxStep {
			at = at.Add(step)
		}
		if at.After(now) {
			at = now
		}
		if at.Equal(t.At) || t.At.IsZero() { // the volume has no description
			continue
		}
		t.At = at
		if err := os.Chtimes(filepath.Join(d.dir(trashDir, t.Handle), aboutFile), t.At, t.At); err != nil {
			return err
		}
	}
	return os.Chtimes(file, now, now)
}
