package local

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// replacesFile is an empty file beside an image that is complete, and for which the volume's former data go to the trash.
const replacesFile = "replaces"

// ErrNoTrash means that data are not replaced, because the present data could not be brought back.
var ErrNoTrash = errors.New("the present data would be lost, because the node's volume-trash-size is 0: use another claim")

// checkTrash returns ErrNoTrash if new data would end the present data of a volume.
func (d *Driver) checkTrash(handle string) error {
	if d.o.TrashSize == 0 && d.Has(handle) {
		return ErrNoTrash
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
	if d.devicePath(handle) != "" {
		return ErrAttached
	}
	fresh, err := d.begin(handle)
	if err != nil {
		return err
	}
	trimmed := false
	defer func() {
		if err != nil {
			err = errors.Join(err, d.abort(handle))
		}
		if err != nil && trimmed {
			err = errors.Join(err, untrim(d.image(handle)))
		}
	}()
	f, err := os.OpenFile(filepath.Join(fresh, imageFile), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if free, err := d.unused(); err == nil && free < round(size) {
		trimmed = trim(d.image(handle)) == nil // previous data, if any, need no reserve in the trash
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
