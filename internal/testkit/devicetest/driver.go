package devicetest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	healthapi "k8s.io/kubelet/pkg/apis/dra-health/v1"
	draapi "k8s.io/kubelet/pkg/apis/dra/v1"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// DriverName is the name of a Driver.
const DriverName = "dra.example.test"

// Driver is a DRA driver. It gives every claim the same devices, because it does not read allocations from the API. A container
// gets the variable CLAIM with the claim's name, and the node's /dev/zero at /dev/NAME for each device.
type Driver struct {
	draapi.UnimplementedDRAPluginServer
	healthapi.UnimplementedDRAResourceHealthServer
	registerapi.UnimplementedRegistrationServer

	Pool string
	// Devices has the names of the devices. Each device is for the request with the same name.
	Devices []string
	// CDIDir gets a specification for each prepared claim.
	CDIDir string
	// Before, if set, is called before each call of the service DRAPlugin; its error is returned for the claim.
	Before func(request any) error
	// Health has the reports to send. It may be nil.
	Health chan *healthapi.DeviceHealth
}

// Serve serves all services of the driver on one socket until ctx ends. Like a killed driver, it leaves the socket behind.
func (d *Driver) Serve(ctx context.Context, socket string) error {
	if err := os.RemoveAll(socket); err != nil {
		return err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: socket})
	if err != nil {
		return err
	}
	l.SetUnlinkOnClose(false)
	s := grpc.NewServer()
	draapi.RegisterDRAPluginServer(s, d)
	healthapi.RegisterDRAResourceHealthServer(s, d)
	registerapi.RegisterRegistrationServer(s, d)
	defer context.AfterFunc(ctx, s.Stop)()
	if err := s.Serve(l); ctx.Err() == nil {
		return err
	}
	return nil
}

// Services returns the services that the driver names when it registers.
func (*Driver) Services() []string {
	return []string{draapi.DRAPluginService, healthapi.DRAResourceHealthService}
}

// GetInfo implements the service Registration.
func (d *Driver) GetInfo(context.Context, *registerapi.InfoRequest) (*registerapi.PluginInfo, error) {
	return &registerapi.PluginInfo{Type: registerapi.DRAPlugin, Name: DriverName, SupportedVersions: d.Services()}, nil
}

// NotifyRegistrationStatus implements the service Registration.
func (*Driver) NotifyRegistrationStatus(context.Context, *registerapi.RegistrationStatus) (*registerapi.RegistrationStatusResponse, error) {
	return &registerapi.RegistrationStatusResponse{}, nil
}

func (d *Driver) before(request any) error {
	if d.Before == nil {
		return nil
	}
	return d.Before(request)
}

func (d *Driver) specFile(c *draapi.Claim) string { return filepath.Join(d.CDIDir, c.GetUid()+".yaml") }

// NodePrepareResources implements the service DRAPlugin.
func (d *Driver) NodePrepareResources(
	_ context.Context, r *draapi.NodePrepareResourcesRequest,
) (*draapi.NodePrepareResourcesResponse, error) {
	response := &draapi.NodePrepareResourcesResponse{Claims: map[string]*draapi.NodePrepareResourceResponse{}}
	for _, c := range r.GetClaims() {
		result := &draapi.NodePrepareResourceResponse{}
		spec := fmt.Sprintf("cdiVersion: 0.5.0\nkind: %s/device\ncontainerEdits: {env: [CLAIM=%s]}\ndevices:\n", DriverName, c.GetName())
		for _, name := range d.Devices {
			id := name + "-" + c.GetUid()
			spec += fmt.Sprintf("- {name: %s, containerEdits: {deviceNodes: [{path: /dev/%s, hostPath: /dev/zero}]}}\n", id, name)
			result.Devices = append(result.Devices, &draapi.Device{
				RequestNames: []string{name}, PoolName: d.Pool, DeviceName: name, CdiDeviceIds: []string{DriverName + "/device=" + id},
			})
		}
		err := d.before(r)
		if err == nil {
			err = os.WriteFile(d.specFile(c), []byte(spec), 0o600)
		}
		if err != nil {
			result = &draapi.NodePrepareResourceResponse{Error: err.Error()}
		}
		response.Claims[c.GetUid()] = result
	}
	return response, nil
}

// NodeUnprepareResources implements the service DRAPlugin.
func (d *Driver) NodeUnprepareResources(
	_ context.Context, r *draapi.NodeUnprepareResourcesRequest,
) (*draapi.NodeUnprepareResourcesResponse, error) {
	response := &draapi.NodeUnprepareResourcesResponse{Claims: map[string]*draapi.NodeUnprepareResourceResponse{}}
	for _, c := range r.GetClaims() {
		result := &draapi.NodeUnprepareResourceResponse{}
		err := d.before(r)
		if err == nil {
			err = os.Remove(d.specFile(c))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			result.Error = err.Error()
		}
		response.Claims[c.GetUid()] = result
	}
	return response, nil
}

// NodeWatchResources implements the service DRAResourceHealth.
func (d *Driver) NodeWatchResources(
	_ *healthapi.NodeWatchResourcesRequest, s grpc.ServerStreamingServer[healthapi.NodeWatchResourcesResponse],
) error {
	for {
		select {
		case <-s.Context().Done():
			return nil
		case report := <-d.Health:
			if err := s.Send(&healthapi.NodeWatchResourcesResponse{Devices: []*healthapi.DeviceHealth{report}}); err != nil {
				return err
			}
		}
	}
}
