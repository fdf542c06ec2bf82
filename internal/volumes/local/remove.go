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

// Reason says why the data of a volume were removed. docs/reference/storage.md lists every reason.
type Reason string

// The reasons for a removal.
const (
	Expired        Reason = "its time in the trash is over"
	Purged         Reason = "an administrator purged it"
	SpaceForVolume Reason = "another volume needs the space"
	SpaceForNode   Reason = "the disk is nearly full"
	TooMany        Reason = "its namespace has too many deleted volumes"
	TrashOff       Reason = "volume-trash-size is 0"
	Erased         Reason = "an administrator erased the node's volumes"
	// SnapshotDeleted is the only reason besides Erased for which a snapshot is removed.
	SnapshotDeleted Reason = "the snapshot was deleted"
	// incomplete is for an image that never became a volume, and so never had the only data of anything.
	incomplete Reason = ""
)

// OnRemove sets the function that is called after each removal of a volume's data. It must not call the driver.
func (d *Driver) OnRemove(report func(Stored, Reason)) { d.Space.onRemove(report) }

func (s *Space) onRemove(report func(Stored, Reason)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed = report
}

// remove is the only function that removes the data of a volume or a snapshot; archtest checks that. It removes only the files that
// the driver creates, since Dir may contain foreign files. The caller holds the lock, unless the volume is incomplete.
func (s *Space) remove(kind string, v Stored, why Reason) error {
	if why != incomplete && s.removed == nil {
		return errors.New("the data of a volume cannot be removed before the removal can be reported")
	}
	dir := s.files.dir(kind, v.Handle)
	if err := os.Remove(filepath.Join(dir, imageFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if why != incomplete {
		s.removed(v, why)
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

// Erase removes all volumes, including the trash, and all snapshots. No pod may use the volumes.
func (d *Driver) Erase() error {
	if err := d.directory.ready(); err != nil {
		return err
	}
	defer d.Space.lock()()
	if attached, err := d.devices.attached(); err != nil {
		return err
	} else if len(attached) > 0 {
		return fmt.Errorf("volume %s: %w", attached[0], ErrAttached)
	}
	snapshots, err := d.Snapshots.list()
	if err != nil {
		return err
	}
	for _, s := range snapshots {
		if err := d.Space.remove(snapshotDir, s.Stored, Erased); err != nil {
			return err
		}
	}
	for _, kind := range []string{trashDir, liveDir} {
		list, err := d.files.list(kind)
		if err != nil {
			return err
		}
		for _, v := range list {
			if err := d.Space.remove(kind, v, Erased); err != nil {
				return err
			}
		}
	}
	return d.removeRecords()
}

// removeRecords removes the directory of Replicas.RecordFile and the files in it.
func (d *Driver) removeRecords() error {
	entries, err := os.ReadDir(d.files.recordDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.Type().IsRegular() {
			err = errors.Join(err, os.Remove(beneath.Join(d.files.recordDir(), e.Name())))
		}
	}
	_ = unix.Rmdir(d.files.recordDir()) // fails, as intended, if there are foreign directories
	return err
}

// Retire removes the driver's directories and its record if no volume is left, and otherwise returns the number of volumes,
// including the trash and the snapshots. The driver must not be used afterwards.
func (d *Driver) Retire() (left int, err error) {
	live, err := d.Images.List()
	if err != nil {
		return 0, err
	}
	trash, err := d.Trash.List()
	if err != nil {
		return 0, err
	}
	snapshots, err := d.Snapshots.List()
	left = len(live) + len(trash) + len(snapshots)
	if err != nil || left > 0 {
		return left, err
	}
	if err := d.removeRecords(); err != nil {
		return 0, err
	}
	for _, file := range []string{d.o.Record, filepath.Join(d.files.root, clockFile)} {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
	}
	for _, name := range []string{liveDir, newDir, trashDir, snapshotDir, frozenDir, devicesDir} {
		_ = unix.Rmdir(beneath.Join(d.files.root, name)) // fails, as intended, if there are foreign files
	}
	return 0, nil
}
