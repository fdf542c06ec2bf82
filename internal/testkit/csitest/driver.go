// Package csitest has a CSI driver for tests. Its volumes are directories, which it mounts like a driver for
// real storage. It passes the sanity tests of the CSI project.
package csitest

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Name is the driver's name.
const Name = "directory.csi.test"

// Driver is a CSI driver: all its services.
type Driver struct {
	csiapi.UnimplementedIdentityServer
	csiapi.UnimplementedControllerServer
	csiapi.UnimplementedNodeServer
	// Dir has a directory for each volume. Node is the node's ID.
	Dir, Node string
	// Topology and MaxVolumes are returned by NodeGetInfo.
	Topology   map[string]string
	MaxVolumes int64
	// Without lists the capabilities of the node service that the driver does not have.
	Without []csiapi.NodeServiceCapability_RPC_Type
	// Before, if set, is called before each call of the node service; its error is returned.
	Before func(ctx context.Context, request any) error

	mu sync.Mutex
}

// Serve registers the driver's services.
func (d *Driver) Serve(s grpc.ServiceRegistrar) {
	csiapi.RegisterIdentityServer(s, d)
	csiapi.RegisterControllerServer(s, d)
	csiapi.RegisterNodeServer(s, d)
}

// volume returns the directory of a volume, or an error if it does not exist.
func (d *Driver) volume(id string) (string, error) {
	if id == "" {
		return "", status.Error(codes.InvalidArgument, "no volume ID")
	}
	dir := filepath.Join(d.Dir, filepath.Base(id))
	if _, err := os.Stat(dir); err != nil {
		return "", status.Errorf(codes.NotFound, "volume %q: %v", id, err)
	}
	return dir, nil
}

func require(values map[string]string) error {
	for name, v := range values {
		if v == "" {
			return status.Errorf(codes.InvalidArgument, "no %s", name)
		}
	}
	return nil
}

// GetPluginInfo implements the CSI service.
func (d *Driver) GetPluginInfo(context.Context, *csiapi.GetPluginInfoRequest) (*csiapi.GetPluginInfoResponse, error) {
	return &csiapi.GetPluginInfoResponse{Name: Name, VendorVersion: "1"}, nil
}

// GetPluginCapabilities implements the CSI service.
func (d *Driver) GetPluginCapabilities(
	context.Context, *csiapi.GetPluginCapabilitiesRequest,
) (*csiapi.GetPluginCapabilitiesResponse, error) {
	return &csiapi.GetPluginCapabilitiesResponse{Capabilities: []*csiapi.PluginCapability{{Type: &csiapi.PluginCapability_Service_{
		Service: &csiapi.PluginCapability_Service{Type: csiapi.PluginCapability_Service_CONTROLLER_SERVICE},
	}}}}, nil
}

// Probe implements the CSI service.
func (d *Driver) Probe(context.Context, *csiapi.ProbeRequest) (*csiapi.ProbeResponse, error) {
	return &csiapi.ProbeResponse{}, nil
}

// ControllerGetCapabilities implements the CSI service.
func (d *Driver) ControllerGetCapabilities(
	context.Context, *csiapi.ControllerGetCapabilitiesRequest,
) (*csiapi.ControllerGetCapabilitiesResponse, error) {
	return &csiapi.ControllerGetCapabilitiesResponse{Capabilities: []*csiapi.ControllerServiceCapability{{
		Type: &csiapi.ControllerServiceCapability_Rpc{
			Rpc: &csiapi.ControllerServiceCapability_RPC{Type: csiapi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME},
		},
	}}}, nil
}

// sizeFile is the suffix of the file, beside a volume's directory, that holds the volume's size.
const sizeFile = ".size"

// CreateVolume implements the CSI service. The ID of a volume is its name.
func (d *Driver) CreateVolume(_ context.Context, r *csiapi.CreateVolumeRequest) (*csiapi.CreateVolumeResponse, error) {
	if err := require(map[string]string{"name": r.GetName()}); err != nil {
		return nil, err
	}
	if len(r.GetVolumeCapabilities()) == 0 {
		return nil, status.Error(codes.InvalidArgument, "no volume capabilities")
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	size := max(r.GetCapacityRange().GetRequiredBytes(), 1<<20)
	dir := filepath.Join(d.Dir, filepath.Base(r.GetName()))
	if b, err := os.ReadFile(dir + sizeFile); err == nil && string(b) != strconv.FormatInt(size, 10) {
		return nil, status.Errorf(codes.AlreadyExists, "the volume exists with the size %s", b)
	}
	err := errors.Join(os.MkdirAll(dir, 0o750), os.WriteFile(dir+sizeFile, strconv.AppendInt(nil, size, 10), 0o600))
	return &csiapi.CreateVolumeResponse{Volume: &csiapi.Volume{VolumeId: r.GetName(), CapacityBytes: size}}, err
}

// DeleteVolume implements the CSI service.
func (d *Driver) DeleteVolume(_ context.Context, r *csiapi.DeleteVolumeRequest) (*csiapi.DeleteVolumeResponse, error) {
	dir, err := d.volume(r.GetVolumeId())
	if status.Code(err) == codes.NotFound {
		return &csiapi.DeleteVolumeResponse{}, nil
	} else if err != nil {
		return nil, err
	}
	return &csiapi.DeleteVolumeResponse{}, errors.Join(os.RemoveAll(dir), os.Remove(dir+sizeFile))
}

// ValidateVolumeCapabilities implements the CSI service.
func (d *Driver) ValidateVolumeCapabilities(
	_ context.Context, r *csiapi.ValidateVolumeCapabilitiesRequest,
) (*csiapi.ValidateVolumeCapabilitiesResponse, error) {
	if r.GetVolumeId() != "" && len(r.GetVolumeCapabilities()) == 0 {
		return nil, status.Error(codes.InvalidArgument, "no volume capabilities")
	}
	if _, err := d.volume(r.GetVolumeId()); err != nil {
		return nil, err
	}
	return &csiapi.ValidateVolumeCapabilitiesResponse{
		Confirmed: &csiapi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: r.GetVolumeCapabilities()},
	}, nil
}

// remove removes a mount point and what is mounted there.
func remove(mount string) error {
	for {
		if err := unix.Unmount(mount, unix.UMOUNT_NOFOLLOW); errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
			break // not mounted
		} else if err != nil {
			return err
		}
	}
	if err := os.Remove(mount); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
