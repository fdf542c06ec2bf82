package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// The ways in which Read gets a consistent copy of a volume.
const (
	// Unused means that no pod uses the volume until the copy is complete.
	Unused = "unused"
	// Snapshot means that the disk's file system took a snapshot, for which the volume was frozen briefly.
	Snapshot = "snapshot"
	// Frozen means that the volume was frozen during a copy on the same disk.
	Frozen = "frozen"
)

// frozenFile contains the path of the file system that is frozen now, so that a restarted noded can thaw it.
const frozenFile = "frozen"

const (
	fiFreeze = 0xc0045877 // FIFREEZE
	fiThaw   = 0xc0045878 // FITHAW
)

// Read returns a consistent image of a volume, and how it was obtained (Unused, Snapshot or Frozen). mount is the
// volume's mount point, or "" if no pod uses the volume; in that case the caller must keep pods away until the
// file is closed. A volume in use is frozen for up to pause, which blocks its pods' writes.
func (d *Driver) Read(ctx context.Context, handle, mount string, pause time.Duration) (f *os.File, how string, err error) {
	if !isName(handle) {
		return nil, "", fs.ErrNotExist
	}
	if err := d.Ready(); err != nil {
		return nil, "", err
	}
	from, err := os.Open(d.image(handle))
	if err != nil || mount == "" {
		return from, Unused, err
	}
	defer from.Close()
	if !isMount(mount) { // freezing it would freeze the node's own disk
		return nil, "", errors.New("the volume is assigned to pods but not mounted yet: see their Events")
	}
	to, err := os.OpenFile(filepath.Join(d.o.Dir, newDir), unix.O_TMPFILE|os.O_RDWR, 0o600) // unnamed, so it cannot outlive noded
	if err != nil {
		return nil, "", fmt.Errorf("create a file for the copy: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, to.Close())
		}
	}()
	d.freezing.Lock()
	defer d.freezing.Unlock()
	if err := d.freeze(mount); err != nil {
		return nil, "", err
	}
	defer func() { err = errors.Join(err, d.thaw()) }()
	if unix.IoctlFileClone(int(to.Fd()), int(from.Fd())) == nil {
		return to, Snapshot, nil
	}
	return to, Frozen, d.copy(ctx, to, from, pause)
}

// copy copies a frozen volume, if the disk has room for that.
func (d *Driver) copy(ctx context.Context, to, from *os.File, pause time.Duration) error {
	const remedy = "stop the pods that use the volume, which is then read without a copy"
	need, err := sparse.Size(from)
	if err != nil {
		return err
	}
	if free, err := d.unused(); err != nil {
		return err
	} else if free < need {
		return fmt.Errorf("the copy needs %d bytes, but only %d are free for volumes in %s: %s: %w",
			need, max(free, 0), d.o.Dir, remedy, unix.ENOSPC)
	}
	ctx, cancel := context.WithTimeout(ctx, pause)
	defer cancel()
	if err := sparse.Copy(ctx, to, from); errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("copying the volume takes longer than %v, for which its pods may be paused: allow a longer pause, or %s: %w",
			pause, remedy, err)
	} else if err != nil {
		return err
	}
	return nil
}

// freeze writes everything in a mounted file system to its device, and blocks further writes.
func (d *Driver) freeze(mount string) error {
	if err := os.WriteFile(filepath.Join(d.o.Dir, frozenFile), []byte(mount), 0o600); err != nil {
		return err
	}
	if err := ioctl(mount, fiFreeze); err != nil {
		return errors.Join(fmt.Errorf("freeze the volume: %w", err), os.Remove(filepath.Join(d.o.Dir, frozenFile)))
	}
	return nil
}

// thaw undoes freeze, even a freeze by an earlier noded that was killed.
func (d *Driver) thaw() error {
	at := filepath.Join(d.o.Dir, frozenFile)
	mount, err := os.ReadFile(at)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	err = ioctl(string(mount), fiThaw)
	if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, fs.ErrNotExist) { // not frozen, or unmounted by a reboot
		return fmt.Errorf("thaw the volume at %s: %w", mount, err)
	}
	return os.Remove(at)
}

func ioctl(path string, request uint) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetInt(int(f.Fd()), request, 0)
}

// Write creates a volume of at least size bytes from a stream of sparse.Send. Once the new data are synced, any
// previous data of the volume move to the trash, under a new name and with about as their description. No pod may use
// the volume meanwhile.
func (d *Driver) Write(handle string, size int64, data io.Reader, about any) (err error) {
	if !isName(handle) {
		return fmt.Errorf("volumeHandle %q is not a file name", handle)
	}
	if err := d.ready(true); err != nil {
		return err
	}
	fresh, err := d.begin(handle)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.abort(handle))
		}
	}()
	f, err := os.OpenFile(filepath.Join(fresh, imageFile), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := d.reserve(f.Name(), round(size)); err != nil {
		return err
	}
	if err := sparse.Receive(data, f); err != nil {
		return err
	}
	if err := atomicfile.Sync(fresh); err != nil {
		return err
	}
	if err := d.Discard(handle, about); err != nil {
		return err
	}
	return rename(fresh, d.dir(liveDir, handle))
}

// rename durably moves a volume's directory. It fails if the destination exists.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.Sync(filepath.Dir(to)), atomicfile.Sync(filepath.Dir(from)))
}

func isName(handle string) bool { return beneath.Check(handle) == nil }
