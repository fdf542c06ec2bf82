package local

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// clockFile is an empty file. Its mtime is when Trash.Sweep last read the clock while there was trash.
const clockFile = "clock"

// maxStep is the largest difference between two clock readings that counts as elapsed time and not as a clock jump.
const maxStep = time.Hour

// minStay is how long Relieve leaves a volume in the trash. The node's status lags, so the deletion may not have
// warned of the loss.
const minStay = 10 * time.Minute

// Trash keeps the data of deleted volumes for a while. It holds the lock of Space for each change, since a volume that needs room
// purges the trash.
type Trash struct {
	o         *Options
	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	space     *Space
}

// Delete moves a volume to the trash, with a description from which it can be restored. It is no error
// if the node has no such volume.
func (t *Trash) Delete(handle string, about any) error {
	_, err := os.Lstat(t.files.dir(trashDir, handle))
	if err == nil { // an older volume of the same name
		return t.Discard(handle, about)
	}
	return t.put(handle, handle, about)
}

// Discard is like Delete for data whose volume lives on, on another node or with other data. The data get a new name in
// the trash, so that they can be restored beside the volume.
func (t *Trash) Discard(handle string, about any) error {
	return t.put(handle, handle+"-"+strconv.FormatInt(time.Now().UnixNano(), 36), about)
}

// put moves a volume to the trash, under the given name. It works on a full disk too. A complete replica becomes a plain image.
func (t *Trash) put(handle, name string, about any) error {
	if err := t.directory.ready(); err != nil || !isName(handle) {
		return err
	}
	defer t.space.lock()()
	if _, err := os.Stat(t.files.image(handle)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := t.devices.forgetDevice(handle); err != nil {
		return err
	}
	_ = trim(t.files.image(handle)) // trimTrash tries again before anything is purged for space
	if err := t.files.describe(handle, about); err != nil && !writable.Full(err) {
		return err
	}
	now := time.Now()
	if err := os.Chtimes(filepath.Join(t.files.dir(liveDir, handle), aboutFile), now, now); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := atomicfile.Sync(filepath.Join(t.files.dir(liveDir, handle), aboutFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := rename(t.files.dir(liveDir, handle), t.files.dir(trashDir, name)); err != nil {
		return err
	}
	// Only now, or a power cut could leave a secondary's stale image as the volume's data.
	if err := removeMetadata(t.files.dir(trashDir, name)); !errors.Is(err, ErrIncomplete) {
		return err
	}
	return nil
}

// List returns the deleted volumes, the oldest first.
func (t *Trash) List() ([]Stored, error) {
	if err := t.directory.ready(); err != nil {
		return nil, err
	}
	return t.files.list(trashDir)
}

// Undelete brings a volume back from the trash. Its space is reserved again when a pod uses it.
func (t *Trash) Undelete(handle string) error {
	return t.withVolume(handle, func(Stored) error {
		if err := removeMetadata(t.files.dir(trashDir, handle)); err != nil {
			return err
		}
		return rename(t.files.dir(trashDir, handle), t.files.dir(liveDir, handle))
	})
}

// Purge removes a volume from the trash.
func (t *Trash) Purge(handle string) error {
	return t.withVolume(handle, func(v Stored) error { return t.space.remove(trashDir, v, Purged) })
}

// withVolume calls do for a volume in the trash, or returns fs.ErrNotExist.
func (t *Trash) withVolume(handle string, do func(Stored) error) error {
	if err := t.directory.ready(); err != nil {
		return err
	}
	defer t.space.lock()()
	trash, err := t.files.list(trashDir)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(trash, func(v Stored) bool { return v.Handle == handle })
	if at < 0 {
		return fs.ErrNotExist
	}
	return do(trash[at])
}

// NoTrash returns why a volume that is deleted now may be removed at once, or "".
func (t *Trash) NoTrash() string {
	if t.o.TrashSize == 0 {
		return "its volume-trash-size is 0"
	}
	if disk, err := t.space.measure(); err == nil && disk.free < 0 {
		return "its disk is nearly full"
	}
	return ""
}

// Oversized returns the bytes that the trash uses, and reports whether they exceed Options.TrashSize.
func (t *Trash) Oversized() (int64, bool) {
	trash, err := t.List()
	return SizeOf(trash), err == nil && SizeOf(trash) > t.o.TrashSize
}

// Sweep purges volumes from the trash if they have expired, or exceed their owner's share.
func (t *Trash) Sweep(now time.Time) error {
	if err := t.directory.ready(); err != nil {
		return err
	}
	defer t.space.lock()()
	trash, err := t.files.list(trashDir)
	if err != nil || len(trash) == 0 {
		return err
	}
	if err := t.expire(trash, now); err != nil || bytesOfEntries(trash) <= maxOwnerBytes {
		return err
	}
	return t.purgeExcessLocked(now)
}

func (t *Trash) expire(trash []Stored, now time.Time) error {
	failed := t.adjust(trash, now)
	timesValid := failed == nil // otherwise a jump of the clock could end the time of a volume early
	for _, v := range trash {
		switch {
		case t.o.TrashSize == 0:
			failed = errors.Join(failed, t.space.remove(trashDir, v, TrashOff))
		case timesValid && !v.At.IsZero() && now.Sub(v.At) > t.o.TrashFor:
			failed = errors.Join(failed, t.space.remove(trashDir, v, Expired))
		}
	}
	return failed
}

// Relieve purges volumes from the trash while the disk has less free space than Options.FreePercent. It also purges
// protected volumes: the node cannot work without that space.
func (t *Trash) Relieve(now time.Time) error {
	return t.withPurgeable(now, func(trash []Stored, need int64) error { return t.space.purgeFor(trash, need, SpaceForNode) })
}

// Purgeable returns the bytes of the volumes that Relieve may purge.
func (t *Trash) Purgeable(now time.Time) (size int64, err error) {
	err = t.withPurgeable(now, func(trash []Stored, _ int64) error {
		size = SizeOf(trash)
		return nil
	})
	return size, err
}

// Collect is like Relieve, but purges only volumes that nobody would miss, whatever their age and size. No quota counts these volumes,
// so they must go before any pod is evicted.
func (t *Trash) Collect() error {
	return t.withShortage(func(trash []Stored, need int64) error {
		return t.space.purgeFor(filter.Slice(trash, t.space.isWorthless), need, SpaceForNode)
	})
}

// withPurgeable is withShortage without the newest volumes. Volumes that would provide less than a hundredth of the missing space are
// not worth their loss either.
func (t *Trash) withPurgeable(now time.Time, do func(trash []Stored, need int64) error) error {
	return t.withShortage(func(trash []Stored, need int64) error {
		spared := func(v Stored) bool { return v.Size < need/100 || now.Sub(v.At).Abs() < minStay }
		return do(slices.DeleteFunc(trash, spared), need)
	})
}

// withShortage calls do if the node lacks need bytes.
func (t *Trash) withShortage(do func(trash []Stored, need int64) error) error {
	if err := t.directory.ready(); errors.Is(err, ErrNoDirectory) {
		return nil
	} else if err != nil {
		return err
	}
	defer t.space.lock()()
	trash, err := t.space.trimTrash()
	if err != nil {
		return err
	}
	disk, err := t.space.measure()
	if err != nil || disk.free >= 0 {
		return err
	}
	return do(trash, -disk.free)
}

// adjust shifts the deletion times if the clock has jumped or noded has been down since the last Sweep, so that neither
// ages the trash. If the clock went back, volumes deleted before the jump count as deleted now; later deletions keep
// their times.
func (t *Trash) adjust(trash []Stored, now time.Time) error {
	file := filepath.Join(t.files.root, clockFile)
	step, known, err := t.files.clockStep(now)
	switch {
	case err != nil:
		return err
	case !known:
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			return err
		}
	case step.Abs() < maxStep/4: // rarely, since each change is a write to the disk
		return nil
	}
	for i := range trash {
		v := &trash[i]
		at := shifted(v.At, step, now)
		if at.Equal(v.At) || v.At.IsZero() { // the volume has no description
			continue
		}
		v.At = at
		if err := os.Chtimes(filepath.Join(t.files.dir(trashDir, v.Handle), aboutFile), v.At, v.At); err != nil {
			return err
		}
	}
	return os.Chtimes(file, now, now)
}

// clockStep returns how far the clock has moved since the time of clockFile, and reports whether that file exists.
func (v *volumeDir) clockStep(now time.Time) (step time.Duration, known bool, err error) {
	fi, err := os.Stat(filepath.Join(v.root, clockFile))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	return now.Sub(fi.ModTime()), true, nil
}

// shifted returns the time of a deletion after a step of the clock to now.
func shifted(at time.Time, step time.Duration, now time.Time) time.Time {
	if step > maxStep {
		at = at.Add(step)
	}
	if at.After(now) {
		return now
	}
	return at
}
