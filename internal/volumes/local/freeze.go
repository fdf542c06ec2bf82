package local

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// frozenDir, in Options.RunDir, has an empty file for each volume that is frozen now, so that a restarted noded can thaw it.
const frozenDir = "frozen"

const (
	fiFreeze = 0xc0045877 // FIFREEZE
	fiThaw   = 0xc0045878 // FITHAW
)

// Freezer blocks the writes to volumes for a moment, and thaws the volumes that a killed noded has left frozen.
type Freezer struct {
	files   *volumeDir
	devices *drbdDevices
	stacks  *deviceStacks

	// freezing has a lock for each handle, which is held while the volume is frozen. No lock for all volumes may be held during
	// I/O on a volume, since a replicated volume can be suspended for any time.
	freezing keyed.Locks
}

// Frozen writes everything in the volumes to their images, and blocks further writes while it calls do. It returns for how long
// writes were blocked.
func (f *Freezer) Frozen(trees []*Tree, do func() error) (paused time.Duration, err error) {
	// Replicated volumes may block, so they are frozen first and thawed last. A fixed order also keeps callers from deadlocking.
	trees = slices.SortedFunc(slices.Values(trees), freezeOrder)
	trees = slices.CompactFunc(trees, func(a, b *Tree) bool { return a.handle == b.handle })
	for _, t := range trees {
		if err := f.devices.checkReadable(t.handle); err != nil {
			return 0, err
		}
		if err := t.Sync(); err != nil {
			return 0, err
		}
	}
	for _, t := range trees {
		defer lock(&f.freezing, t.handle)()
		done, failed := f.noteFrozen(t.handle)
		if failed != nil {
			return 0, failed
		}
		defer func() { err = errors.Join(err, done()) }()
	}
	defer func(began time.Time) { paused = time.Since(began) }(time.Now())
	for _, t := range trees {
		if failed := unix.IoctlSetInt(int(t.root.Fd()), fiFreeze, 0); failed == nil {
			defer func() { err = errors.Join(err, t.thaw()) }()
		} else if !errors.Is(failed, unix.EBUSY) { // a pod's hook has frozen the volume, and will thaw it
			return 0, fmt.Errorf("freeze the volume: %w", failed)
		}
	}
	err = do()
	for _, t := range trees {
		err = cmp.Or(err, f.devices.checkCurrent(t.handle))
	}
	return 0, err
}

func freezeOrder(a, b *Tree) int {
	switch {
	case a.device.replica == b.device.replica:
		return cmp.Compare(a.handle, b.handle)
	case a.device.replica:
		return -1
	}
	return 1
}

// noteFrozen writes the note of a volume, and returns the function that removes the note.
func (f *Freezer) noteFrozen(handle string) (done func() error, err error) {
	note := beneath.Join(f.files.run, frozenDir, handle)
	if err := os.MkdirAll(filepath.Dir(note), 0o700); err != nil {
		return nil, err
	}
	return func() error { return os.Remove(note) }, os.WriteFile(note, nil, 0o600)
}

func (t *Tree) thaw() error {
	if err := unix.IoctlSetInt(int(t.root.Fd()), fiThaw, 0); err != nil && !errors.Is(err, unix.EINVAL) { // not frozen
		return fmt.Errorf("thaw the volume: %w", err)
	}
	return nil
}

// thawPlain thaws the plain volumes that a killed noded has left frozen. A replicated volume may block, and is left to Replicas.Thaw.
func (f *Freezer) thawPlain() error {
	notes, err := os.ReadDir(filepath.Join(f.files.run, frozenDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, note := range notes {
		replica, failed := hasMetadata(f.files.dir(liveDir, note.Name()))
		if failed == nil && !replica {
			failed = f.thawImage(f.files.image(note.Name()))
		}
		if failed == nil {
			failed = os.Remove(beneath.Join(f.files.run, frozenDir, note.Name()))
		}
		err = errors.Join(err, failed)
	}
	return err
}

func (f *Freezer) thawImage(image string) error {
	dev, found, err := f.stacks.open(image)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !found: // the machine has rebooted
		return dev.Close()
	}
	t, err := mountTree(dev, nil)
	if err != nil {
		return err
	}
	return errors.Join(t.thaw(), t.Close())
}

// thawReplica implements Replicas.Thaw.
func (f *Freezer) thawReplica(handle string) error {
	defer lock(&f.freezing, handle)()
	return f.devices.whileMounted(handle, func(t *Tree) error {
		if err := t.thaw(); err != nil || t.device.mapped == nil {
			return err
		}
		return f.stacks.dropUnusedOrigin(t.device)
	})
}
