package csi

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumes"
)

// Check implements volumes.Checker.
func (d *Drivers) Check(ctx context.Context, v volumes.Persistent) error {
	if _, _, err := d.find(ctx, v.Driver); err != nil {
		return err
	}
	policy, known := d.cfg.Policy(v.Driver)
	return supports(v, policy, known)
}

// Stage implements volumes.Driver. Inline volumes are not staged.
func (d *Drivers) Stage(ctx context.Context, v volumes.Persistent, dir string, u volumes.User) error {
	if v.Inline {
		return nil
	}
	drv, can, err := d.find(ctx, v.Driver)
	if err != nil {
		return notStaged{err}
	}
	attached, err := d.attached(ctx, v)
	if err != nil {
		return notStaged{err}
	}
	if can[canStage] || v.Block { // a block device has no other description
		if err := writeData(dir, volumes.Description{Driver: v.Driver, Name: v.Name, Handle: v.Handle}); err != nil {
			return notStaged{err}
		}
	}
	if !can[canStage] {
		return nil
	}
	_, err = drv.NodeStageVolume(ctx, &csiapi.NodeStageVolumeRequest{
		VolumeId: v.Handle, PublishContext: attached, StagingTargetPath: dir, VolumeCapability: capability(v, u, can),
		Secrets: v.Secrets.Stage, VolumeContext: v.Attributes,
	})
	if isFinal(err) {
		return notStaged{failed("stage", v, err)}
	}
	return failed("stage", v, err)
}

// Unstage implements volumes.Driver.
func (d *Drivers) Unstage(ctx context.Context, v volumes.Persistent, dir string) error {
	if v.Inline {
		return nil
	}
	if d.isRetired() {
		return errors.Join(unmount(dir), removeData(dir))
	}
	drv, can, err := d.find(ctx, v.Driver)
	if err != nil {
		return err
	}
	if can[canStage] {
		_, err := drv.NodeUnstageVolume(ctx, &csiapi.NodeUnstageVolumeRequest{VolumeId: v.Handle, StagingTargetPath: dir})
		if err != nil && status.Code(err) != codes.NotFound { // the volume may have been deleted while the node was off
			return fmt.Errorf("%w; %w", failed("unstage", v, err), volumes.ErrStillStaged)
		}
	}
	// Remove fails if the volume is still mounted, and the description then stays.
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("CSI driver %s has unstaged volume %s, but %w", v.Driver, v.Handle, err)
	}
	return removeData(dir)
}

// attached returns the metadata of an attached volume, or nil if the volume needs no attachment.
func (d *Drivers) attached(ctx context.Context, v volumes.Persistent) (map[string]string, error) {
	p, hasPolicy := d.cfg.Policy(v.Driver)
	driverAttaches := !hasPolicy || p.Attach // Kubernetes' default
	if v.Inline || !driverAttaches {
		return nil, nil
	}
	metadata, err := d.cfg.Attached(v)
	if errors.Is(err, volumes.ErrAttachLimit) { // the scheduler must not send the next pod here
		err = errors.Join(err, d.UpdateLimit(ctx, v.Driver))
	}
	return metadata, err
}

// Publish implements volumes.Driver.
func (d *Drivers) Publish(ctx context.Context, v volumes.Persistent, dir, target string, u volumes.User) error {
	policy, known := d.cfg.Policy(v.Driver)
	if err := supports(v, policy, known); err != nil {
		return err
	}
	drv, can, err := d.find(ctx, v.Driver)
	if err != nil {
		return err
	}
	attached, err := d.attached(ctx, v)
	if err != nil {
		return err
	}
	r := &csiapi.NodePublishVolumeRequest{
		VolumeId: v.Handle, PublishContext: attached, TargetPath: target, VolumeCapability: capability(v, u, can), Readonly: v.ReadOnly,
		Secrets: v.Secrets.Publish,
	}
	if can[canStage] && !v.Inline {
		r.StagingTargetPath = dir
	}
	if err := describeUser(ctx, r, v, u, policy); err != nil {
		return err
	}
	if !v.Block {
		if err := writeData(target, d.podData(v)); err != nil {
			return err
		}
	}
	if _, err := drv.NodePublishVolume(ctx, r); err != nil {
		return failed("mount", v, err)
	}
	if !can[canSetGroup] && groupApplies(v, u, policy.Group) {
		return volumes.SetGroup(ctx, target, *u.FSGroup, u.FSGroupAlways)
	}
	return nil
}

// supports returns an error if the driver does not support the kind of the volume.
func supports(v volumes.Persistent, p Policy, known bool) error {
	switch {
	case v.Inline && !known:
		return fmt.Errorf("driver %s has no CSIDriver object, which inline volumes require", v.Driver)
	case v.Inline && !p.Inline:
		return fmt.Errorf("volume mode %q not supported by driver %s (its CSIDriver object has no such volumeLifecycleMode)",
			"Ephemeral", v.Driver)
	case !v.Inline && known && !p.Persistent:
		return fmt.Errorf("volume mode %q not supported by driver %s (its CSIDriver object has no such volumeLifecycleMode)",
			"Persistent", v.Driver)
	}
	return nil
}

// Unpublish implements volumes.Driver. Drivers should remove target, but not all do.
func (d *Drivers) Unpublish(ctx context.Context, v volumes.Persistent, target string) error {
	if d.isRetired() {
		if err := unmount(target); err != nil {
			return err
		}
	} else {
		drv, _, err := d.find(ctx, v.Driver)
		if err != nil {
			return err
		}
		_, err = drv.NodeUnpublishVolume(ctx, &csiapi.NodeUnpublishVolumeRequest{VolumeId: v.Handle, TargetPath: target})
		if err != nil && status.Code(err) != codes.NotFound { // a driver does not know an inline volume that it has refused
			return failed("unmount", v, err)
		}
	}
	// Remove, unlike RemoveAll, fails if the volume is still mounted.
	if err := os.Remove(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("CSI driver %s has unmounted volume %s, but %w", v.Driver, v.Handle, err)
	}
	if v.Block {
		return nil
	}
	return removeData(target)
}

// unmount unmounts a volume, even if its server does not answer.
func unmount(target string) error {
	for {
		switch err := unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); {
		case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT):
			return nil // not mounted
		case err != nil:
			return fmt.Errorf("unmount %s: %w", target, err)
		}
	}
}

// Expand implements volumes.Driver.
func (d *Drivers) Expand(ctx context.Context, v volumes.Persistent, dir, target string) (int64, error) {
	drv, can, err := d.find(ctx, v.Driver)
	if err != nil {
		return 0, err
	}
	if !can[canExpand] { // the driver's controller has done the whole expansion
		return v.Size, nil
	}
	r := &csiapi.NodeExpandVolumeRequest{
		VolumeId: v.Handle, VolumePath: target, CapacityRange: &csiapi.CapacityRange{RequiredBytes: v.Size},
		VolumeCapability: capability(v, volumes.User{}, can), Secrets: v.Secrets.Expand,
	}
	if can[canStage] {
		r.StagingTargetPath = dir
	}
	resp, err := drv.NodeExpandVolume(ctx, r)
	if slices.Contains([]codes.Code{codes.InvalidArgument, codes.OutOfRange, codes.NotFound}, status.Code(err)) {
		return 0, fmt.Errorf("%w; %w", failed("expand", v, err), volumes.ErrInfeasible)
	}
	if err != nil {
		return 0, failed("expand", v, err)
	}
	return max(resp.GetCapacityBytes(), v.Size), nil
}

// Stats implements volumes.Driver. The error is errors.ErrUnsupported if the driver cannot measure.
func (d *Drivers) Stats(ctx context.Context, v volumes.Persistent, target string) (volumes.Stats, error) {
	var st volumes.Stats
	drv, can, err := d.find(ctx, v.Driver)
	if err != nil {
		return st, err
	}
	if !can[canMeasure] {
		return st, fmt.Errorf("CSI driver %s does not report volume statistics: %w", v.Driver, errors.ErrUnsupported)
	}
	resp, err := drv.NodeGetVolumeStats(ctx, &csiapi.NodeGetVolumeStatsRequest{VolumeId: v.Handle, VolumePath: target})
	if err != nil {
		return st, failed("measure", v, err)
	}
	for _, u := range resp.GetUsage() {
		switch u.GetUnit() {
		case csiapi.VolumeUsage_BYTES:
			st.Capacity = u.GetTotal()
			st.Available = u.GetAvailable()
			st.Used = u.GetUsed()
		case csiapi.VolumeUsage_INODES:
			st.Inodes = u.GetTotal()
			st.InodesFree = u.GetAvailable()
			st.InodesUsed = u.GetUsed()
		}
	}
	return st, nil
}

// notStaged marks an error as volumes.ErrNotStaged, and keeps its text.
type notStaged struct{ error }

func (e notStaged) Unwrap() []error { return []error{e.error, volumes.ErrNotStaged} }

// isFinal reports whether a driver's error means that the call is over. After the other errors, the driver may still be working.
func isFinal(err error) bool {
	open := []codes.Code{codes.OK, codes.Canceled, codes.DeadlineExceeded, codes.Unavailable, codes.ResourceExhausted, codes.Aborted}
	return !slices.Contains(open, status.Code(err))
}

// failed returns the error of a driver's call, or nil.
func failed(what string, v volumes.Persistent, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("CSI driver %s could not %s volume %s: %w", v.Driver, what, v.Handle, err)
}

// DescribesVolumes implements volumes.Describer.
func (d *Drivers) DescribesVolumes() {}

func dataPath(mount string) string {
	return beneath.Join(filepath.Dir(mount), volumes.DescriptionFile)
}
