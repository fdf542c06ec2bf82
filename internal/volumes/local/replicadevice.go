package local

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// resizeTimeout limits the wait for the peer's answer to a resize, during which the volume is frozen.
const resizeTimeout = time.Minute

// Attached returns the handles of the replicas that have a DRBD device. Like Mounted, DeviceSize and Percent, it does not need the
// volumes' disk, starts no process, and never blocks.
func (r *Replicas) Attached() ([]string, error) { return r.devices.attached() }

// Mounted reports whether the file system on a replica's DRBD device is mounted anywhere, or the device is still below a clone.
func (r *Replicas) Mounted(handle string) bool { return r.devices.mounted(handle) }

// DeviceSize returns the size of a replica's DRBD device in bytes, or 0 if the replica is not attached.
func (r *Replicas) DeviceSize(handle string) int64 { return r.devices.size(handle) }

// Percent returns the progress of a replica's resync, or 0.
func (r *Replicas) Percent(handle string) int {
	status, _ := r.devices.status(handle) // the zero value after an error
	return status.Percent
}

// Watch is like [drbd.Device.Watch] for all replicas. An empty handle stands for any replica. Watch loads the module.
func (r *Replicas) Watch(ctx context.Context, changed func(handle string)) error {
	if r.o.DRBD == nil {
		return errNoDRBD
	}
	return r.o.DRBD.Watch(ctx, func(minor int) {
		noted, _ := r.devices.notedDevices() // after an error, the change concerns any replica
		changed(noted[minor])
	})
}

// Sync writes the changes of a mounted replica to its device. It blocks while the volume is suspended.
func (r *Replicas) Sync(handle string) error { return r.devices.whileMounted(handle, (*Tree).Sync) }

// Thaw ends any freeze of a replicated volume, by a killed noded or by a pod, after a running call of Freezer.Frozen has ended. It also
// takes originTarget from a volume whose clones are gone. It blocks while the volume is suspended, and works if the disk has failed.
func (r *Replicas) Thaw(handle string) error { return r.freezer.thawReplica(handle) }

// Device returns the DRBD device of a Replicated image. Format and Attach load the module. Only these methods, Flush and Resize need
// the volumes' disk. Resize freezes the volume and waits for the peer, so it may block. commandLock is [drbd.Kernel.Lock].
func (r *Replicas) Device(handle string, commandLock *os.File) drbd.Device {
	return replicaDevice{replicas: r, devices: r.devices, handle: handle, commandLock: commandLock}
}

// replicaDevice adds the loop devices to the host's device. DRBD keeps them attached.
type replicaDevice struct {
	replicas    *Replicas
	devices     *drbdDevices
	handle      string
	commandLock *os.File
}

// withLoops calls do with a device that has its loop devices.
func (r replicaDevice) withLoops(do func(device drbd.Device, minor int) error) error {
	replica, err := r.replicas.expect(r.handle, Replicated)
	if err != nil {
		return err
	}
	if r.replicas.o.DRBD == nil {
		return errNoDRBD
	}
	var loops []string
	for _, file := range []string{r.replicas.files.image(r.handle), filepath.Join(r.replicas.files.dir(liveDir, r.handle), metadataFile)} {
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
	minor := int(replica.Port) - drbd.FirstPort
	return do(r.replicas.o.DRBD.Device(drbd.Resource{Minor: minor, Data: loops[0], Metadata: loops[1], Lock: r.commandLock}), minor)
}

// do calls a method of the host's device, which must be attached.
func (r replicaDevice) do(ctx context.Context, method func(drbd.Device, context.Context) error) error {
	minor, noted, err := r.devices.notedMinor(r.handle)
	if err != nil {
		return err
	} else if !noted {
		return errDetached
	}
	return method(r.replicas.o.DRBD.Device(drbd.Resource{Minor: minor, Lock: r.commandLock}), ctx)
}

var errDetached = errors.New("the copy of the volume is not attached")

// ifAttached is like do, but does nothing for a detached replica.
func (r replicaDevice) ifAttached(ctx context.Context, method func(drbd.Device, context.Context) error) error {
	if err := r.do(ctx, method); !errors.Is(err, errDetached) {
		return err
	}
	return nil
}

func (r replicaDevice) Format(ctx context.Context, complete bool) error {
	if err := r.devices.load(ctx); err != nil {
		return err
	}
	return r.withLoops(func(device drbd.Device, _ int) error { return device.Format(ctx, complete) })
}

func (r replicaDevice) Attach(ctx context.Context) error {
	if r.devices.path(r.handle) != "" {
		return nil
	}
	if err := r.devices.load(ctx); err != nil {
		return err
	}
	if err := r.replicas.Grow(r.handle, 0); err != nil { // an image from the trash has lost its reserved space
		return err
	}
	return r.withLoops(func(device drbd.Device, minor int) error {
		if err := r.devices.noteDevice(r.handle, minor); err != nil {
			return err
		}
		return device.Attach(ctx)
	})
}

func (r replicaDevice) Detach(ctx context.Context) error {
	if err := r.ifAttached(ctx, drbd.Device.Detach); err != nil {
		return err
	}
	return r.devices.forgetDevice(r.handle)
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
	return r.replicas.Watch(ctx, func(handle string) {
		if handle == r.handle || handle == "" {
			changed()
		}
	})
}

// Resize gives the device the size of the image. No write may be in flight meanwhile, so the volume is frozen.
func (r replicaDevice) Resize(ctx context.Context) error {
	replica, err := r.replicas.expect(r.handle, Replicated)
	if err != nil || r.devices.size(r.handle) >= replica.Size {
		return err
	}
	if err := r.devices.checkReadable(r.handle); err != nil {
		return err
	}
	if state, err := r.State(ctx); err != nil {
		return err
	} else if state.Link != drbd.Connected {
		return errors.New("the volume cannot grow until its copies are in sync")
	}
	frozen := false
	err = r.devices.whileMounted(r.handle, func(t *Tree) error {
		frozen = true
		_, err := r.replicas.freezer.Frozen([]*Tree{t}, func() error { return r.resize(ctx, replica.Size) })
		return err
	})
	if frozen || err != nil {
		return err
	}
	return r.resize(ctx, replica.Size)
}

func (r replicaDevice) resize(ctx context.Context, size int64) error {
	if err := growAttached(r.replicas.files.image(r.handle)); err != nil {
		return err
	}
	if err := r.do(ctx, drbd.Device.Resize); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, resizeTimeout)
	defer cancel()
	for r.devices.size(r.handle) < size {
		if err := r.devices.checkReadable(r.handle); err != nil {
			return err
		}
		if !wake.Sleep(ctx, 10*time.Millisecond) {
			return fmt.Errorf("the other copy of the volume has not grown to %d bytes: %w", size, ctx.Err())
		}
	}
	return nil
}
