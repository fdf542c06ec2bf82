package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
)

// Tree is the file system of an image, mounted for noded alone. The mount has no path and ends with noded. If pods use the
// image too, both see the same files, and the pods can start and stop as usual. The mount follows no symbolic links.
type Tree struct {
	handle string
	device *device
	root   *os.File
	closed func()
}

// Mounter mounts volumes for noded itself, and knows which of these mounts are open.
type Mounter struct {
	files     *volumeDir
	directory *directory
	stacks    *deviceStacks
	space     *Space

	// trees maps each open *Tree of a volume to the volume's handle.
	trees sync.Map
}

// Mount mounts a volume with its mount options. No pod may be mounting the volume at the same time.
func (m *Mounter) Mount(ctx context.Context, handle string, options []string) (*Tree, error) {
	if err := m.directory.ready(); err != nil {
		return nil, err
	}
	dev, found, err := m.stacks.open(m.files.image(handle))
	if err != nil {
		return nil, err
	}
	if !found {
		if err := repair(ctx, m.files.image(handle), dev.path()); err != nil {
			return nil, errors.Join(err, dev.Close())
		}
	}
	t, err := mountTree(dev, options)
	if err != nil {
		return nil, err
	}
	m.trees.Store(t, handle)
	t.handle = handle
	t.closed = func() { m.trees.Delete(t) }
	return t, nil
}

// hasTree reports whether a Tree of the volume is open.
func (m *Mounter) hasTree(handle string) bool {
	for _, of := range m.trees.Range {
		if of == handle {
			return true
		}
	}
	return false
}

// MountImage mounts an image that is not a volume, such as the result of Reader.Read. The file may be closed afterwards.
func MountImage(image *os.File) (*Tree, error) {
	loop, err := temporaryLoop(image)
	if err != nil {
		return nil, err
	}
	return mountTree(&device{lower: loop}, nil)
}

// mountTree takes over a device, and mounts it.
func mountTree(dev *device, options []string) (*Tree, error) {
	root, err := mountDetached(dev, options)
	if errors.Is(err, unix.EBUSY) { // the pods' mount is read-only
		root, err = mountDetached(dev, []string{"ro"})
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mount %s: %w", dev.path(), err), dev.Close())
	}
	return &Tree{device: dev, root: root, closed: func() {}}, nil
}

func mountDetached(dev *device, options []string) (root *os.File, err error) {
	config, err := unix.Fsopen("ext4", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer unix.Close(config)
	// A pod that starts meanwhile gets the file system with these options. The kernel refuses the options that concern only a mount.
	for o := range strings.SplitSeq(strings.Join(withDefaults(options), ","), ",") {
		if key, value, ok := strings.Cut(o, "="); ok {
			_ = unix.FsconfigSetString(config, key, value)
		} else {
			_ = unix.FsconfigSetFlag(config, key)
		}
	}
	if dev.replica {
		if err := cmp.Or(unix.FsconfigSetString(config, "barrier", "0"), unix.FsconfigSetFlag(config, "noinit_itable")); err != nil {
			return nil, fmt.Errorf("set the options %s: %w", replicaOptions, err)
		}
	}
	if err := cmp.Or(unix.FsconfigSetString(config, "source", dev.path()), unix.FsconfigCreate(config)); err != nil {
		return nil, err
	}
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NOATIME)
	if err != nil {
		return nil, err
	}
	defer unix.Close(mount)
	return mounts.OpenDetached(mount, "volume")
}

// Device returns the path of the block device, which may be mounted a second time.
func (t *Tree) Device() string { return t.device.path() }

// Path returns a path of the root directory that is valid in this process.
func (t *Tree) Path() string { return mounts.PathOf(t.root) }

// Used returns the space that the files take, in bytes.
func (t *Tree) Used() (int64, error) {
	s, err := usage(t.Path())
	return s.Used, err
}

// Sync writes all changes to the disk, which shortens a later freeze.
func (t *Tree) Sync() error { return syncFS(t.Path()) }

// Close unmounts the tree.
func (t *Tree) Close() error {
	defer t.closed()
	return errors.Join(t.root.Close(), t.device.Close())
}

// populate creates a file system in an empty image, and lets write add the files.
func populate(ctx context.Context, image *os.File, write func(*Tree) error) error {
	if err := format(ctx, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), image.Fd())); err != nil {
		return err
	}
	t, err := MountImage(image)
	if err != nil {
		return err
	}
	if err = cmp.Or(keepSpace(t.device.lower), prepareRoot(t.Path())); err == nil {
		err = cmp.Or(write(t), t.Sync())
	}
	return errors.Join(err, t.Close())
}

// Scratch calls write with an empty volume that vanishes afterwards. It takes at most half of the space that volumes could
// still take, and gives the space back as soon as others need it.
func (m *Mounter) Scratch(ctx context.Context, size int64, write func(context.Context, *Tree) error) error {
	if err := m.space.checkObtainable(2 * round(size)); err != nil {
		return err
	}
	image, err := m.files.sparseFile(round(size))
	if err != nil {
		return err
	}
	defer image.Close()
	return m.space.WhileRoom(ctx, func(ctx context.Context) error {
		return populate(ctx, image, func(t *Tree) error { return write(ctx, t) })
	})
}
