package local

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/volumes/devmapper"
	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// chunkSize is how much a dm-snapshot saves before the first write to a place in its volume, in bytes.
const chunkSize = 32 << 10

// Clone is a temporary image of a volume as of one moment, which takes no time to make. It is a file that shares its extents with
// the volume's image if the disk's file system can do that, and otherwise a dm-snapshot. It cannot outlive noded.
//
// While a clone exists, writes to the volume take new space on the disk, and on btrfs also for a while afterwards. So use a
// clone only in Space.WhileRoom.
type Clone struct {
	files  *volumeDir
	stacks *deviceStacks
	origin *device
	// file is the image, or the store of the dm-snapshot.
	file *os.File
	// snapshot is nil unless the clone is a dm-snapshot, and size is its size in bytes.
	snapshot *devmapper.Device
	size     int64
	// counted means that deviceStacks.clones counts the clone.
	counted bool
}

// PrepareClone does the work for a clone that needs no freeze; Take does the rest. The tree must stay open until the clone is
// closed. Without room, PrepareClone fails with ErrNoRoom.
func (m *Mounter) PrepareClone(t *Tree) (*Clone, error) {
	if !m.space.obtainRoom() {
		return nil, ErrNoRoom
	}
	c := &Clone{files: m.files, stacks: m.stacks, origin: t.device}
	var err error
	if t.device.mapped != nil {
		err = c.prepareSnapshot()
	} else {
		c.file, err = m.files.temporary()
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// prepareSnapshot creates an inactive dm-snapshot. Its store is a sparse file with room for the whole volume. If the disk fills up,
// the kernel gives up the dm-snapshot, and the volume continues.
func (c *Clone) prepareSnapshot() (err error) {
	if c.size, err = c.origin.top().Seek(0, io.SeekEnd); err != nil {
		return err
	}
	if c.file, err = c.files.sparseFile(c.size + 2*chunkSize); err != nil {
		return err
	}
	store, err := temporaryLoop(c.file)
	if err != nil {
		return err
	}
	defer store.Close() // the dm-snapshot keeps it attached
	const transient = "N"
	c.snapshot, err = devmapper.Create(c.origin.clonePrefix()+rand.Text(), devmapper.Table{
		Size:       c.size,
		Target:     snapshotTarget,
		Parameters: fmt.Sprintf("%s %s %s %d", c.origin.lower.Name(), store.Name(), transient, chunkSize/devmapper.SectorSize),
	})
	return err
}

// Take gives the clone the present data of the volume, which must be frozen.
func (c *Clone) Take() error {
	if c.snapshot != nil {
		return c.stacks.activateSnapshot(c)
	}
	err := unix.IoctlFileClone(int(c.file.Fd()), int(c.origin.image.Fd()))
	if errors.Is(err, unix.EINVAL) { // btrfs needs the same flag on both files
		writeInPlace(c.file)
		err = unix.IoctlFileClone(int(c.file.Fd()), int(c.origin.image.Fd()))
	}
	switch {
	case !errors.Is(err, unix.EOPNOTSUPP):
		return os.NewSyscallError("clone the volume's image", err)
	case c.stacks.needsMapping() && devmapper.CheckTarget(snapshotTarget) == nil:
		return errors.New("it was mounted without device-mapper, which it gets once all its pods have stopped")
	default:
		return errors.New("the file system of volume-dir cannot clone files, and the node cannot use the kernel module dm-snapshot")
	}
}

// Err returns an error if what has been read from the clone may be wrong.
func (c *Clone) Err() error {
	if c.snapshot == nil {
		return nil
	}
	status, err := c.snapshot.Status()
	if err == nil && !strings.Contains(status.Parameters, "/") { // otherwise the used and the total sectors of the store
		return fmt.Errorf("the kernel has given up the dm-snapshot (%s), because the disk is full or has failed", status.Parameters)
	}
	return err
}

// Mount mounts the clone. Close the tree before the clone.
func (c *Clone) Mount() (*Tree, error) { return MountImage(c.data()) }

// data returns the file or the device that has the clone's content.
func (c *Clone) data() *os.File {
	if c.snapshot != nil {
		return c.snapshot.File
	}
	return c.file
}

// layout returns where the clone has data.
func (c *Clone) layout() (sparse.Layout, error) {
	if c.snapshot != nil {
		// A dm-snapshot has no holes. The holes of the image were holes before too: originTarget passes on no request that makes one.
		l, err := sparse.Scan(c.origin.image)
		return l.Prefix(c.size), err
	}
	// btrfs reports the reserved extents of a cloned file as data, until space has been reserved in that file itself.
	size, err := c.file.Seek(0, io.SeekEnd)
	if err != nil {
		return sparse.Layout{}, err
	}
	if err := unix.Fallocate(int(c.file.Fd()), unix.FALLOC_FL_KEEP_SIZE, size, blockSize); err != nil {
		return sparse.Layout{}, fmt.Errorf("reserve a block for the clone: %w", err)
	}
	return sparse.Scan(c.file)
}

// Close releases the space of the clone. It may be called again.
func (c *Clone) Close() error {
	var err error
	if c.snapshot != nil {
		err = c.snapshot.File.Close()
	}
	if c.file != nil {
		err = errors.Join(err, c.file.Close())
	}
	if c.counted {
		err = errors.Join(err, c.stacks.releaseOrigin(c.origin))
	}
	*c = Clone{}
	return err
}
