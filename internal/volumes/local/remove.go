package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// Reason says why the data of a volume were removed. docs/storage.md lists every reason.
type Reason string

// The reasons for a removal.
const (
	Expired        Reason = "its time in the trash is over"
	Purged         Reason = "an administrator purged it"
	SpaceForVolume Reason = "another volume needs the space"
	SpaceForNode   Reason = "the disk is nearly full"
	TrashOff       Reason = "volume-trash-size is 0"
	Erased         Reason = "an administrator erased the node's volumes"
	// SnapshotDeleted is the only reason besides Erased for which a snapshot is removed.
	SnapshotDeleted Reason = "the snapshot was deleted"
	// incomplete is for an image that never became a volume, and so was never the only copy of anything.
	incomplete Reason = ""
)

// OnRemove sets the function that is called after each removal of a volume's data. It must not call the driver.
func (d *Driver) OnRemove(report func(Stored, Reason)) {
	d.space.Lock()
	defer d.space.Unlock()
	d.removed = report
}

// remove is the only function that removes the data of a volume or a snapshot; archtest checks that. It removes only the files that
// the driver creates, since Dir may contain foreign files. The caller holds d.space, unless the volume is incomplete.
func (d *Driver) remove(kind string, v Stored, why Reason) error {
	if why != incomplete && d.removed == nil {
		return errors.New("the data of a volume cannot be removed before the removal can be reported")
	}
	dir := d.dir(kind, v.Handle)
	if err := os.Remove(filepath.Join(dir, imageFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if why != incomplete {
		d.removed(v, why)
	}
	files := []string{metadataFile, minorFile, "." + minorFile + ".new", aboutFile, "." + aboutFile + ".new", replacesFile, "."}
	for _, name := range files {
		err := os.Remove(beneath.Path(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
			return err
		}
	}
	return nil
}

// begin creates the empty directory of an incomplete volume, and returns its path.
func (d *Driver) begin(handle string) (string, error) {
	if err := d.abort(handle); err != nil {
		return "", err
	}
	return d.dir(newDir, handle), os.Mkdir(d.dir(newDir, handle), 0o700)
}

// abort removes an incomplete volume. If the former data are in the trash already, it completes the replacement
// instead, or the volume's only data would expire there.
func (d *Driver) abort(handle string) error {
	fresh := d.dir(newDir, handle)
	_, imageErr := os.Lstat(filepath.Join(fresh, imageFile))
	_, markErr := os.Lstat(filepath.Join(fresh, replacesFile))
	complete := imageErr == nil && markErr == nil
	if complete && !d.Has(handle) {
		return rename(fresh, d.dir(liveDir, handle))
	}
	return d.remove(newDir, Stored{Handle: handle}, incomplete)
}

// Complete completes a replacement of a volume's data that has failed between its two renames. Nothing may be writing new data
// of the volume.
func (d *Driver) Complete(handle string) error {
	if err := d.Ready(); err != nil || !isName(handle) {
		return err
	}
	return d.abort(handle)
}

// Erase removes all volumes, including the trash, and all snapshots. No pod may use the volumes.
func (d *Driver) Erase() error {
	if err := d.Ready(); err != nil {
		return err
	}
	d.space.Lock()
	defer d.space.Unlock()
	if attached, err := d.Attached(); err != nil {
		return err
	} else if len(attached) > 0 {
		return fmt.Errorf("volume %s: %w", attached[0], ErrAttached)
	}
	snapshots, err := d.listSnapshots()
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		if err := d.remove(snapshotDir, s.Stored, Erased); err != nil {
			return err
		}
	}
	for _, kind := range []string{trashDir, liveDir} {
		list, err := d.list(kind)
		if err != nil {
			return err
		}
		for _, v := range list {
			if err := d.remove(kind, v, Erased); err != nil {
				return err
			}
		}
	}
	return d.removeRecords()
}

// removeRecords removes ReplicaDir and the files in it.
func (d *Driver) removeRecords() error {
	entries, err := os.ReadDir(d.ReplicaDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Type().IsRegular() {
			err = errors.Join(err, os.Remove(beneath.Join(d.ReplicaDir(), e.Name())))
		}
	}
	_ = unix.Rmdir(d.ReplicaDir()) // fails, as intended, if there are foreign directories
	return err
}

// Retire removes the driver's directories and its record if no volume is left, and otherwise returns the number of volumes,
// including the trash and the snapshots. The driver must not be used afterwards.
func (d *Driver) Retire() (left int, err error) {
	live, err := d.Volumes()
	if err != nil {
		return 0, err
	}
	trash, err := d.Trash()
	if err != nil {
		return 0, err
	}
	snapshots, err := d.Snapshots()
	left = len(live) + len(trash) + len(snapshots)
	if err != nil || left > 0 {
		return left, err
	}
	if err := d.removeRecords(); err != nil {
		return 0, err
	}
	for _, file := range []string{d.o.Record, filepath.Join(d.o.Dir, clockFile)} {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	for _, name := range []string{liveDir, newDir, trashDir, snapshotDir, frozenDir, devicesDir} {
		_ = unix.Rmdir(beneath.Join(d.o.Dir, name)) // fails, as intended, if there are foreign files
	}
	return 0, nil
}
