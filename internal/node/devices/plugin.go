package devices

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/apimachinery/pkg/util/validation"
	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// socketName is the name of the node's socket, on which plug-ins register. Plug-ins register again when the socket is
// recreated.
const socketName = "kubelet.sock"

// plugin is the connection to a device plug-in.
type plugin struct {
	deviceapi.DevicePluginClient
	conn     *grpc.ClientConn
	resource string
	endpoint string
	options  *deviceapi.DevicePluginOptions
	end      context.CancelFunc // set once the plug-in serves its resource
}

// Run serves the socket for device plug-ins, and follows their devices, until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	if err := m.clean(ctx); err != nil {
		return fmt.Errorf("prepare the directory of device plug-ins: %w", err)
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "unix", filepath.Join(m.cfg.Dir, socketName))
	if err != nil {
		return fmt.Errorf("listen for device plug-ins: %w", err)
	}
	s := grpc.NewServer()
	deviceapi.RegisterRegistrationServer(s, registration{m: m})
	var group sync.WaitGroup
	defer group.Wait()
	defer s.Stop()
	failed := make(chan error, 1)
	group.Go(func() { failed <- s.Serve(l) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-failed:
			return fmt.Errorf("serve device plug-ins: %w", err)
		case p := <-m.arrivals:
			group.Go(func() { m.follow(ctx, p) })
		}
	}
}

// RemoveSocket removes the socket that a killed noded has left in the directory of device plug-ins. It returns an error if a
// kubelet serves the socket.
func RemoveSocket(ctx context.Context, dir string) error {
	at := filepath.Join(dir, socketName)
	if conn, err := (&net.Dialer{}).DialContext(ctx, "unix", at); err == nil {
		return errors.Join(fmt.Errorf("a kubelet runs on this machine, and serves %s: stop it", at), conn.Close())
	}
	if err := os.Remove(at); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// clean removes the sockets of an earlier noded and its plug-ins, which create them again.
func (m *Manager) clean(ctx context.Context) error {
	if err := errors.Join(os.MkdirAll(m.cfg.Dir, 0o750), RemoveSocket(ctx, m.cfg.Dir)); err != nil {
		return err
	}
	entries, err := os.ReadDir(m.cfg.Dir)
	for _, e := range entries {
		if e.Type()&fs.ModeSocket != 0 {
			err = errors.Join(err, os.Remove(filepath.Join(m.cfg.Dir, e.Name())))
		}
	}
	return err
}

// registration implements the service on the node's socket.
type registration struct {
	deviceapi.UnimplementedRegistrationServer
	m *Manager
}

// Register implements the service.
func (r registration) Register(ctx context.Context, q *deviceapi.RegisterRequest) (*deviceapi.Empty, error) {
	if name := q.GetEndpoint(); beneath.Check(name) != nil {
		return nil, fmt.Errorf("endpoint %q is not the name of a socket in %s", name, r.m.cfg.Dir)
	}
	return &deviceapi.Empty{}, r.m.Register(ctx, q.GetResourceName(), beneath.Join(r.m.cfg.Dir, q.GetEndpoint()), []string{q.GetVersion()})
}

// Deregister implements plugins.Handler.
func (m *Manager) Deregister(name, endpoint string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.resources[name]; r != nil && r.plugin != nil && r.plugin.endpoint == endpoint {
		r.plugin.end()
	}
}

// Register makes a plug-in the provider of its resource. It implements plugins.Handler.
func (m *Manager) Register(ctx context.Context, name, endpoint string, versions []string) error {
	if !slices.Contains(versions, deviceapi.Version) {
		return fmt.Errorf("this node supports version %s of device plug-ins, but the plug-in supports %s",
			deviceapi.Version, strings.Join(versions, ", "))
	}
	if err := checkName(name); err != nil {
		return err
	} else if _, ok := m.cfg.Files[name]; ok {
		return fmt.Errorf("the resource %s is already in the node's setting devices", name)
	}
	conn, err := grpc.NewClient("unix:"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	select {
	case m.arrivals <- &plugin{DevicePluginClient: deviceapi.NewDevicePluginClient(conn), conn: conn, resource: name, endpoint: endpoint}:
		return nil
	case <-ctx.Done():
		return errors.Join(ctx.Err(), conn.Close())
	}
}

// follow keeps the devices of a plug-in up to date until it ends.
func (m *Manager) follow(ctx context.Context, p *plugin) {
	defer p.conn.Close()
	call, cancel := timed(ctx)
	defer cancel()
	var err error
	// The plug-in may start to serve its socket only after it has registered.
	if p.options, err = p.GetDevicePluginOptions(call, &deviceapi.Empty{}, grpc.WaitForReady(true)); err != nil {
		m.cfg.Log.Warn("get device plug-in options failed", "resource", p.resource, "err", err)
		return
	}
	watching, end := context.WithCancel(ctx)
	defer end()
	m.mu.Lock()
	r := m.resourceLocked(p.resource)
	if r.plugin != nil {
		r.plugin.end()
	}
	r.plugin = p
	p.end = end
	m.mu.Unlock()
	if err := m.save(); err != nil {
		m.cfg.Log.Error("save the assignments of devices failed", "err", err)
	}
	m.cfg.Log.Info("device plug-in registered", "resource", p.resource, "endpoint", p.endpoint)
	err = m.watch(watching, p)
	if ctx.Err() != nil {
		return // noded is stopping; the plug-in registers with the next noded
	}
	m.cfg.Log.Warn("device plug-in ended", "resource", p.resource, "err", err)
	m.left(p)
}

// watch receives the lists of devices that a plug-in sends.
func (m *Manager) watch(ctx context.Context, p *plugin) error {
	stream, err := p.ListAndWatch(ctx, &deviceapi.Empty{}, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	for {
		list, err := stream.Recv()
		if err != nil {
			return err
		}
		m.setDevices(p, list.GetDevices())
	}
}

// left marks the devices of a plug-in that has ended as unhealthy.
func (m *Manager) left(p *plugin) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.resources[p.resource]
	if r.plugin != p {
		return // the plug-in has been replaced
	}
	r.plugin = nil
	r.ended = time.Now()
	for id := range r.devices {
		r.devices[id] = false
	}
	m.signal()
}

// checkName returns an error unless name can be the name of an extended resource.
func checkName(name string) error {
	domain, _, ok := strings.Cut(name, "/")
	if !ok || strings.HasSuffix(domain, "kubernetes.io") || len(validation.IsQualifiedName(name)) > 0 {
		return fmt.Errorf("the ResourceName %q is invalid: it must be a name such as example.com/device", name)
	}
	return nil
}
