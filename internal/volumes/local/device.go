package local

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/beneath"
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

// replicaOptions keep ext4 from sending flushes, which DRBD can lose (trap 10 in docs/internals/replication-protocol.md). The thread that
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

// remap gives the mapped device a target, and the size of the lower device. The caller holds the device's lock in deviceStacks.mapping.
func (v *device) remap(target string) error {
	t, err := v.table(target)
	if err != nil {
		return err
	}
	return v.mapped.Replace(t)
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
