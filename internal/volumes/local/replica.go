package local

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// metadataFile has DRBD's metadata. An image without this file is complete. An image with this file is a replica,
// may be stale or incomplete, and is used only through DRBD.
const metadataFile = "metadata"

// replicaDir is the name of volumeDir.recordDir.
const replicaDir = "replicas"

// Errors about replicas.
var (
	// ErrAttached means that the caller has to detach the replica's device first.
	ErrAttached = errors.New("DRBD still uses the node's copy of the volume")
	// ErrIncomplete means that the image cannot stand for the volume.
	ErrIncomplete = errors.New("the data are an incomplete copy of a replicated volume: use the copy on the other node, or a backup")
	// ErrNotPrimary means that the replica may not be used.
	ErrNotPrimary = fmt.Errorf("%w: the node's copy of the replicated volume is not the working primary", volumes.ErrWaiting)
	// ErrSuspended means that a call would have blocked.
	ErrSuspended = fmt.Errorf("%w: the replicated volume has lost its other copy, and is suspended", volumes.ErrWaiting)
)

// Kind says what a node has of a volume.
type Kind uint8

// The kinds of data.
const (
	Missing Kind = iota
	// Plain is an image without metadata.
	Plain
	// Replicated is an image with metadata.
	Replicated
)

// Replica describes this node's data of a volume that is replicated, or is about to be.
type Replica struct {
	Kind Kind
	// Size is the size of the image, in bytes.
	Size int64
	// Port is where the device of a Replicated image listens.
	Port uint16
	// Complete means that the image has a whole file system, which may be stale.
	Complete bool
}

// Replicas turns images into replicas and back, and provides their DRBD devices.
type Replicas struct {
	o         *Options
	files     *volumeDir
	directory *directory
	devices   *drbdDevices
	space     *Space
	images    *Images
	freezer   *Freezer
}

// Ready is Driver.Ready.
func (r *Replicas) Ready() error { return r.directory.ready() }

// RecordFile returns the path of the caller's file about a volume, on the volumes' disk. The caller creates the file's
// directory. Driver.Erase and Driver.Retire remove it.
func (r *Replicas) RecordFile(handle string) string { return r.files.dir(replicaDir, handle) }

// readyFor is like Ready, and also checks a handle.
func (r *Replicas) readyFor(handle string) error {
	if err := check(volumes.Persistent{Handle: handle}); err != nil {
		return err
	}
	return r.directory.ready()
}

// Inspect describes the data of a volume. It starts no process.
func (r *Replicas) Inspect(handle string) (Replica, error) {
	if err := r.readyFor(handle); err != nil {
		return Replica{}, err
	}
	image, err := os.Stat(r.files.image(handle))
	if errors.Is(err, fs.ErrNotExist) {
		return Replica{}, nil
	} else if err != nil {
		return Replica{}, err
	}
	dir := r.files.dir(liveDir, handle)
	complete, err := drbd.IsConsistent(filepath.Join(dir, metadataFile))
	if errors.Is(err, fs.ErrNotExist) {
		return Replica{Kind: Plain, Size: image.Size(), Complete: true}, nil
	} else if err != nil {
		return Replica{}, err
	}
	minor, err := readMinor(filepath.Join(dir, minorFile))
	if err != nil {
		return Replica{}, err
	}
	return Replica{Kind: Replicated, Size: image.Size(), Port: uint16(drbd.FirstPort + minor), Complete: complete}, nil
}

// expect returns an error unless the node's data of a volume are of a kind.
func (r *Replicas) expect(handle string, want Kind) (Replica, error) {
	replica, err := r.Inspect(handle)
	switch {
	case err != nil, replica.Kind == want:
		return replica, err
	case replica.Kind == Missing:
		return replica, fmt.Errorf("the data of volume %s: %w", handle, fs.ErrNotExist)
	case replica.Kind == Plain:
		return replica, fmt.Errorf("the node has data of volume %s that are not replicated: %w", handle, fs.ErrExist)
	}
	return replica, fmt.Errorf("the node has a copy of volume %s: %w", handle, fs.ErrExist)
}

func hasMetadata(dir string) (bool, error) {
	_, err := os.Lstat(filepath.Join(dir, metadataFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// checkComplete returns ErrIncomplete if the image in dir has metadata, and has not received everything.
func checkComplete(dir string) error {
	switch complete, err := drbd.IsConsistent(filepath.Join(dir, metadataFile)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && !complete:
		return ErrIncomplete
	default:
		return err
	}
}

// CreatePlain creates the Missing image of a new volume, with an empty file system.
func (r *Replicas) CreatePlain(ctx context.Context, handle string, size int64) error {
	if err := r.images.Complete(handle); err != nil {
		return err
	}
	if _, err := r.expect(handle, Missing); err != nil {
		return err
	}
	return r.images.replace(handle, size, nil, func(image *os.File) error {
		if err := populate(ctx, image, func(*Tree) error { return nil }); err != nil {
			return err
		}
		return image.Sync()
	})
}

// AddMetadata makes a Plain image a complete replica, with a new history. It fails with ErrBusy while the
// image is mounted. commandLock is [drbd.Kernel.Lock].
func (r *Replicas) AddMetadata(ctx context.Context, handle string, commandLock *os.File) error {
	replica, err := r.expect(handle, Plain)
	if err != nil {
		return err
	}
	image, err := os.Open(r.files.image(handle))
	if err != nil {
		return err
	}
	defer image.Close()
	// A mount that begins after this check is harmless: the kernel gives the loop device either to the mount or to DRBD.
	if loop, err := attached(image); err != nil {
		return err
	} else if loop != nil {
		defer loop.Close()
		if inUse(loop.Name()) {
			return fmt.Errorf("the volume is still mounted: a pod uses it, or %w", ErrBusy)
		}
	}
	if err := image.Sync(); err != nil {
		return err
	}
	return r.createMetadata(ctx, r.files.dir(liveDir, handle), replica.Size, true, commandLock)
}

// CreateEmpty creates the Missing replica of a secondary. The image and its metadata appear together. about is as for Images.Describe.
func (r *Replicas) CreateEmpty(ctx context.Context, handle string, size int64, about any, commandLock *os.File) (err error) {
	if _, err := r.expect(handle, Missing); err != nil {
		return err
	}
	description, err := json.Marshal(about)
	if err != nil {
		return err
	}
	if err := r.devices.load(ctx); err != nil { // before the trash is purged for the image
		return err
	}
	fresh, err := r.images.begin(handle)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.images.abort(handle))
		}
	}()
	image := filepath.Join(fresh, imageFile)
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		return err
	}
	if err := r.space.reserve(image, round(size)); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.Sync(image), atomicfile.Write(filepath.Join(fresh, aboutFile), description, 0o600)); err != nil {
		return err
	}
	if err := r.createMetadata(ctx, fresh, round(size), false, commandLock); err != nil {
		return err
	}
	return rename(fresh, r.files.dir(liveDir, handle))
}

// createMetadata gives the image in dir a minor and metadata. The metadata get their name last, when they are durable.
func (r *Replicas) createMetadata(ctx context.Context, dir string, size int64, complete bool, commandLock *os.File) error {
	if err := r.devices.forgetDevice(filepath.Base(dir)); err != nil {
		return err
	}
	if err := r.devices.load(ctx); err != nil {
		return err
	}
	minor, err := r.devices.chooseMinor(dir)
	if err != nil {
		return err
	}
	f, err := r.files.temporary()
	if err != nil {
		return err
	}
	defer f.Close()
	if err := r.space.reserve(mounts.PathOf(f), drbd.MetadataSize(size)); err != nil {
		return err
	}
	loop, err := temporaryLoop(f)
	if err != nil {
		return err
	}
	defer loop.Close()
	if err := keepSpace(loop); err != nil {
		return err
	}
	if err := r.o.DRBD.Device(drbd.Resource{Minor: minor, Metadata: loop.Name(), Lock: commandLock}).Format(ctx, complete); err != nil {
		return err
	}
	if err := errors.Join(loop.Sync(), f.Sync()); err != nil {
		return err
	}
	return link(f, filepath.Join(dir, metadataFile))
}

// MakePlain removes the metadata of a complete replica that is not attached. It needs neither the module nor its programs. It is no
// error if the image is Plain already.
func (r *Replicas) MakePlain(handle string) error {
	if err := r.readyFor(handle); err != nil {
		return err
	}
	if err := r.devices.forgetDevice(handle); err != nil {
		return err
	}
	return removeMetadata(r.files.dir(liveDir, handle))
}

// removeMetadata makes the image in dir plain, unless it is incomplete.
func removeMetadata(dir string) error {
	if err := checkComplete(dir); err != nil {
		return err
	}
	// Attach sets the attribute again if the removal is interrupted.
	if err := setSynchronous(filepath.Join(dir, imageFile), false); err != nil {
		return err
	}
	for _, file := range []string{filepath.Join(dir, metadataFile), filepath.Join(dir, minorFile)} {
		if err := os.Remove(file); errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		if err := atomicfile.Sync(dir); err != nil {
			return err
		}
	}
	return nil
}

// synchronous is the attribute FS_SYNC_FL, with which each write to a file is durable before it completes.
const synchronous = 0x8

func setSynchronous(file string, set bool) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	err = setAttribute(f, synchronous, set)
	unsupported := errors.Is(err, unix.ENOTTY) || errors.Is(err, unix.EOPNOTSUPP)
	switch {
	case unsupported && set:
		return fmt.Errorf("the file system of %s lacks the synchronous files that replicas need: use ext4, xfs or btrfs", file)
	case unsupported:
		return nil
	}
	return os.NewSyscallError("change the attribute S of "+file, err)
}

// Grow extends the image and the metadata of a Replicated image to at least size bytes. The device grows with [drbd.Device.Resize]
// on the primary, after the secondary's Grow. The caller must not promote the device meanwhile.
func (r *Replicas) Grow(handle string, size int64) error {
	replica, err := r.expect(handle, Replicated)
	if err != nil {
		return err
	}
	size = max(round(size), replica.Size)
	metadata := filepath.Join(r.files.dir(liveDir, handle), metadataFile)
	if err := r.space.extendFile(metadata, drbd.MetadataSize(size)); err != nil {
		return err
	}
	if err := growAttached(metadata); err != nil {
		return err
	}
	if err := r.space.extendFile(r.files.image(handle), size); err != nil {
		return err
	}
	// If both loop devices were larger than the device, a reconnect would start a resync while the volume counts as in sync.
	if status, err := r.devices.status(handle); err != nil || status.Promoted {
		return err
	}
	return growAttached(r.files.image(handle))
}

// growAttached gives the loop device of a file, if there is any, the size of the file.
func growAttached(file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	loop, err := attached(f)
	if loop == nil {
		return err
	}
	return errors.Join(growLoop(loop), loop.Close())
}
