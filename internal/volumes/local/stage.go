package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumes"
)

// check returns why the driver cannot provide a volume, or nil.
func check(v volumes.Persistent) error {
	switch {
	case !isName(v.Handle):
		return fmt.Errorf("volumeHandle %q is not a file name", v.Handle)
	case v.Inline:
		return fmt.Errorf("driver %s has no inline volumes: use a PersistentVolumeClaim or an ephemeral volume", Name)
	case v.Block: // a pod can detach a loop device, whose number the next volume then gets
		return fmt.Errorf("driver %s does not support volumeMode Block: use Filesystem", Name)
	case v.FSType != "" && v.FSType != "ext4":
		return fmt.Errorf("fsType %q: driver %s provides only ext4", v.FSType, Name)
	}
	return nil
}

// Stage implements volumes.Driver. It creates the volume on first use.
func (d *Driver) Stage(ctx context.Context, v volumes.Persistent, dir string, _ volumes.User) error {
	if err := check(v); err != nil {
		return err
	}
	if err := d.directory.ready(); err != nil {
		return err
	}
	switch replica, err := hasMetadata(d.files.dir(liveDir, v.Handle)); {
	case err != nil:
		return err
	case v.Replicated && !replica:
		return ErrNotPrimary
	case replica && !v.Replicated:
		return fmt.Errorf("%w: the node has the data as a copy of a replicated volume, which may be out of date", volumes.ErrWaiting)
	}
	_, err := os.Stat(d.files.image(v.Handle))
	missing := errors.Is(err, fs.ErrNotExist)
	// An empty volume must not take the place of lost data. A replicated volume has metadata here, so it has had an image.
	mustExist := v.HasData || v.Replicated
	if missing && mustExist {
		return fmt.Errorf(messages.MissingData+": check that the right disk is mounted for %s (volume-dir). "+
			"`wherry volume list` shows data in the trash or on another node, which `wherry restore` or "+
			"`wherry volume move` bring back; `wherry history` also shows the backups", d.files.root)
	}
	if missing {
		return d.create(ctx, v, dir)
	}
	if err != nil {
		return err
	}
	return d.open(ctx, v, dir)
}

// open stages an existing volume, and grows it if the claim grew while no pod used it. Its space is
// reserved again, in case something has released a part of it.
func (d *Driver) open(ctx context.Context, v volumes.Persistent, dir string) error {
	size, err := d.extend(v)
	if errors.Is(err, unix.ENOSPC) { // the volume keeps its size; Expand reports why
		v.Size = 0
		size, err = d.extend(v)
	}
	if err != nil {
		return err
	}
	dev, found, err := d.stacks.open(d.files.image(v.Handle))
	if err != nil {
		return err
	}
	defer dev.Close()
	if isMount(dir) {
		return nil
	}
	if !found { // otherwise another mount namespace still has it mounted
		if err := repair(ctx, d.files.image(v.Handle), dev.path()); err != nil {
			return err
		}
	}
	if err := dev.mount(dir, v.Options); err != nil {
		return err
	}
	if found && hasErrors(dir) {
		const holders = "a backup, or a container that sees the node's mounts, still has it mounted"
		return errors.Join(fmt.Errorf("%w: %s", volumes.ErrNeedsRepair, holders), unmount(dir))
	}
	// e2fsck recreates lost+found. Rmdir fails, as intended, if the directory holds recovered files.
	defer func() { _ = unix.Rmdir(filepath.Join(dir, "lost+found")) }()
	err = d.resize(v, dev, dir, size)
	if !errors.Is(err, unix.EPERM) || found {
		return err
	}
	if err := unmount(dir); err != nil {
		return err
	}
	if err := resizeUnmounted(ctx, d.files.image(v.Handle), dev.path()); err != nil {
		return err
	}
	return dev.mount(dir, v.Options)
}

// create creates a volume and stages it. It becomes visible under its name when it is complete.
func (d *Driver) create(ctx context.Context, v volumes.Persistent, dir string) error {
	if isMount(dir) { // left by a killed noded
		if err := unmount(dir); err != nil {
			return err
		}
	}
	fresh, err := d.Images.begin(v.Handle)
	if err != nil {
		return err
	}
	if err = d.fill(ctx, v, filepath.Join(fresh, imageFile), dir); err == nil {
		err = rename(fresh, d.files.dir(liveDir, v.Handle))
	}
	if err != nil {
		if isMount(dir) {
			err = errors.Join(err, unmount(dir))
		}
		return errors.Join(err, d.Images.abort(v.Handle))
	}
	return nil
}

func (d *Driver) fill(ctx context.Context, v volumes.Persistent, image, dir string) error {
	f, err := os.OpenFile(image, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := d.Space.reserve(image, round(v.Size)); err != nil {
		return err
	}
	if err := format(ctx, image); err != nil {
		return err
	}
	dev, _, err := d.stacks.open(image)
	if err != nil {
		return err
	}
	defer dev.Close()
	if err := dev.mount(dir, v.Options); err != nil {
		return err
	}
	return cmp.Or(prepareRoot(dir), syncFS(dir))
}

// prepareRoot makes a new file system empty, as programs such as PostgreSQL require, and writable for any user of a pod.
func prepareRoot(dir string) error {
	return cmp.Or(os.Remove(filepath.Join(dir, "lost+found")), os.Chmod(dir, 0o777))
}

// NeedsRepair implements volumes.Repairer.
func (*Driver) NeedsRepair(dir string) bool { return isMount(dir) && hasErrors(dir) }

// Unstage implements volumes.Driver. The kernel removes the devices of a file system after the
// last unmount.
func (d *Driver) Unstage(_ context.Context, v volumes.Persistent, dir string) error {
	if !isMount(dir) {
		return nil
	}
	status, err := d.devices.status(v.Handle)
	switch {
	case err != nil:
		return err
	case status.Suspended: // no signal could end the wait
		return ErrSuspended
	case status.Promoted && !status.UpToDate: // the disk has failed, and so would the sync
		return unmount(dir)
	}
	// Sync explicitly: only the last unmount would sync, and a container that sees the node's mounts may still have the
	// volume mounted.
	return errors.Join(syncFS(dir), unmount(dir))
}

// Publish implements volumes.Driver.
func (d *Driver) Publish(ctx context.Context, v volumes.Persistent, dir, target string, u volumes.User) error {
	if err := bind(dir, target, v); err != nil {
		return err
	}
	if u.FSGroup == nil || v.ReadOnly {
		return nil
	}
	return volumes.SetGroup(ctx, target, *u.FSGroup, u.FSGroupAlways)
}

// Unpublish implements volumes.Driver.
func (d *Driver) Unpublish(_ context.Context, v volumes.Persistent, target string) error {
	return unbind(v, target)
}

// Expand implements volumes.Driver. If noded lacks the capability CAP_SYS_RESOURCE, the kernel refuses
// to grow a mounted file system: it then grows when it is mounted the next time.
func (d *Driver) Expand(_ context.Context, v volumes.Persistent, dir, _ string) (int64, error) {
	size, err := d.extend(v)
	if err != nil {
		return 0, err
	}
	dev, _, err := d.stacks.open(d.files.image(v.Handle))
	if err != nil {
		return 0, err
	}
	defer dev.Close()
	if size < round(v.Size) {
		return 0, fmt.Errorf("%w: a replicated volume grows when both copies have the space and are in sync", volumes.ErrWaiting)
	}
	return size, d.resize(v, dev, dir, size)
}

// extend grows a volume's image to v.Size, reserves its space, and returns its size in bytes. A replicated volume has the size of
// its DRBD device, which grows only together with its peer.
func (d *Driver) extend(v volumes.Persistent) (int64, error) {
	if replica, err := hasMetadata(d.files.dir(liveDir, v.Handle)); err != nil || replica {
		return d.devices.size(v.Handle), err
	}
	image := d.files.image(v.Handle)
	st, err := os.Stat(image)
	if err != nil {
		return 0, err
	}
	size := max(round(v.Size), st.Size())
	return size, d.Space.reserve(image, size)
}

// resize grows a mounted file system to the size of its image.
func (d *Driver) resize(v volumes.Persistent, dev *device, dir string, size int64) error {
	has, err := sizeOf(dev.top())
	if err != nil || has >= size {
		return err
	}
	if err := d.stacks.grow(dev); err != nil {
		return err
	}
	if err := resizeMounted(dir, size); err != nil {
		return err
	}
	return d.Space.reserve(d.files.image(v.Handle), size) // growing writes zeros, for which the kernel may release space
}

// Stats implements volumes.Driver.
func (d *Driver) Stats(_ context.Context, _ volumes.Persistent, target string) (volumes.Stats, error) {
	s, err := usage(target)
	if err == nil && hasErrors(target) {
		s.Abnormal = "the file system has had errors, and may refuse writes until all its pods have stopped and the node has repaired it"
	}
	return s, err
}

func syncFS(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(f.Fd())), f.Close())
}
