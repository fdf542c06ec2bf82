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
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
)

// frozenDir, in Options.RunDir, has an empty file for each volume that is frozen now, so that a restarted noded can thaw it.
const frozenDir = "frozen"

const (
	fiFreeze = 0xc0045877 // FIFREEZE
	fiThaw   = 0xc0045878 // FITHAW
)

// runDir returns the directory for notes about the kernel's state.
func (d *Driver) runDir() string { return cmp.Or(d.o.RunDir, d.o.Dir) }

// Frozen writes everything in the volumes to their images, and blocks further writes while it calls do. It returns for how long
// writes were blocked.
func (d *Driver) Frozen(trees []*Tree, do func() error) (paused time.Duration, err error) {
	// Replicated volumes may block, so they are frozen first and thawed last. A fixed order also keeps callers from deadlocking.
	trees = slices.SortedFunc(slices.Values(trees), freezeOrder)
	trees = slices.CompactFunc(trees, func(a, b *Tree) bool { return a.handle == b.handle })
	for _, t := range trees {
		if err := d.checkReadable(t.handle); err != nil {
			return 0, err
		}
		if err := t.Sync(); err != nil {
			return 0, err
		}
	}
	for _, t := range trees {
		defer lock(&d.freezing, t.handle)()
		done, failed := d.noteFrozen(t.handle)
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
		err = cmp.Or(err, d.checkCurrent(t.handle))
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
func (d *Driver) noteFrozen(handle string) (done func() error, err error) {
	note := beneath.Join(d.runDir(), frozenDir, handle)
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

// thaw thaws the plain volumes that a killed noded has left frozen. A replicated volume may block, and is left to Thaw.
func (d *Driver) thaw() error {
	notes, err := os.ReadDir(filepath.Join(d.runDir(), frozenDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, note := range notes {
		replica, failed := hasMetadata(d.dir(liveDir, note.Name()))
		if failed == nil && !replica {
			failed = d.thawImage(d.image(note.Name()))
		}
		if failed == nil {
			failed = os.Remove(beneath.Join(d.runDir(), frozenDir, note.Name()))
		}
		err = errors.Join(err, failed)
	}
	return err
}

func (d *Driver) thawImage(image string) error {
	dev, found, err := d.openDevice(image)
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

// Thaw ends any freeze of a replicated volume, by a killed noded or by a pod, after a running call of Frozen has ended. It also takes
// originTarget from a volume whose clones are gone. It blocks while the volume is suspended, and works if the disk has failed.
func (d *Driver) Thaw(handle string) error {
	defer lock(&d.freezing, handle)()
	return d.whileMounted(handle, func(t *Tree) error {
		if err := t.thaw(); err != nil || t.device.mapped == nil {
			return err
		}
		defer lock(&d.mapping, t.device.mappedName())()
		names, err := devmapper.List()
		if err != nil {
			return err
		}
		return t.device.resetOrigin(names)
	})
}
