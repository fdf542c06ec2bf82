package local

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/volumes/devmapper"
)

// mappedPrefix begins the names of the driver's devices in device-mapper.
const mappedPrefix = "wherry-"

// mappedNames matches these names, and not that of a logical volume in a volume group "wherry".
var mappedNames = regexp.MustCompile(`^` + mappedPrefix + `(loop|drbd)\d+(-clone-\w+)?$`)

// The targets of device-mapper that the driver uses.
const (
	linearTarget   = "linear"
	originTarget   = "snapshot-origin"
	snapshotTarget = "snapshot"
)

// device is the stack of block devices between an image and its file system: a loop device, DRBD if the volume is replicated, and
// a device of device-mapper if clones need it. Only the top of the stack may be mounted, read or written. The kernel takes the stack
// apart after its last use, except DRBD and its loop devices.
type device struct {
	image *os.File
	// lower is the DRBD device if replica is set, and otherwise the loop device.
	lower   *os.File
	replica bool
	// mapped may be nil.
	mapped *devmapper.Device
}

// top returns the device that has the file system.
func (v *device) top() *os.File {
	if v.mapped != nil {
		return v.mapped.File
	}
	return v.lower
}

// path returns the path of the device that has the file system.
func (v *device) path() string { return v.top().Name() }

// replicaOptions keep ext4 from sending flushes, which DRBD can lose (trap 10 in docs/replication-protocol.md). The thread that
// initializes inode tables would send a flush in spite of barrier=0. These options are safe only because openReplica has made the
// image synchronous.
const replicaOptions = "barrier=0,noinit_itable"

// withDefaults returns a copy of a volume's mount options that begins with the default reaction to errors. Without that option, the
// superblock would decide. Another node may have written the superblock, and could ask for a kernel panic.
func withDefaults(options []string) []string {
	return slices.Concat([]string{"errors=continue"}, options)
}

// mount mounts the file system at dir.
func (v *device) mount(dir string, options []string) error {
	options = withDefaults(options)
	if v.replica {
		options = append(options, replicaOptions) // the last option wins
	}
	return mountDevice(v.path(), dir, "ext4", options)
}

// Close closes the devices. They last while they are mounted.
func (v *device) Close() error {
	var err error
	if v.mapped != nil {
		err = v.mapped.File.Close()
	}
	if v.image != nil {
		err = errors.Join(err, v.image.Close())
	}
	return errors.Join(err, v.lower.Close())
}

// mappedName returns the name of the device on top of the lower device. The name is unique, since the mapped device keeps the lower
// device open.
func (v *device) mappedName() string { return mappedPrefix + filepath.Base(v.lower.Name()) }

// hasHolder reports whether another block device is on top of the device at path.
func hasHolder(path string) bool {
	holders, err := os.ReadDir(beneath.Join("/sys/block", filepath.Base(path), "holders"))
	return err == nil && len(holders) > 0
}

// inUse reports whether the device at path has a mounted file system or another device on top. It does not touch the device.
func inUse(path string) bool {
	_, err := os.Stat(beneath.Join("/sys/fs/ext4", filepath.Base(path)))
	return err == nil || hasHolder(path)
}

// table returns a table that passes all requests to the lower device, by linearTarget or originTarget.
func (v *device) table(target string) (devmapper.Table, error) {
	size, err := v.lower.Seek(0, io.SeekEnd)
	t := devmapper.Table{Size: size, Target: target, Parameters: v.lower.Name()}
	if target == linearTarget {
		t.Parameters += " 0"
	}
	return t, err
}

// remap gives the mapped device a target, and the size of the lower device. The caller holds the device's lock in Driver.mapping.
func (v *device) remap(target string) error {
	t, err := v.table(target)
	if err != nil {
		return err
	}
	return v.mapped.Replace(t)
}

// openDevice opens the devices of an image, creating them if necessary, and reports whether the image may be mounted already.
// An image with metadata is opened only through its promoted DRBD device.
func (d *Driver) openDevice(image string) (dev *device, found bool, err error) {
	if replica, err := hasMetadata(filepath.Dir(image)); err != nil {
		return nil, false, err
	} else if replica {
		return d.openReplica(filepath.Base(filepath.Dir(image)))
	}
	loop, found, err := attach(image)
	if err != nil {
		return nil, false, err
	}
	return d.stack(&device{lower: loop}, image, found)
}

// stack implements openDevice for the layers other than dev.lower. It closes dev if it fails.
func (d *Driver) stack(dev *device, image string, found bool) (_ *device, _ bool, err error) {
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
	if d.needsMapping() && devmapper.CheckTarget(snapshotTarget) == nil && dev.addMapping() == nil {
		return dev, false, nil
	}
	return dev, found, nil
}

// needsMapping reports whether clones of volumes can only be made by device-mapper.
func (d *Driver) needsMapping() bool {
	var st unix.Statfs_t
	if !d.o.DeviceMapper || unix.Statfs(d.o.Dir, &st) != nil {
		return false
	}
	return uint32(st.Type) != unix.XFS_SUPER_MAGIC && uint32(st.Type) != unix.BTRFS_SUPER_MAGIC
}

func (v *device) addMapping() error {
	t, err := v.table(linearTarget)
	if err != nil {
		return err
	}
	mapped, err := devmapper.Create(v.mappedName(), t)
	if err != nil {
		return err
	}
	if err := mapped.Activate(); err != nil {
		return errors.Join(err, mapped.File.Close())
	}
	v.mapped = mapped
	return nil
}

// lock waits for the lock of a key.
func lock(locks *keyed.Locks, key string) (unlock func()) {
	unlock, _ = locks.Lock(context.Background(), key) // fails only if the context ends
	return unlock
}

// growDevice gives the devices the size of their image, or of their DRBD device.
func (d *Driver) growDevice(dev *device) error {
	defer lock(&d.mapping, dev.mappedName())()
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
func (d *Driver) isMounted(image *os.File) (bool, error) {
	if used, err := isAttached(image); !used || err != nil {
		return false, err
	}
	dev, _, err := d.openDevice(image.Name())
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

// tidyDevices removes the devices that a killed noded was creating, and takes originTarget from the volumes whose clones are gone.
func (d *Driver) tidyDevices() error {
	if !d.o.DeviceMapper || !devmapper.Loaded() {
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
	live, err := d.list(liveDir)
	for _, v := range live {
		err = errors.Join(err, resetOrigin(d.image(v.Handle), names))
	}
	return err
}

// resetOrigin gives the mapped device of an image linearTarget again, unless a clone of the image is among the devices. It finds no
// device of a replicated volume, which might block: see Driver.Thaw.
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

func (v *device) resetOrigin(devices []string) error {
	if slices.ContainsFunc(devices, func(name string) bool { return strings.HasPrefix(name, v.clonePrefix()) }) {
		return nil
	}
	if now, err := v.mapped.Status(); err != nil || now.Target == linearTarget {
		return err
	}
	return v.remap(linearTarget)
}

// clonePrefix begins the names of the device's dm-snapshots.
func (v *device) clonePrefix() string { return v.mappedName() + "-clone-" }
