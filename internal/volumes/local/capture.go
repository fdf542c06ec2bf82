package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/sparse"
)

// The ways in which a copy of a volume is kept consistent.
const (
	// Unused means that no pod uses the volume until the copy is complete.
	Unused = "unused"
	// FileSnapshot means that the disk's file system took a snapshot, for which the volume was frozen briefly.
	FileSnapshot = "snapshot"
	// MappedSnapshot means the same for device-mapper.
	MappedSnapshot = "dm-snapshot"
	// Frozen means that the volume was frozen during a copy on the same disk.
	Frozen = "frozen"
)

// ErrBusy means that a backup or a copy has mounted the volume.
var ErrBusy = errors.New("a backup or a snapshot is reading it")

// ErrPauseTooShort means that a volume in use could not be copied within Source.Pause.
var ErrPauseTooShort = errors.New("allow a longer pause, or stop the pods that use the volume")

// Source is a volume that is to be copied. The caller keeps pods from mounting or unmounting the volume.
type Source struct {
	Handle string
	// Mount is the volume's mount point, or "" if no pod uses the volume.
	Mount string
	// Pause limits how long a volume that cannot be cloned is frozen, which blocks its pods' writes.
	Pause time.Duration
	// Cloned, if not nil, is called when the rest of the copy reads a clone. Pods may then mount and unmount the volume.
	Cloned func()
}

// Reader gets a consistent image of a volume, even while pods write to the volume.
type Reader struct {
	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	stacks    *deviceStacks
	space     *Space
	freezer   *Freezer
	mounter   *Mounter
}

// capture makes one consistent copy of a volume, in a file without a name.
type capture struct {
	reader *Reader
	source Source
	// lasting means that the copy must share no extent with the volume, whose reserved space would not be guaranteed otherwise.
	lasting bool
	// claimed is the space that the copy leaves to volumes, see Space.spare.
	claimed int64
	// reserved, if not nil, is called when the copy has taken its space.
	reserved func()

	// how says how the copy was kept consistent, at is the moment that it shows, and paused how long writes were blocked.
	how    string
	at     time.Time
	paused time.Duration
}

// Read returns a consistent image of a volume, and how it was obtained. If no pod uses the volume, the caller must keep pods away
// until the file is closed, and must stop reading a replicated volume before its device is demoted.
func (r *Reader) Read(ctx context.Context, source Source) (f *os.File, how string, err error) {
	if !isName(source.Handle) {
		return nil, "", fs.ErrNotExist
	}
	if err := r.directory.ready(); err != nil {
		return nil, "", err
	}
	if err := r.devices.checkReadable(source.Handle); err != nil {
		return nil, "", err
	}
	from, err := os.Open(r.files.image(source.Handle))
	if err != nil {
		return nil, Unused, err
	}
	if source.Mount == "" && !r.mounter.hasTree(source.Handle) { // nothing writes to the image, so it is consistent as it is
		return from, Unused, nil
	}
	defer from.Close()
	if source.Mount == "" && source.Pause == 0 {
		return nil, "", ErrBusy
	}
	c := &capture{reader: r, source: source}
	f, err = c.mounted(ctx)
	return f, c.how, err
}

// mounted copies a volume that is mounted: from a clone if possible, and otherwise while the volume is frozen.
func (c *capture) mounted(ctx context.Context) (f *os.File, err error) {
	if c.source.Mount != "" && !isMount(c.source.Mount) {
		return nil, errors.New("the volume is assigned to pods but not mounted yet: see their Events")
	}
	t, err := c.reader.mounter.Mount(ctx, c.source.Handle, nil)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	clone, noClone := c.reader.mounter.PrepareClone(t)
	if noClone == nil {
		defer clone.Close()
	}
	c.paused, err = c.reader.freezer.Frozen([]*Tree{t}, func() (err error) {
		c.at = time.Now()
		if noClone == nil {
			noClone = clone.Take()
		}
		if noClone != nil {
			f, err = c.frozen(ctx, t.device.image, noClone)
		}
		return err
	})
	switch {
	case err != nil && f != nil:
		return nil, errors.Join(err, f.Close())
	case err != nil, noClone != nil:
		return f, err
	}
	if c.source.Cloned != nil {
		c.source.Cloned()
	}
	return c.cloned(ctx, clone)
}

// frozen copies the image of a frozen volume. noClone says why the volume could not be cloned.
func (c *capture) frozen(ctx context.Context, image *os.File, noClone error) (*os.File, error) {
	c.how = Frozen
	limited, cancel := context.WithTimeout(ctx, c.source.Pause)
	defer cancel()
	f, err := c.copyImage(limited, image)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return nil, fmt.Errorf("the volume cannot be cloned (%s), and a copy takes longer than %v, for which its pods may be paused: %w",
			noClone.Error(), c.source.Pause, ErrPauseTooShort)
	}
	return f, err
}

// cloned returns the content of a clone.
func (c *capture) cloned(ctx context.Context, clone *Clone) (f *os.File, err error) {
	layout, err := clone.layout()
	if err != nil {
		return nil, err
	}
	c.how = FileSnapshot
	if clone.snapshot != nil {
		c.how = MappedSnapshot
	} else if !c.lasting {
		f = clone.file
		clone.file = nil
		return f, nil
	}
	obtainRoom := func() bool {
		spare, err := c.reader.space.makeSpare(c.claimed)
		return err == nil && spare >= 0
	}
	f, err = c.allocate(layout)
	if err != nil {
		return nil, err
	}
	err = whileRoom(ctx, obtainRoom, func(ctx context.Context) error { return layout.Copy(ctx, f, clone.data()) })
	if errors.Is(err, ErrNoRoom) {
		err = fmt.Errorf("%w for the writes during the copy: %s", err, spaceRemedy)
	}
	if err := cmp.Or(clone.Err(), err); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// copyImage copies an image to which nothing writes.
func (c *capture) copyImage(ctx context.Context, image *os.File) (*os.File, error) {
	layout, err := sparse.Scan(image)
	if err != nil {
		return nil, err
	}
	f, err := c.allocate(layout)
	if err != nil {
		return nil, err
	}
	if err := layout.Copy(ctx, f, image); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// spaceRemedy is the advice if the disk has no room for a copy.
const spaceRemedy = "free space on that disk, for example by deleting snapshots or with `wherry volume purge`"

// allocate returns a file with the space for the copy.
func (c *capture) allocate(layout sparse.Layout) (*os.File, error) {
	remedy := spaceRemedy
	if !c.lasting {
		remedy = "stop the pods that use the volume, which is then read without a copy"
	}
	return c.reader.space.allocateCopy(layout, c.claimed, remedy, c.reserved)
}
