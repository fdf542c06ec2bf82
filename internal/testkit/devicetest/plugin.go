// Package devicetest has a device plug-in and a DRA driver for tests.
package devicetest

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// Plugin is a device plug-in. A container gets the IDs of its devices in the variable DEVICES, and the node's file
// Node at /dev/ID for each device.
type Plugin struct {
	deviceapi.UnimplementedDevicePluginServer
	Resource string
	Node     string
	// CDIKind, if set, makes the plug-in pass each device by the CDI name KIND=ID instead.
	CDIKind string
	Options *deviceapi.DevicePluginOptions
	// Preferred lists the devices that the plug-in recommends first.
	Preferred []string
	// Before, if set, is called before each call; its error is returned.
	Before func(ctx context.Context, request any) error

	mu      sync.Mutex
	devices map[string]string // health by ID
	changed chan struct{}     // closed by the next change
}

// Set sets the health of a device, which it adds if necessary.
func (p *Plugin) Set(id, health string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.devices == nil {
		p.devices = map[string]string{}
		p.changed = make(chan struct{})
	}
	p.devices[id] = health
	close(p.changed)
	p.changed = make(chan struct{})
}

// Serve serves the plug-in on a socket in dir until ctx ends, and registers it at the node's socket there.
func (p *Plugin) Serve(ctx context.Context, dir, socket string) error {
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", filepath.Join(dir, socket))
	if err != nil {
		return err
	}
	s := grpc.NewServer()
	deviceapi.RegisterDevicePluginServer(s, p)
	stop := context.AfterFunc(ctx, s.Stop)
	defer stop()
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	if err := p.register(ctx, dir, socket); err != nil {
		s.Stop()
		_ = <-served
		return fmt.Errorf("register: %w", err)
	}
	return <-served
}

func (p *Plugin) register(ctx context.Context, dir, socket string) error {
	conn, err := grpc.NewClient("unix:"+filepath.Join(dir, "kubelet.sock"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	r := &deviceapi.RegisterRequest{Version: deviceapi.Version, Endpoint: socket, ResourceName: p.Resource, Options: p.Options}
	_, err = deviceapi.NewRegistrationClient(conn).Register(ctx, r, grpc.WaitForReady(true))
	return err
}

func (p *Plugin) before(ctx context.Context, request any) error {
	if p.Before == nil {
		return nil
	}
	return p.Before(ctx, request)
}

// GetDevicePluginOptions implements the service.
func (p *Plugin) GetDevicePluginOptions(ctx context.Context, r *deviceapi.Empty) (*deviceapi.DevicePluginOptions, error) {
	if p.Options == nil {
		return &deviceapi.DevicePluginOptions{}, p.before(ctx, r)
	}
	return p.Options, p.before(ctx, r)
}

// ListAndWatch implements the service.
func (p *Plugin) ListAndWatch(_ *deviceapi.Empty, s grpc.ServerStreamingServer[deviceapi.ListAndWatchResponse]) error {
	for {
		p.mu.Lock()
		list := &deviceapi.ListAndWatchResponse{}
		for id, health := range p.devices {
			list.Devices = append(list.Devices, &deviceapi.Device{ID: id, Health: health})
		}
		changed := p.changed
		p.mu.Unlock()
		if err := s.Send(list); err != nil {
			return err
		}
		if !wake.Wait(s.Context(), changed, nil) {
			return nil
		}
	}
}

// GetPreferredAllocation implements the service.
func (p *Plugin) GetPreferredAllocation(
	ctx context.Context, r *deviceapi.PreferredAllocationRequest,
) (*deviceapi.PreferredAllocationResponse, error) {
	resp := &deviceapi.PreferredAllocationResponse{}
	for _, c := range r.GetContainerRequests() {
		ids := slices.Clone(c.GetMustIncludeDeviceIDs())
		for _, id := range p.Preferred {
			if slices.Contains(c.GetAvailableDeviceIDs(), id) && len(ids) < int(c.GetAllocationSize()) {
				ids = append(ids, id)
			}
		}
		resp.ContainerResponses = append(resp.ContainerResponses, &deviceapi.ContainerPreferredAllocationResponse{DeviceIDs: ids})
	}
	return resp, p.before(ctx, r)
}

// Allocate implements the service.
func (p *Plugin) Allocate(ctx context.Context, r *deviceapi.AllocateRequest) (*deviceapi.AllocateResponse, error) {
	resp := &deviceapi.AllocateResponse{}
	for _, c := range r.GetContainerRequests() {
		allocated := &deviceapi.ContainerAllocateResponse{Envs: map[string]string{"DEVICES": strings.Join(c.GetDevicesIds(), ",")}}
		for _, id := range c.GetDevicesIds() {
			if p.CDIKind != "" {
				allocated.CdiDevices = append(allocated.CdiDevices, &deviceapi.CDIDevice{Name: p.CDIKind + "=" + id})
				continue
			}
			spec := &deviceapi.DeviceSpec{HostPath: p.Node, ContainerPath: "/dev/" + id, Permissions: "rw"}
			allocated.Devices = append(allocated.Devices, spec)
		}
		resp.ContainerResponses = append(resp.ContainerResponses, allocated)
	}
	return resp, p.before(ctx, r)
}

// PreStartContainer implements the service.
func (p *Plugin) PreStartContainer(
	ctx context.Context, r *deviceapi.PreStartContainerRequest,
) (*deviceapi.PreStartContainerResponse, error) {
	return &deviceapi.PreStartContainerResponse{}, p.before(ctx, r)
}
