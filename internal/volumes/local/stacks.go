package local

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
)

// deviceStacks builds the stack of devices of each volume, and changes the tables of its mapped device.
type deviceStacks struct {
	o       *Options
	files   *volumeDir
	devices *drbdDevices

	// mapping has a lock for each mapped device, which is held while the device's table is replaced.
	mapping keyed.Locks
	// counting guards clones, the number of dm-snapshots of each mapped device.
	counting sync.Mutex
	clones   map[string]int
}

// open opens the devices of an image, creating them if necessary, and reports whether the image may be mounted already.
// An image with metadata is opened only through its promoted DRBD device.
func (s *deviceStacks) open(image string) (dev *device, found bool, err error) {
	if replica, err := hasMetadata(filepath.Dir(image)); err != nil {
		return nil, false, err
	} else if replica {
		return s.openReplica(filepath.Base(filepath.Dir(image)))
	}
	loop, found, err := attach(image)
	if err != nil {
		return nil, false, err
	}
	return s.stack(&device{lower: loop}, image, found)
}

// openReplica implements open for an image with metadata.
func (s *deviceStacks) openReplica(handle string) (dev *device, found bool, err error) {
	if err := s.devices.checkReadable(handle); err != nil {
		return nil, false, err
	}
	if err := setSynchronous(s.files.image(handle), true); err != nil { // in case something has cleared the attribute
		return nil, false, err
	}
	dev, minor, err := s.devices.open(handle)
	if err != nil {
		return nil, false, err
	}
	if dev, found, err = s.stack(dev, s.files.image(handle), inUse(dev.path())); err != nil {
		return nil, false, err
	}
	if err := s.o.DRBD.Tune(minor, dev.path()); err != nil {
		return nil, false, errors.Join(err, dev.Close())
	}
	return dev, found, nil
}

// stack implements open for the layers other than dev.lower. It closes dev if it fails.
func (s *deviceStacks) stack(dev *device, image string, found bool) (_ *device, _ bool, err error) {
	if dev.image, err = os.Open(image); err != nil {
		return nil, false, errors.Join(err, dev.Close())
	}
	if found && hasHolder(dev.lower.Name()) {
		if dev.mapped, err = devmapper.Open(dev.mappedName()); err == nil {
			return dev, true, nil
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, false, errors.Join(err, dev.Close())
		}
	}
	// Without device-mapper a volume only lacks clones. The kernel refuses to map a loop device that is mounted, for example by
	// an older noded, and to mount a loop device that is mapped.
	if s.needsMapping() && devmapper.CheckTarget(snapshotTarget) == nil && dev.addMapping() == nil {
		return dev, false, nil
	}
	return dev, found, nil
}

// needsMapping reports whether clones of volumes can only be made by device-mapper.
func (s *deviceStacks) needsMapping() bool {
	var st unix.Statfs_t
	if !s.o.DeviceMapper || unix.Statfs(s.files.root, &st) != nil {
		return false
	}
	return uint32(st.Type) != unix.XFS_SUPER_MAGIC && uint32(st.Type) != unix.BTRFS_SUPER_MAGIC
}

// lock waits for the lock of a key.
func lock(locks *keyed.Locks, key string) (unlock func()) {
	unlock, _ = locks.Lock(context.Background(), key) // fails only if the context ends
	return unlock
}

// grow gives the devices the size of their image, or of their DRBD device.
func (s *deviceStacks) grow(dev *device) error {
	defer lock(&s.mapping, dev.mappedName())()
	if !dev.replica {
		if err := growLoop(dev.lower); err != nil {
			return err
		}
	}
	if dev.mapped == nil {
		return nil
	}
	now, err := dev.mapped.Status()
	if err != nil {
		return err
	}
	return dev.remap(now.Target)
}

// isMounted reports whether the file system of a volume is mounted anywhere, for example in a container that sees the node's mounts.
func (s *deviceStacks) isMounted(image *os.File) (bool, error) {
	if used, err := isAttached(image); !used || err != nil {
		return false, err
	}
	dev, _, err := s.open(image.Name())
	if err != nil {
		return false, err
	}
	defer dev.Close()
	exclusive, err := os.OpenFile(dev.path(), os.O_RDONLY|os.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	return false, exclusive.Close()
}

// activateSnapshot starts the dm-snapshot of a clone.
func (s *deviceStacks) activateSnapshot(c *Clone) error {
	defer lock(&s.mapping, c.origin.mappedName())()
	if size, err := c.origin.lower.Seek(0, io.SeekEnd); err != nil {
		return err
	} else if size != c.size {
		return errors.New("the volume is growing")
	}
	if err := c.snapshot.Activate(); err != nil {
		return err
	}
	s.countClones(c.origin, 1)
	c.counted = true
	// The origin comes second, also if it has other clones: it learns the size of their chunks when it is activated.
	return c.origin.remap(originTarget)
}

// releaseOrigin gives a volume linearTarget again after its last dm-snapshot.
func (s *deviceStacks) releaseOrigin(origin *device) error {
	defer lock(&s.mapping, origin.mappedName())()
	if s.countClones(origin, -1) > 0 {
		return nil
	}
	return origin.remap(linearTarget)
}

// dropUnusedOrigin gives a mapped device linearTarget again, unless the kernel has a dm-snapshot of it.
func (s *deviceStacks) dropUnusedOrigin(dev *device) error {
	defer lock(&s.mapping, dev.mappedName())()
	names, err := devmapper.List()
	if err != nil {
		return err
	}
	return dev.resetOrigin(names)
}

// countClones changes the number of a device's dm-snapshots, and returns the new number.
func (s *deviceStacks) countClones(origin *device, change int) int {
	s.counting.Lock()
	defer s.counting.Unlock()
	name := origin.mappedName()
	count := s.clones[name] + change
	s.clones[name] = count
	if count == 0 {
		delete(s.clones, name)
	}
	return count
}

// tidy removes the devices that a killed noded was creating, and takes originTarget from the volumes whose clones are gone.
func (s *deviceStacks) tidy() error {
	if !s.o.DeviceMapper || !devmapper.Loaded() {
		return nil
	}
	names, err := devmapper.List()
	if err != nil {
		return nil //nolint:nilerr // noded may not use device-mapper, as in a container, and so has left nothing
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !mappedNames.MatchString(name) })
	if len(names) == 0 {
		return nil
	}
	for _, name := range names {
		if err := devmapper.Remove(name); err != nil { // the devices in use stay until their last use, as before
			return err
		}
	}
	if names, err = devmapper.List(); err != nil {
		return err
	}
	live, err := s.files.list(liveDir)
	for _, v := range live {
		err = errors.Join(err, resetOrigin(s.files.image(v.Handle), names))
	}
	return err
}

// resetOrigin gives the mapped device of an image linearTarget again, unless a clone of the image is among the devices. It finds no
// device of a replicated volume, which might block: see Replicas.Thaw.
func resetOrigin(image string, devices []string) (err error) {
	dev := &device{}
	if dev.image, err = os.Open(image); err != nil {
		return err
	}
	if dev.lower, err = attached(dev.image); dev.lower == nil {
		return errors.Join(err, dev.image.Close())
	}
	defer dev.Close()
	if dev.mapped, err = devmapper.Open(dev.mappedName()); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return dev.resetOrigin(devices)
}
