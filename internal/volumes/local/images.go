package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// replacesFile is an empty file beside an image that is complete, and for which the volume's former data go to the trash.
const replacesFile = "replaces"

// ErrNoTrash means that data are not replaced, because the present data could not be brought back.
var ErrNoTrash = errors.New("the present data would be lost, because the node's volume-trash-size is 0: use another claim")

// Images creates, replaces and describes the images of volumes. A new image appears under its name only when it is complete.
type Images struct {
	o         *Options
	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	space     *Space
	trash     *Trash
}

// List returns the volumes that are not in the trash.
func (i *Images) List() ([]Stored, error) {
	if err := i.directory.ready(); err != nil {
		return nil, err
	}
	return i.files.list(liveDir)
}

// Describe stores a description beside a volume's data, by which the data can be identified if the cluster forgets the
// volume. It is no error if the node has no such volume.
func (i *Images) Describe(handle string, about any) error {
	defer i.space.lock()()
	if !isName(handle) || !i.files.has(handle) {
		return nil
	}
	return i.files.describe(handle, about)
}

// About returns the description of a volume, or nil if it has none.
func (i *Images) About(handle string) (json.RawMessage, error) {
	if !isName(handle) {
		return nil, nil
	}
	about, err := os.ReadFile(filepath.Join(i.files.dir(liveDir, handle), aboutFile))
	if errors.Is(err, fs.ErrNotExist) { // new data have none yet
		return nil, nil
	}
	return about, err
}

// checkTrash returns ErrNoTrash if new data would end the present data of a volume.
func (i *Images) checkTrash(handle string) error {
	if i.o.TrashSize == 0 && i.files.has(handle) {
		return ErrNoTrash
	}
	return nil
}

// Write creates a volume of at least size bytes from a stream of sparse.Send. Once the new data are synced, any
// previous data of the volume move to the trash, under a new name and with about as their description. No pod may use
// the volume meanwhile.
func (i *Images) Write(handle string, size int64, data io.Reader, about any) error {
	return i.replace(handle, size, about, func(image *os.File) error { return sparse.Receive(data, image) })
}

// replace implements Write with a function that writes and syncs the image.
func (i *Images) replace(handle string, size int64, about any, write func(image *os.File) error) (err error) {
	if !isName(handle) {
		return fmt.Errorf("volumeHandle %q is not a file name", handle)
	}
	if err := i.directory.ensure(true); err != nil {
		return err
	}
	if i.devices.path(handle) != "" {
		return ErrAttached
	}
	fresh, err := i.begin(handle)
	if err != nil {
		return err
	}
	trimmed := false
	defer func() {
		if err != nil {
			err = errors.Join(err, i.abort(handle))
		}
		if err != nil && trimmed {
			err = errors.Join(err, untrim(i.files.image(handle)))
		}
	}()
	f, err := os.OpenFile(filepath.Join(fresh, imageFile), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if free, err := i.space.unused(); err == nil && free < round(size) {
		trimmed = trim(i.files.image(handle)) == nil // previous data, if any, need no reserve in the trash
	}
	if err := i.space.reserve(f.Name(), round(size)); err != nil {
		return err
	}
	if err := write(f); err != nil {
		return err
	}
	if i.files.has(handle) {
		if err := os.WriteFile(filepath.Join(fresh, replacesFile), nil, 0o600); err != nil {
			return err
		}
	}
	if err := atomicfile.Sync(fresh); err != nil {
		return err
	}
	if err := i.trash.Discard(handle, about); err != nil {
		return err
	}
	return rename(fresh, i.files.dir(liveDir, handle))
}

// begin creates the empty directory of an incomplete volume, and returns its path.
func (i *Images) begin(handle string) (string, error) {
	if err := i.abort(handle); err != nil {
		return "", err
	}
	return i.files.dir(newDir, handle), os.Mkdir(i.files.dir(newDir, handle), 0o700)
}

// abort removes an incomplete volume. If the former data are in the trash already, it completes the replacement
// instead, or the volume's only data would expire there.
func (i *Images) abort(handle string) error {
	fresh := i.files.dir(newDir, handle)
	_, imageErr := os.Lstat(filepath.Join(fresh, imageFile))
	_, markErr := os.Lstat(filepath.Join(fresh, replacesFile))
	complete := imageErr == nil && markErr == nil
	if complete && !i.files.has(handle) {
		return rename(fresh, i.files.dir(liveDir, handle))
	}
	return i.space.remove(newDir, Stored{Handle: handle}, incomplete)
}

// Complete completes a replacement of a volume's data that has failed between its two renames. Nothing may be writing new data
// of the volume.
func (i *Images) Complete(handle string) error {
	if err := i.directory.ready(); err != nil || !isName(handle) {
		return err
	}
	return i.abort(handle)
}

// originAttribute is the extended attribute of an image that holds the origin given to Images.Fill or Snapshots.Revert.
const originAttribute = "user.wherry.origin"

// Fill is like Write for a volume whose files are written by a function. origin identifies the request, see Origin.
func (i *Images) Fill(ctx context.Context, handle string, size int64, origin string, about any, write func(*Tree) error) error {
	if err := i.checkTrash(handle); err != nil {
		return err
	}
	return i.replace(handle, size, about, func(image *os.File) error {
		if err := populate(ctx, image, write); err != nil {
			return err
		}
		_ = setOrigin(image, origin) // without it, a request is at worst repeated
		return image.Sync()
	})
}

func setOrigin(image *os.File, origin string) error {
	return os.NewSyscallError("note the origin of the volume's data", unix.Fsetxattr(int(image.Fd()), originAttribute, []byte(origin), 0))
}

// Origin returns the origin with which Fill or Snapshots.Revert has created a volume, or "".
func (i *Images) Origin(handle string) string {
	b := make([]byte, 1024)
	n, _ := unix.Getxattr(i.files.image(handle), originAttribute, b)
	return string(b[:max(n, 0)])
}

// Written returns the bytes of a volume's image without its reserve, or 0 if the volume has no image.
func (i *Images) Written(handle string) (int64, error) {
	if !isName(handle) || !i.files.has(handle) {
		return 0, nil
	}
	image, err := os.Open(i.files.image(handle))
	if err != nil {
		return 0, err
	}
	defer image.Close()
	layout, err := sparse.Scan(image)
	return layout.Bytes(), err
}
