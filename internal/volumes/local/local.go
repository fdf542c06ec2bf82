// Package local provides volumes on the node's own disk. A volume of Driver is a file with its own
// file system, mounted through a loop device: its size is a limit that no program can exceed. The
// file's space is reserved when it is created, so a full volume affects only its own pods, and a
// full disk does not damage volumes. A replicated volume has DRBD between its file system and its loop device.
// Paths mounts directories and devices that administrators have prepared.
package local

import (
	"cmp"
	"encoding/json"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// Name is the name of the driver in PersistentVolumes.
const Name = "local.wherry.dev"

// minSize is the size of the smallest volume, in bytes. A smaller file system would have no room for
// files.
const minSize = 4 << 20

// Options configure a Driver.
type Options struct {
	// Dir contains the volumes. All of it must be on one file system.
	Dir string
	// Record is a file outside Dir in which the driver notes that Dir has been in use, and where its disk is mounted. Without
	// a record, a missing Dir is always created.
	Record string
	// RunDir is an existing directory in memory, for notes that must be written even if the disk is full. The default is Dir.
	RunDir string
	// TrashFor is how long deleted volumes stay in the trash. TrashSize is the number of used bytes above which
	// Trash.Oversized reports the trash; 0 turns the trash off.
	TrashFor  time.Duration
	TrashSize int64
	// ProtectFor is how long no other volume may purge a deleted volume, unless that has no files, or Disposable accepts its
	// description. Disposable may be nil.
	ProtectFor time.Duration
	Disposable func(about json.RawMessage) bool
	// Owner returns the namespace in a description. Each namespace has a share of the trash, unless Owner is nil.
	Owner func(about json.RawMessage) string
	// FreePercent is the part of the disk that stays free for the node itself, in per cent. Volumes stay MarginPercent
	// further away, but at most maxMargin, so that the node has room to work.
	FreePercent, MarginPercent int64
	// DeviceMapper lets the driver clone volumes by dm-snapshot, if the disk's file system cannot clone files.
	DeviceMapper bool
	// DRBD mirrors the replicated volumes. It may be nil if no volume is attached or mounted as a replica.
	DRBD drbd.Host
}

// Driver keeps volumes in a directory. It mounts them for pods itself, and has a part for everything else.
//
// Each part uses only the parts before it, except that directory calls Driver.tidy.
type Driver struct {
	o Options

	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	stacks    *deviceStacks

	Space     *Space
	Trash     *Trash
	Images    *Images
	Freezer   *Freezer
	Mounter   *Mounter
	Reader    *Reader
	Snapshots *Snapshots
	Replicas  *Replicas
}

// Open returns a driver that keeps its volumes below o.Dir. A missing disk is no error: see Ready.
func Open(o Options) (*Driver, error) {
	d := &Driver{o: o}
	d.files = &volumeDir{root: o.Dir, run: cmp.Or(o.RunDir, o.Dir)}
	d.directory = &directory{o: &d.o, files: d.files, tidy: d.tidy, recorded: readRecord(o)}
	d.devices = &drbdDevices{o: &d.o, files: d.files}
	d.stacks = &deviceStacks{o: &d.o, files: d.files, devices: d.devices, clones: map[string]int{}}
	d.Space = &Space{o: &d.o, files: d.files, directory: d.directory}
	d.Trash = &Trash{o: &d.o, files: d.files, directory: d.directory, devices: d.devices, space: d.Space}
	d.Images = &Images{
		o:         &d.o,
		files:     d.files,
		directory: d.directory,
		devices:   d.devices,
		space:     d.Space,
		trash:     d.Trash,
	}
	d.Freezer = &Freezer{files: d.files, devices: d.devices, stacks: d.stacks}
	d.Mounter = &Mounter{files: d.files, directory: d.directory, stacks: d.stacks, space: d.Space}
	d.Reader = &Reader{
		files:     d.files,
		directory: d.directory,
		devices:   d.devices,
		stacks:    d.stacks,
		space:     d.Space,
		freezer:   d.Freezer,
		mounter:   d.Mounter,
	}
	d.Snapshots = &Snapshots{
		files:     d.files,
		directory: d.directory,
		devices:   d.devices,
		space:     d.Space,
		images:    d.Images,
		mounter:   d.Mounter,
		reader:    d.Reader,
	}
	d.Replicas = &Replicas{
		o:         &d.o,
		files:     d.files,
		directory: d.directory,
		devices:   d.devices,
		space:     d.Space,
		images:    d.Images,
		freezer:   d.Freezer,
	}
	if err := d.Ready(); err != nil && !errors.Is(err, ErrNoDirectory) {
		return nil, err
	}
	return d, nil
}

// Ready returns ErrNoDirectory while the directory of the volumes is missing, usually because its disk is not mounted.
// The driver then neither creates a new directory nor claims that a volume has no data. It continues as soon as the
// directory is back.
func (d *Driver) Ready() error { return d.directory.ready() }

// Has reports whether the volume's data are on this node.
func (d *Driver) Has(handle string) bool { return d.files.has(handle) }

// tidy undoes what a killed noded has left. It runs under the lock of the directory, so nothing in it may ask whether that is ready.
func (d *Driver) tidy() error {
	left, err := d.files.list(newDir)
	for _, v := range left {
		err = errors.Join(err, d.Images.abort(v.Handle))
	}
	return errors.Join(err, d.Freezer.thawPlain(), d.stacks.tidy(), d.Snapshots.tidy())
}

// round returns the size of the file for a volume of a size.
func round(size int64) int64 { return (max(size, minSize) + blockSize - 1) / blockSize * blockSize }
