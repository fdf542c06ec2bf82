package local

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// frozenFile lists the handles of the volumes that are frozen now, so that a restarted noded can thaw them.
const frozenFile = "frozen"

const (
	fiFreeze = 0xc0045877 // FIFREEZE
	fiThaw   = 0xc0045878 // FITHAW
)

// Frozen writes everything in the volumes to their images, and blocks further writes while it calls do. It returns for how long
// writes were blocked.
func (d *Driver) Frozen(trees []*Tree, do func() error) (paused time.Duration, err error) {
	var handles []string
	for _, t := range trees {
		handles = append(handles, t.handle)
		if err := t.Sync(); err != nil {
			return 0, err
		}
	}
	d.freezing.Lock()
	defer d.freezing.Unlock()
	note := filepath.Join(cmp.Or(d.o.RunDir, d.o.Dir), frozenFile)
	if err := os.WriteFile(note, []byte(strings.Join(handles, "/")), 0o600); err != nil {
		return 0, err
	}
	defer func(began time.Time) {
		paused = time.Since(began)
		err = errors.Join(err, os.Remove(note))
	}(time.Now())
	for _, t := range trees {
		if failed := unix.IoctlSetInt(int(t.root.Fd()), fiFreeze, 0); failed == nil {
			defer func() { err = errors.Join(err, t.thaw()) }()
		} else if !errors.Is(failed, unix.EBUSY) { // a pod's hook has frozen the volume, and will thaw it
			return 0, fmt.Errorf("freeze the volume: %w", failed)
		}
	}
	return 0, do()
}

func (t *Tree) thaw() error {
	if err := unix.IoctlSetInt(int(t.root.Fd()), fiThaw, 0); err != nil && !errors.Is(err, unix.EINVAL) { // not frozen
		return fmt.Errorf("thaw the volume: %w", err)
	}
	return nil
}

// thaw thaws the volumes that a killed noded has left frozen.
func (d *Driver) thaw() error {
	note := filepath.Join(cmp.Or(d.o.RunDir, d.o.Dir), frozenFile)
	handles, err := os.ReadFile(note)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for handle := range strings.SplitSeq(string(handles), "/") {
		err = errors.Join(err, d.thawImage(d.image(handle)))
	}
	if err != nil {
		return err
	}
	return os.Remove(note)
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
