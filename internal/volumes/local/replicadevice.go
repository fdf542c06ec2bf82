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
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

var errNoDRBD = errors.New("this program cannot use replicated volumes")

// resizeTimeout limits the wait for the peer's answer to a resize, during which the volume is frozen.
const resizeTimeout = time.Minute

func (d *Driver) load(ctx context.Context) error {
	if d.o.DRBD == nil {
		return errNoDRBD
	}
	return d.o.DRBD.Load(ctx)
}

// devicePath returns the path of a copy's DRBD device, or "" if the copy is not attached.
func (d *Driver) devicePath(handle string) string {
	if minor, noted, _ := d.notedMinor(handle); noted { // the methods that change something report the error
		return d.o.DRBD.Path(minor)
	}
	return ""
}

// status returns the zero value unless a copy is attached.
func (d *Driver) status(handle string) (drbd.Status, error) {
	minor, noted, err := d.notedMinor(handle)
	if !noted {
		return drbd.Status{}, err
	}
	return d.o.DRBD.Status(minor)
}

// Attached returns the handles of the copies that have a DRBD device. Like Mounted, DeviceSize and Percent, it does not need the
// volumes' disk, starts no process, and never blocks.
func (d *Driver) Attached() ([]string, error) {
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

// Mounted reports whether the file system on a copy's DRBD device is mounted anywhere, or the device is still below a clone.
func (d *Driver) Mounted(handle string) bool {
	path := d.devicePath(handle)
	return path != "" && inUse(path)
}

// DeviceSize returns the size of a copy's DRBD device in bytes, or 0 if the copy is not attached.
func (d *Driver) DeviceSize(handle string) int64 {
	path := d.devicePath(handle)
	if path == "" {
		return 0
	}
	text, _ := os.ReadFile(beneath.Join("/sys/block", filepath.Base(path), "size")) // empty if the device has just gone
	sectors, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return sectors * devmapper.SectorSize
}

// Percent returns the progress of a copy's resync, or 0.
func (d *Driver) Percent(handle string) int {
	status, _ := d.status(handle) // the zero value after an error
	return status.Percent
}

// Watch is like [drbd.Device.Watch] for all copies. An empty handle stands for any copy. Watch loads the module.
func (d *Driver) Watch(ctx context.Context, changed func(handle string)) error {
	if d.o.DRBD == nil {
		return errNoDRBD
	}
	return d.o.DRBD.Watch(ctx, func(minor int) {
		noted, _ := d.notedDevices() // after an error, the change concerns any copy
		changed(noted[minor])
	})
}

// checkCurrent returns ErrNotPrimary if a volume is replicated, and its image may lack writes. Since a failed disk stays detached, a
// call after reading the image also vouches for the time of the reading.
func (d *Driver) checkCurrent(handle string) error {
	if replica, err := hasMetadata(d.dir(liveDir, handle)); !replica {
		return err
	}
	status, err := d.status(handle)
	if err == nil && (!status.Promoted || !status.UpToDate) {
		return ErrNotPrimary
	}
	return err
}

// checkReadable is like checkCurrent, and also refuses a suspended volume. I/O on such a volume would block a thread that no signal
// ends, and its image may have writes that the other copy, which perhaps continues, has never received.
func (d *Driver) checkReadable(handle string) error {
	status, err := d.status(handle)
	if err != nil {
		return err
	}
	if status.Suspended {
		return ErrSuspended
	}
	return d.checkCurrent(handle)
}

// openReplica implements openDevice for an image with metadata.
func (d *Driver) openReplica(handle string) (dev *device, found bool, err error) {
	if err := d.checkReadable(handle); err != nil {
		return nil, false, err
	}
	if err := setSynchronous(d.image(handle), true); err != nil { // in case something has cleared the attribute
		return nil, false, err
	}
	dev, minor, err := d.openDRBD(handle)
	if err != nil {
		return nil, false, err
	}
	if dev, found, err = d.stack(dev, d.image(handle), inUse(dev.path())); err != nil {
		return nil, false, err
	}
	if err := d.o.DRBD.Tune(minor, dev.path()); err != nil {
		return nil, false, errors.Join(err, dev.Close())
	}
	return dev, found, nil
}

// openDRBD opens the DRBD device of a promoted copy, which cannot be demoted until the device is closed.
func (d *Driver) openDRBD(handle string) (dev *device, minor int, err error) {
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

// whileMounted calls do if the file system of a copy is mounted. It does not need the volumes' disk.
func (d *Driver) whileMounted(handle string, do func(*Tree) error) error {
	if !d.Mounted(handle) {
		return nil
	}
	dev, _, err := d.openDRBD(handle)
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

// Sync writes the changes of a mounted copy to its device. It blocks while the volume is suspended.
func (d *Driver) Sync(handle string) error { return d.whileMounted(handle, (*Tree).Sync) }

// Device returns the DRBD device of a Replicated copy. Format and Attach load the module. Only these methods, Flush and Resize need
// the volumes' disk. Resize freezes the volume and waits for the peer, so it may block. commandLock is [drbd.Kernel.Lock].
func (d *Driver) Device(handle string, commandLock *os.File) drbd.Device {
	return replicaDevice{driver: d, handle: handle, commandLock: commandLock}
}

// replicaDevice adds the loop devices to the host's device. DRBD keeps them attached.
type replicaDevice struct {
	driver      *Driver
	handle      string
	commandLock *os.File
}

// withLoops calls do with a device that has its loop devices.
func (r replicaDevice) withLoops(do func(device drbd.Device, minor int) error) error {
	d := r.driver
	c, err := d.expect(r.handle, Replicated)
	if err != nil {
		return err
	}
	if d.o.DRBD == nil {
		return errNoDRBD
	}
	var loops []string
	for _, file := range []string{d.image(r.handle), filepath.Join(d.dir(liveDir, r.handle), metadataFile)} {
		if err := setSynchronous(file, true); err != nil {
			return err
		}
		loop, _, err := attach(file)
		if err != nil {
			return err
		}
		defer loop.Close()
		loops = append(loops, loop.Name())
	}
	minor := int(c.Port) - drbd.FirstPort
	return do(d.o.DRBD.Device(drbd.Resource{Minor: minor, Data: loops[0], Metadata: loops[1], Lock: r.commandLock}), minor)
}

// do calls a method of the host's device, which must be attached.
func (r replicaDevice) do(ctx context.Context, method func(drbd.Device, context.Context) error) error {
	minor, noted, err := r.driver.notedMinor(r.handle)
	if err != nil {
		return err
	} else if !noted {
		return errDetached
	}
	return method(r.driver.o.DRBD.Device(drbd.Resource{Minor: minor, Lock: r.commandLock}), ctx)
}

var errDetached = errors.New("the copy of the volume is not attached")

// ifAttached is like do, but does nothing for a detached copy.
func (r replicaDevice) ifAttached(ctx context.Context, method func(drbd.Device, context.Context) error) error {
	if err := r.do(ctx, method); !errors.Is(err, errDetached) {
		return err
	}
	return nil
}

func (r replicaDevice) Format(ctx context.Context, complete bool) error {
	if err := r.driver.load(ctx); err != nil {
		return err
	}
	return r.withLoops(func(device drbd.Device, _ int) error { return device.Format(ctx, complete) })
}

func (r replicaDevice) Attach(ctx context.Context) error {
	if r.driver.devicePath(r.handle) != "" {
		return nil
	}
	if err := r.driver.load(ctx); err != nil {
		return err
	}
	if err := r.driver.Grow(r.handle, 0); err != nil { // an image from the trash has lost its reserved space
		return err
	}
	return r.withLoops(func(device drbd.Device, minor int) error {
		if err := r.driver.noteDevice(r.handle, minor); err != nil {
			return err
		}
		return device.Attach(ctx)
	})
}

func (r replicaDevice) Detach(ctx context.Context) error {
	if err := r.ifAttached(ctx, drbd.Device.Detach); err != nil {
		return err
	}
	return r.driver.forgetDevice(r.handle)
}

func (r replicaDevice) Connect(ctx context.Context, peer drbd.Peer) error {
	return r.do(ctx, func(device drbd.Device, ctx context.Context) error { return device.Connect(ctx, peer) })
}

func (r replicaDevice) Disconnect(ctx context.Context) error {
	return r.ifAttached(ctx, drbd.Device.Disconnect)
}

func (r replicaDevice) Promote(ctx context.Context) error { return r.do(ctx, drbd.Device.Promote) }
func (r replicaDevice) Demote(ctx context.Context) error  { return r.do(ctx, drbd.Device.Demote) }
func (r replicaDevice) Resume(ctx context.Context) error  { return r.do(ctx, drbd.Device.Resume) }

func (r replicaDevice) Flush(ctx context.Context) error {
	return r.withLoops(func(device drbd.Device, _ int) error { return device.Flush(ctx) })
}

func (r replicaDevice) State(ctx context.Context) (state drbd.State, err error) {
	err = r.ifAttached(ctx, func(device drbd.Device, ctx context.Context) (err error) {
		state, err = device.State(ctx)
		return err
	})
	return state, err
}

func (r replicaDevice) Watch(ctx context.Context, changed func()) error {
	return r.driver.Watch(ctx, func(handle string) {
		if handle == r.handle || handle == "" {
			changed()
		}
	})
}

// Resize gives the device the size of the image. No write may be in flight meanwhile, so the volume is frozen.
func (r replicaDevice) Resize(ctx context.Context) error {
	d := r.driver
	c, err := d.expect(r.handle, Replicated)
	if err != nil || d.DeviceSize(r.handle) >= c.Size {
		return err
	}
	if err := d.checkReadable(r.handle); err != nil {
		return err
	}
	if state, err := r.State(ctx); err != nil {
		return err
	} else if state.Link != drbd.Connected {
		return errors.New("the volume cannot grow until its copies are in sync")
	}
	frozen := false
	err = d.whileMounted(r.handle, func(t *Tree) error {
		frozen = true
		_, err := d.Frozen([]*Tree{t}, func() error { return r.resize(ctx, c.Size) })
		return err
	})
	if frozen || err != nil {
		return err
	}
	return r.resize(ctx, c.Size)
}

func (r replicaDevice) resize(ctx context.Context, size int64) error {
	if err := growAttached(r.driver.image(r.handle)); err != nil {
		return err
	}
	if err := r.do(ctx, drbd.Device.Resize); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, resizeTimeout)
	defer cancel()
	for r.driver.DeviceSize(r.handle) < size {
		if err := r.driver.checkReadable(r.handle); err != nil {
			return err
		}
		if !wake.Sleep(ctx, 10*time.Millisecond) {
			return fmt.Errorf("the other copy of the volume has not grown to %d bytes: %w", size, ctx.Err())
		}
	}
	return nil
}
