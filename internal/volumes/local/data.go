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

// replacesFile is an empty file beside an image that is complete, and for which the volume's former data go to the trash.
const replacesFile = "replaces"

// ErrBusy means that a backup has mounted the volume.
var ErrBusy = errors.New("a backup is reading it")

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
	if err != nil || mount == "" && !d.hasTree(handle) {
		return from, Unused, err
	}
	defer from.Close()
	if mount == "" && pause == 0 {
		return nil, "", ErrBusy
	} else if mount != "" && !isMount(mount) {
		return nil, "", errors.New("the volume is assigned to pods but not mounted yet: see their Events")
	}
	t, err := d.Mount(ctx, handle, nil)
	if err != nil {
		return nil, "", err
	}
	defer t.Close()
	_, err = d.Frozen([]*Tree{t}, func() (err error) {
		if f, err = d.Clone(t); err == nil {
			how = Snapshot
		} else if f, err = d.temporary(); err == nil {
			how = Frozen
			err = d.copy(ctx, f, from, pause)
		}
		return err
	})
	if err != nil && f != nil {
		return nil, "", errors.Join(err, f.Close())
	}
	return f, how, err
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

// Write creates a volume of at least size bytes from a stream of sparse.Send. Once the new data are synced, any
// previous data of the volume move to the trash, under a new name and with about as their description. No pod may use
// the volume meanwhile.
func (d *Driver) Write(handle string, size int64, data io.Reader, about any) error {
	return d.replace(handle, size, about, func(image *os.File) error { return sparse.Receive(data, image) })
}

// replace implements Write with a function that writes and syncs the image.
func (d *Driver) replace(handle string, size int64, about any, write func(image *os.File) error) (err error) {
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
	if free, err := d.unused(); err == nil && free < round(size) {
		_ = trim(d.image(handle)) // previous data, if any, need no reserve; their next use would renew it
	}
	if err := d.reserve(f.Name(), round(size)); err != nil {
		return err
	}
	if err := write(f); err != nil {
		return err
	}
	if d.Has(handle) {
		if err := os.WriteFile(filepath.Join(fresh, replacesFile), nil, 0o600); err != nil {
			return err
		}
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
