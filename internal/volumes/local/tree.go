package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// Tree is the file system of an image, mounted for noded alone. The mount has no path and ends with noded. If pods use the
// image too, both see the same files, and the pods can start and stop as usual. The mount follows no symbolic links.
type Tree struct {
	handle string
	device *device
	root   *os.File
	closed func()
}

// Mount mounts a volume with its mount options. No pod may be mounting the volume at the same time.
func (d *Driver) Mount(ctx context.Context, handle string, options []string) (*Tree, error) {
	if err := d.Ready(); err != nil {
		return nil, err
	}
	dev, found, err := d.openDevice(d.image(handle))
	if err != nil {
		return nil, err
	}
	if !found {
		if err := repair(ctx, d.image(handle), dev.path()); err != nil {
			return nil, errors.Join(err, dev.Close())
		}
	}
	t, err := mountTree(dev, options)
	if err != nil {
		return nil, err
	}
	d.trees.Store(t, handle)
	t.handle = handle
	t.closed = func() { d.trees.Delete(t) }
	return t, nil
}

// hasTree reports whether a Tree of the volume is open.
func (d *Driver) hasTree(handle string) bool {
	for _, of := range d.trees.Range {
		if of == handle {
			return true
		}
	}
	return false
}

// MountCopy mounts an image that is not a volume. The file may be closed afterwards.
func MountCopy(image *os.File) (*Tree, error) {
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

// originAttribute is the extended attribute of an image that holds the origin given to Fill or Revert.
const originAttribute = "user.wherry.origin"

// Fill is like Write for a volume whose files are written by a function. origin identifies the request, see Origin.
func (d *Driver) Fill(ctx context.Context, handle string, size int64, origin string, about any, write func(*Tree) error) error {
	if err := d.checkTrash(handle); err != nil {
		return err
	}
	return d.replace(handle, size, about, func(image *os.File) error {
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

// Origin returns the origin with which Fill or Revert has created a volume, or "".
func (d *Driver) Origin(handle string) string {
	b := make([]byte, 1024)
	n, _ := unix.Getxattr(d.image(handle), originAttribute, b)
	return string(b[:max(n, 0)])
}

// populate creates a file system in an empty image, and lets write add the files.
func populate(ctx context.Context, image *os.File, write func(*Tree) error) error {
	if err := format(ctx, fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), image.Fd())); err != nil {
		return err
	}
	t, err := MountCopy(image)
	if err != nil {
		return err
	}
	if err = cmp.Or(keepSpace(t.device.lower), prepareRoot(t.Path())); err == nil {
		err = cmp.Or(write(t), t.Sync())
	}
	return errors.Join(err, t.Close())
}

// ErrNoRoom means that the disk has no space to spare for a clone or a scratch volume.
var ErrNoRoom = errors.New("the disk of the volumes has too little free space")

// Scratch calls write with an empty volume that vanishes afterwards. It takes at most half of the space that volumes could
// still take, and gives the space back as soon as others need it.
func (d *Driver) Scratch(ctx context.Context, size int64, write func(context.Context, *Tree) error) error {
	if free, err := d.unused(); err != nil || free < 2*round(size) {
		return cmp.Or(err, ErrNoRoom)
	}
	image, err := d.sparseFile(round(size))
	if err != nil {
		return err
	}
	defer image.Close()
	return d.WhileRoom(ctx, func(ctx context.Context) error {
		return populate(ctx, image, func(t *Tree) error { return write(ctx, t) })
	})
}

// HasRoom reports whether the disk has more free space than the node needs for itself.
func (d *Driver) HasRoom() bool {
	free, err := d.unused()
	return err == nil && free > 0
}

// WhileRoom calls work with a context that ends with the cause ErrNoRoom before the node is under disk pressure.
func (d *Driver) WhileRoom(ctx context.Context, work func(context.Context) error) error {
	return whileRoom(ctx, d.HasRoom, work)
}

func whileRoom(ctx context.Context, hasRoom func() bool, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for hasRoom() && wake.Sleep(ctx, 200*time.Millisecond) {
		}
		cancel(ErrNoRoom)
	})
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// temporary creates a file without a name, which cannot outlive noded.
func (d *Driver) temporary() (*os.File, error) {
	return os.OpenFile(filepath.Join(d.o.Dir, newDir), unix.O_TMPFILE|os.O_RDWR, 0o600)
}

// sparseFile is like temporary for a file of a size, which takes no space yet.
func (d *Driver) sparseFile(size int64) (*os.File, error) {
	f, err := d.temporary()
	if err != nil {
		return nil, err
	}
	writeInPlace(f)
	if err := f.Truncate(size); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
