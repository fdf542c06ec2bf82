package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

var errNoDRBD = errors.New("this program cannot use replicated volumes")

// drbdDevices knows which replica has which DRBD device, and in what state the device is.
type drbdDevices struct {
	o     *Options
	files *volumeDir

	// mu is held while a replica gets its minor.
	mu sync.Mutex
}

func (d *drbdDevices) load(ctx context.Context) error {
	if d.o.DRBD == nil {
		return errNoDRBD
	}
	return d.o.DRBD.Load(ctx)
}

// path returns the path of a replica's DRBD device, or "" if the replica is not attached.
func (d *drbdDevices) path(handle string) string {
	if minor, noted, _ := d.notedMinor(handle); noted { // the methods that change something report the error
		return d.o.DRBD.Path(minor)
	}
	return ""
}

// status returns the zero value unless a replica is attached.
func (d *drbdDevices) status(handle string) (drbd.Status, error) {
	minor, noted, err := d.notedMinor(handle)
	if !noted {
		return drbd.Status{}, err
	}
	return d.o.DRBD.Status(minor)
}

// attached implements Replicas.Attached.
func (d *drbdDevices) attached() ([]string, error) {
	noted, err := d.notedDevices()
	var handles []string
	for minor, handle := range noted {
		if d.o.DRBD.Path(minor) != "" {
			handles = append(handles, handle)
		}
	}
	slices.Sort(handles)
	return handles, err
}

// mounted implements Replicas.Mounted.
func (d *drbdDevices) mounted(handle string) bool {
	path := d.path(handle)
	return path != "" && inUse(path)
}

// size implements Replicas.DeviceSize.
func (d *drbdDevices) size(handle string) int64 {
	path := d.path(handle)
	if path == "" {
		return 0
	}
	text, _ := os.ReadFile(beneath.Join("/sys/block", filepath.Base(path), "size")) // empty if the device has just gone
	sectors, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return sectors * devmapper.SectorSize
}

// checkCurrent returns ErrNotPrimary if a volume is replicated, and its image may lack writes. Since a failed disk stays detached, a
// call after reading the image also vouches for the time of the reading.
func (d *drbdDevices) checkCurrent(handle string) error {
	if replica, err := hasMetadata(d.files.dir(liveDir, handle)); !replica {
		return err
	}
	status, err := d.status(handle)
	switch {
	case err != nil:
		return err
	case !status.Promoted: // the other node may have written since
		return ErrNotPrimary
	case !status.UpToDate: // the disk has failed, and writes may have gone only to the peer
		return ErrNotPrimary
	}
	return nil
}

// checkReadable is like checkCurrent, and also refuses a suspended volume. I/O on such a volume would block a thread that no signal
// ends, and its image may have writes that the other replica, which perhaps continues, has never received.
func (d *drbdDevices) checkReadable(handle string) error {
	status, err := d.status(handle)
	if err != nil {
		return err
	}
	if status.Suspended {
		return ErrSuspended
	}
	return d.checkCurrent(handle)
}

// open opens the DRBD device of a promoted replica, which cannot be demoted until the device is closed.
func (d *drbdDevices) open(handle string) (dev *device, minor int, err error) {
	minor, noted, err := d.notedMinor(handle)
	if err != nil {
		return nil, 0, err
	} else if !noted {
		return nil, 0, ErrNotPrimary
	}
	f, err := os.OpenFile(d.o.DRBD.Path(minor), os.O_RDWR, 0)
	if err != nil {
		return nil, 0, fmt.Errorf("%w (%s)", ErrNotPrimary, err.Error()) // not fs.ErrNotExist, which would mean missing data
	}
	return &device{lower: f, replica: true}, minor, nil
}

// whileMounted calls do if the file system of a replica is mounted. It does not need the volumes' disk.
func (d *drbdDevices) whileMounted(handle string, do func(*Tree) error) error {
	if !d.mounted(handle) {
		return nil
	}
	dev, _, err := d.open(handle)
	if err != nil {
		return err
	}
	if hasHolder(dev.path()) {
		if dev.mapped, err = devmapper.Open(dev.mappedName()); err != nil {
			return errors.Join(err, dev.Close())
		}
	}
	if !inUse(dev.path()) { // the mapped device has no file system
		return dev.Close()
	}
	t, err := mountTree(dev, nil)
	if err != nil {
		return err
	}
	t.handle = handle
	return errors.Join(do(t), t.Close())
}
