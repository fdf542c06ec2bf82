// Driver is the program in the test image of drivers.
package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/wherry-project/wherry/internal/testkit/csitest"
	"github.com/wherry-project/wherry/internal/testkit/devicetest"
)

const usage = `usage: driver COMMAND
  devices RESOURCE ID...  serve a device plug-in; each device is the node's /dev/null, or has a name of $CDI_KIND
  claims POOL NAME...     serve a DRA driver that gives every claim the named devices
  volumes NODE DIR        serve a CSI driver whose volumes are directories in DIR, with all its sidecars
`

const (
	kubelet     = "/var/lib/kubelet"
	topologyKey = "topology." + csitest.Name + "/node"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "driver:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) > 2 && args[0] == "devices":
		p := &devicetest.Plugin{Resource: args[1], Node: "/dev/null", CDIKind: os.Getenv("CDI_KIND")}
		for _, id := range args[2:] {
			p.Set(id, deviceapi.Healthy)
		}
		return p.Serve(ctx, deviceapi.DevicePluginPath, filepath.Base(args[1])+".sock")
	case len(args) > 2 && args[0] == "claims":
		d := &devicetest.Driver{Pool: args[1], Devices: args[2:], CDIDir: "/var/run/cdi"}
		return d.Serve(ctx, filepath.Join(kubelet, "plugins_registry", devicetest.DriverName+".sock"))
	case len(args) == 3 && args[0] == "volumes":
		return serveVolumes(ctx, args[1], args[2])
	}
	return errors.New(usage) //nolint:staticcheck // the usage is a text of its own
}

func serveVolumes(ctx context.Context, node, dir string) error {
	d := &csitest.Driver{Dir: dir, Node: node, Topology: map[string]string{topologyKey: node}, MaxVolumes: 1, Before: logTeardown}
	c, err := newController(d, node)
	if err != nil {
		return err
	}
	socket := filepath.Join(kubelet, "plugins", csitest.Name, "csi.sock")
	failed := make(chan error, 2)
	go func() { failed <- serve(ctx, socket, func(s *grpc.Server) { d.Serve(s) }) }()
	go func() {
		failed <- serve(ctx, filepath.Join(kubelet, "plugins_registry", csitest.Name+"-reg.sock"), func(s *grpc.Server) {
			registerapi.RegisterRegistrationServer(s, registration{socket: socket})
		})
	}()
	go c.run(ctx)
	return <-failed
}

// logTeardown prints the calls that end the use of a volume.
func logTeardown(_ context.Context, request any) error {
	switch r := request.(type) {
	case *csiapi.NodeUnpublishVolumeRequest:
		fmt.Println("unpublish", r.GetVolumeId(), r.GetTargetPath())
	case *csiapi.NodeUnstageVolumeRequest:
		fmt.Println("unstage", r.GetVolumeId(), r.GetStagingTargetPath())
	}
	return nil
}

// serve serves on a Unix socket until ctx ends.
func serve(ctx context.Context, socket string, register func(*grpc.Server)) error {
	if err := errors.Join(os.MkdirAll(filepath.Dir(socket), 0o750), os.RemoveAll(socket)); err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", socket)
	if err != nil {
		return err
	}
	s := grpc.NewServer()
	register(s)
	defer context.AfterFunc(ctx, s.Stop)()
	return s.Serve(l)
}

// registration is what node-driver-registrar serves.
type registration struct {
	registerapi.UnimplementedRegistrationServer
	socket string
}

// GetInfo implements the service.
func (r registration) GetInfo(context.Context, *registerapi.InfoRequest) (*registerapi.PluginInfo, error) {
	return &registerapi.PluginInfo{Type: registerapi.CSIPlugin, Name: csitest.Name, Endpoint: r.socket,
		SupportedVersions: []string{"1.0.0"}}, nil
}

// NotifyRegistrationStatus implements the service.
func (r registration) NotifyRegistrationStatus(
	_ context.Context, s *registerapi.RegistrationStatus,
) (*registerapi.RegistrationStatusResponse, error) {
	fmt.Println("registered:", s.GetPluginRegistered(), s.GetError())
	return &registerapi.RegistrationStatusResponse{}, nil
}
