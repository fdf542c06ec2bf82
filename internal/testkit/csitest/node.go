package csitest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func (d *Driver) before(ctx context.Context, r any) error {
	if d.Before == nil {
		return nil
	}
	return d.Before(ctx, r)
}

// NodeGetInfo implements the CSI service.
func (d *Driver) NodeGetInfo(ctx context.Context, r *csiapi.NodeGetInfoRequest) (*csiapi.NodeGetInfoResponse, error) {
	resp := &csiapi.NodeGetInfoResponse{NodeId: d.Node, MaxVolumesPerNode: d.MaxVolumes}
	if d.Topology != nil {
		resp.AccessibleTopology = &csiapi.Topology{Segments: d.Topology}
	}
	return resp, d.before(ctx, r)
}

// NodeGetCapabilities implements the CSI service.
func (d *Driver) NodeGetCapabilities(
	ctx context.Context, r *csiapi.NodeGetCapabilitiesRequest,
) (*csiapi.NodeGetCapabilitiesResponse, error) {
	resp := &csiapi.NodeGetCapabilitiesResponse{}
	for _, c := range []csiapi.NodeServiceCapability_RPC_Type{
		csiapi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, csiapi.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		csiapi.NodeServiceCapability_RPC_EXPAND_VOLUME, csiapi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP,
	} {
		if !slices.Contains(d.Without, c) {
			resp.Capabilities = append(resp.Capabilities, &csiapi.NodeServiceCapability{
				Type: &csiapi.NodeServiceCapability_Rpc{Rpc: &csiapi.NodeServiceCapability_RPC{Type: c}},
			})
		}
	}
	return resp, d.before(ctx, r)
}

// NodeStageVolume implements the CSI service.
func (d *Driver) NodeStageVolume(ctx context.Context, r *csiapi.NodeStageVolumeRequest) (*csiapi.NodeStageVolumeResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "staging path": r.GetStagingTargetPath()}); err != nil {
		return nil, err
	}
	if r.GetVolumeCapability() == nil {
		return nil, status.Error(codes.InvalidArgument, "no volume capability")
	}
	dir, err := d.volume(r.GetVolumeId())
	if err != nil || same(dir, r.GetStagingTargetPath()) {
		return &csiapi.NodeStageVolumeResponse{}, err
	}
	return &csiapi.NodeStageVolumeResponse{}, unix.Mount(dir, r.GetStagingTargetPath(), "", unix.MS_BIND, "")
}

// NodeUnstageVolume implements the CSI service.
func (d *Driver) NodeUnstageVolume(ctx context.Context, r *csiapi.NodeUnstageVolumeRequest) (*csiapi.NodeUnstageVolumeResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "staging path": r.GetStagingTargetPath()}); err != nil {
		return nil, err
	}
	if err := unix.Unmount(r.GetStagingTargetPath(), 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return nil, err
	}
	return &csiapi.NodeUnstageVolumeResponse{}, nil
}

// NodePublishVolume implements the CSI service. It creates inline volumes.
func (d *Driver) NodePublishVolume(ctx context.Context, r *csiapi.NodePublishVolumeRequest) (*csiapi.NodePublishVolumeResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "target path": r.GetTargetPath()}); err != nil {
		return nil, err
	}
	if r.GetVolumeCapability() == nil {
		return nil, status.Error(codes.InvalidArgument, "no volume capability")
	}
	if r.GetVolumeContext()["csi.storage.k8s.io/ephemeral"] == "true" {
		if err := os.MkdirAll(filepath.Join(d.Dir, r.GetVolumeId()), 0o750); err != nil {
			return nil, err
		}
	}
	from, err := d.volume(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if r.GetStagingTargetPath() != "" {
		from = r.GetStagingTargetPath()
	}
	if err := os.MkdirAll(r.GetTargetPath(), 0o750); err != nil || same(from, r.GetTargetPath()) {
		return &csiapi.NodePublishVolumeResponse{}, err
	}
	err = unix.Mount(from, r.GetTargetPath(), "", unix.MS_BIND, "")
	if err == nil && r.GetReadonly() {
		err = unix.Mount("", r.GetTargetPath(), "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	}
	return &csiapi.NodePublishVolumeResponse{}, err
}

// NodeUnpublishVolume implements the CSI service.
func (d *Driver) NodeUnpublishVolume(
	ctx context.Context, r *csiapi.NodeUnpublishVolumeRequest,
) (*csiapi.NodeUnpublishVolumeResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "target path": r.GetTargetPath()}); err != nil {
		return nil, err
	}
	if err := remove(r.GetTargetPath()); err != nil {
		return nil, err
	}
	dir, err := d.volume(r.GetVolumeId())
	if _, missing := os.Stat(dir + sizeFile); err == nil && missing != nil { // an inline volume
		return &csiapi.NodeUnpublishVolumeResponse{}, os.RemoveAll(dir)
	}
	return &csiapi.NodeUnpublishVolumeResponse{}, nil
}

// NodeGetVolumeStats implements the CSI service.
func (d *Driver) NodeGetVolumeStats(ctx context.Context, r *csiapi.NodeGetVolumeStatsRequest) (*csiapi.NodeGetVolumeStatsResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "volume path": r.GetVolumePath()}); err != nil {
		return nil, err
	}
	dir, err := d.volume(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if !same(dir, r.GetVolumePath()) {
		return nil, status.Errorf(codes.NotFound, "the volume is not mounted at %q", r.GetVolumePath())
	}
	size, err := d.size(dir)
	return &csiapi.NodeGetVolumeStatsResponse{Usage: []*csiapi.VolumeUsage{
		{Unit: csiapi.VolumeUsage_BYTES, Total: size, Available: size - 10, Used: 10},
		{Unit: csiapi.VolumeUsage_INODES, Total: 100, Available: 99, Used: 1},
	}}, err
}

func (d *Driver) size(dir string) (int64, error) {
	b, err := os.ReadFile(dir + sizeFile)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(b), 10, 64)
}

// NodeExpandVolume implements the CSI service.
func (d *Driver) NodeExpandVolume(ctx context.Context, r *csiapi.NodeExpandVolumeRequest) (*csiapi.NodeExpandVolumeResponse, error) {
	if err := d.before(ctx, r); err != nil {
		return nil, err
	}
	if err := require(map[string]string{"volume ID": r.GetVolumeId(), "volume path": r.GetVolumePath()}); err != nil {
		return nil, err
	}
	dir, err := d.volume(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	size := r.GetCapacityRange().GetRequiredBytes()
	return &csiapi.NodeExpandVolumeResponse{CapacityBytes: size}, os.WriteFile(dir+sizeFile, strconv.AppendInt(nil, size, 10), 0o600)
}

// same reports whether two paths are the same directory, directly or through a mount.
func same(a, b string) bool {
	first, err := os.Stat(a)
	if err != nil {
		return false
	}
	other, err := os.Stat(b)
	return err == nil && os.SameFile(first, other)
}
