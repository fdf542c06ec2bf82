package local

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// aboutFile describes a volume. In the trash, its mtime is when the volume was deleted.
const aboutFile = "about.json"

// clockFile is an empty file. Its mtime is when Sweep last read the clock while there was trash.
const clockFile = "clock"

// maxStep is the largest difference between two clock readings that counts as elapsed time and not as a clock jump.
const maxStep = time.Hour

// minStay is how long a full disk leaves a volume in the trash. The node's status lags, so the deletion may not have
// warned of the loss.
const minStay = 10 * time.Minute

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
	// About is the description that was passed to Describe or Delete.
	About json.RawMessage
	// IsSnapshot means that the data are a snapshot of the volume that About describes.
	IsSnapshot bool
	// Incomplete means that the data are a copy of a replicated volume that has not received everything, and so are of no use.
	Incomplete bool
}

// SizeOf returns the bytes that volumes take on the disk.
func SizeOf(list []Stored) (size int64) {
	for _, v := range list {
		size += v.Size
	}
	return size
}

// Describe stores a description beside a volume's data, by which the data can be identified if the cluster forgets the
// volume. It is no error if the node has no such volume.
func (d *Driver) Describe(handle string, about any) error {
	d.space.Lock()
	defer d.space.Unlock()
	if !isName(handle) || !d.Has(handle) {
		return nil
	}
	return d.describe(handle, about)
}

// About returns the description of a volume, or nil if it has none.
func (d *Driver) About(handle string) (json.RawMessage, error) {
	if !isName(handle) {
		return nil, nil
	}
	about, err := os.ReadFile(filepath.Join(d.dir(liveDir, handle), aboutFile))
	if errors.Is(err, fs.ErrNotExist) { // new data have none yet
		return nil, nil
	}
	return about, err
}

func (d *Driver) describe(handle string, about any) error {
	b, err := json.Marshal(about)
	if err != nil {
		return err
	}
	file := filepath.Join(d.dir(liveDir, handle), aboutFile)
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, b) {
		return nil
	}
	return atomicfile.Write(file, b, 0o600)
}

// Delete moves a volume to the trash, with a description from which it can be restored. It is no error
// if the node has no such volume.
func (d *Driver) Delete(handle string, about any) error {
	_, err := os.Lstat(d.dir(trashDir, handle))
	if err == nil { // an older volume of the same name
		return d.Discard(handle, about)
	}
	return d.toTrash(handle, handle, about)
}

// Discard is like Delete for data whose volume lives on, on another node or with other data. The data get a new name in
// the trash, so that they can be restored beside the volume.
func (d *Driver) Discard(handle string, about any) error {
	return d.toTrash(handle, handle+"-"+strconv.FormatInt(time.Now().UnixNano(), 36), about)
}

// toTrash moves a volume to the trash, under the given name. It works on a full disk too. A complete copy of a replicated volume
// becomes a plain image.
func (d *Driver) toTrash(handle, name string, about any) error {
	if err := d.Ready(); err != nil || !isName(handle) {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	if _, err := os.Stat(d.image(handle)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := d.forgetDevice(handle); err != nil {
		return err
	}
	_ = trim(d.image(handle)) // trimTrash tries again before anything is purged for space
	if err := d.describe(handle, about); err != nil && !writable.Full(err) {
		return err
	}
	now := time.Now()
	if err := os.Chtimes(filepath.Join(d.dir(liveDir, handle), aboutFile), now, now); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := atomicfile.Sync(filepath.Join(d.dir(liveDir, handle), aboutFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := rename(d.dir(liveDir, handle), d.dir(trashDir, name)); err != nil {
		return err
	}
	// Only now, or a power cut could leave a secondary's stale image as the volume's data.
	if err := removeMetadata(d.dir(trashDir, name)); !errors.Is(err, ErrIncomplete) {
		return err
	}
	return nil
}

// trimTrash trims the volumes in the trash, which may still have been attached when they were deleted. It returns the
// volumes.
func (d *Driver) trimTrash() (trash []Stored, err error) {
	if trash, err = d.list(trashDir); err != nil {
		return nil, err
	}
	for i, t := range trash {
		if image := filepath.Join(d.dir(trashDir, t.Handle), imageFile); trim(image) == nil {
			if trash[i].Size, err = reserved(image); err != nil {
				return nil, err
			}
		}
	}
	return trash, nil
}

// Volumes returns the volumes that are not in the trash.
func (d *Driver) Volumes() ([]Stored, error) {
	if err := d.Ready(); err != nil {
		return nil, err
	}
	return d.list(liveDir)
}

// Trash returns the deleted volumes, the oldest first.
func (d *Driver) Trash() ([]Stored, error) {
	if err := d.Ready(); err != nil {
		return nil, err
	}
	return d.list(trashDir)
}

// list returns the volumes in one of the driver's directories, the oldest first. It ignores foreign files.
func (d *Driver) list(kind string) ([]Stored, error) {
	entries, err := os.ReadDir(beneath.Join(d.o.Dir, kind))
	if err != nil {
		return nil, err
	}
	var out []Stored
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		if stored, found, err := d.stored(kind, e.Name()); err != nil {
			return nil, err
		} else if found {
			out = append(out, stored)
		}
	}
	slices.SortStableFunc(out, func(a, b Stored) int { return a.At.Compare(b.At) })
	return out, nil
}

// stored describes the volume in a directory, and reports whether the directory has a volume.
func (d *Driver) stored(kind, handle string) (stored Stored, found bool, err error) {
	stored.Handle = handle
	dir := d.dir(kind, handle)
	if fi, err := os.Lstat(filepath.Join(dir, imageFile)); errors.Is(err, fs.ErrNotExist) || err == nil && !fi.Mode().IsRegular() {
		return Stored{}, false, nil
	} else if err == nil {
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

// Undelete brings a volume back from the trash. Its space is reserved again when a pod uses it.
func (d *Driver) Undelete(handle string) error {
	return d.inTrash(handle, func(Stored) error {
		if err := removeMetadata(d.dir(trashDir, handle)); err != nil {
			return err
		}
		return rename(d.dir(trashDir, handle), d.dir(liveDir, handle))
	})
}

// Purge removes a volume from the trash.
func (d *Driver) Purge(handle string) error {
	return d.inTrash(handle, func(t Stored) error { return d.remove(trashDir, t, Purged) })
}

// inTrash calls do for a volume in the trash, or returns fs.ErrNotExist.
func (d *Driver) inTrash(handle string, do func(Stored) error) error {
	if err := d.Ready(); err != nil {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	trash, err := d.list(trashDir)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(trash, func(t Stored) bool { return t.Handle == handle })
	if at < 0 {
		return fs.ErrNotExist
	}
	return do(trash[at])
}

// NoTrash returns why a volume that is deleted now may be removed at once, or "".
func (d *Driver) NoTrash() string {
	if d.o.TrashSize == 0 {
		return "its volume-trash-size is 0"
	}
	if free, err := d.freeAbove(0); err == nil && free < 0 {
		return "its disk is nearly full"
	}
	return ""
}

// Oversized returns the bytes that the trash uses, and reports whether they exceed Options.TrashSize.
func (d *Driver) Oversized() (int64, bool) {
	trash, err := d.Trash()
	return SizeOf(trash), err == nil && SizeOf(trash) > d.o.TrashSize
}

// Sweep purges volumes from the trash if they have expired.
func (d *Driver) Sweep(now time.Time) error {
	if err := d.Ready(); err != nil {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	trash, err := d.list(trashDir)
	if err != nil || len(trash) == 0 {
		return err
	}
	return d.expire(trash, now)
}

func (d *Driver) expire(trash []Stored, now time.Time) error {
	failed := d.adjust(trash, now)
	timesValid := failed == nil
	for _, t := range trash {
		switch {
		case d.o.TrashSize == 0:
			failed = errors.Join(failed, d.remove(trashDir, t, TrashOff))
		case timesValid && !t.At.IsZero() && now.Sub(t.At) > d.o.TrashFor:
			failed = errors.Join(failed, d.remove(trashDir, t, Expired))
		}
	}
	return failed
}

// Relieve purges volumes from the trash while the disk has less free space than Options.FreePercent.
func (d *Driver) Relieve(now time.Time) error {
	return d.withPurgeable(now, func(trash []Stored, need int64) error { return d.purgeFor(trash, need, SpaceForNode) })
}

// Purgeable returns the bytes of the volumes that Relieve may purge.
func (d *Driver) Purgeable(now time.Time) (size int64, err error) {
	err = d.withPurgeable(now, func(trash []Stored, _ int64) error {
		size = SizeOf(trash)
		return nil
	})
	return size, err
}

// withPurgeable calls do if the node lacks need bytes. Volumes that would provide less than a hundredth of the missing space are
// not worth their loss.
func (d *Driver) withPurgeable(now time.Time, do func(trash []Stored, need int64) error) error {
	if err := d.Ready(); errors.Is(err, ErrNoDirectory) {
		return nil
	} else if err != nil {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	trash, err := d.trimTrash()
	if err != nil {
		return err
	}
	free, err := d.freeAbove(0)
	if err != nil || free >= 0 {
		return err
	}
	return do(slices.DeleteFunc(trash, func(t Stored) bool { return t.Size < -free/100 || now.Sub(t.At).Abs() < minStay }), -free)
}

// purgeFor purges the oldest volumes that free need bytes, except those that the later ones make unnecessary.
func (d *Driver) purgeFor(trash []Stored, need int64, why Reason) error {
	n := 0
	for ; n < len(trash) && need > 0; n++ {
		need -= trash[n].Size
	}
	for _, t := range slices.Backward(trash[:n]) {
		if need+t.Size <= 0 {
			need += t.Size
		} else if err := d.remove(trashDir, t, why); err != nil {
			return err
		}
	}
	return nil
}

// adjust shifts the deletion times if the clock has jumped or noded has been down since the last Sweep, so that neither
// ages the trash. If the clock went back, volumes deleted before the jump count as deleted now; later deletions keep
// their times.
func (d *Driver) adjust(trash []Stored, now time.Time) error {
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
