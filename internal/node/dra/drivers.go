package dra

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	draapi "k8s.io/kubelet/pkg/apis/dra/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// callTimeout is the deadline of one call to a driver, as in the kubelet.
	callTimeout = 45 * time.Second
	// maxReconnectDelay limits the back-off between attempts to connect to a driver.
	maxReconnectDelay = 5 * time.Second
)

// The versions of the drivers' services, most preferred first. The older versions have the same messages.
var (
	pluginServices = []string{draapi.DRAPluginService, "v1beta1.DRAPlugin"}
	healthServices = []string{"v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth"}
)

// Drivers holds the DRA drivers that have registered on this node. It implements plugins.Handler.
type Drivers struct {
	log *slog.Logger
	// changed receives a value when a driver connects or disconnects, or when the health of a device changes.
	changed wake.Signal
	tasks   sync.WaitGroup

	mu sync.Mutex
	// instances has each driver's registrations, oldest first. A driver has two during a rolling update.
	instances map[string][]*instance
	// lost has the time at which each disconnected driver was last connected.
	lost    map[string]time.Time
	reports map[deviceclaims.Device]report
}

// instance is one registration of a driver.
type instance struct {
	endpoint  string
	service   string
	conn      *grpc.ClientConn
	stop      context.CancelFunc
	connected bool
}

// NewDrivers returns an empty set of drivers.
func NewDrivers(log *slog.Logger) *Drivers {
	return &Drivers{
		log:       log,
		changed:   wake.New(),
		instances: map[string][]*instance{},
		lost:      map[string]time.Time{},
		reports:   map[deviceclaims.Device]report{},
	}
}

// preferred returns the first of the wanted services that a driver offers, or "".
func preferred(wanted, offered []string) string {
	for _, service := range wanted {
		if slices.Contains(offered, service) {
			return service
		}
	}
	return ""
}

// Register implements plugins.Handler.
func (d *Drivers) Register(ctx context.Context, name, endpoint string, services []string) error {
	service := preferred(pluginServices, services)
	if service == "" {
		return fmt.Errorf("none of the services %q is supported; supported: %q", services, pluginServices)
	}
	retry := backoff.DefaultConfig
	retry.MaxDelay = maxReconnectDelay
	conn, err := grpc.NewClient("unix:"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithIdleTimeout(0),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: callTimeout}))
	if err != nil {
		return err
	}
	d.Deregister(name, endpoint)
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx)) // the registration outlives this call
	in := &instance{endpoint: endpoint, service: service, conn: conn, stop: stop}
	d.change(name, func() { d.instances[name] = append(d.instances[name], in) })
	d.tasks.Go(func() { d.stayConnected(ctx, name, in) })
	if health := preferred(healthServices, services); health != "" {
		d.tasks.Go(func() { d.watchHealth(ctx, name, in, health) })
	}
	return nil
}

// Deregister implements plugins.Handler.
func (d *Drivers) Deregister(name, endpoint string) {
	d.change(name, func() {
		i := slices.IndexFunc(d.instances[name], func(in *instance) bool { return in.endpoint == endpoint })
		if i < 0 {
			return
		}
		d.instances[name][i].stop()
		d.instances[name] = slices.Delete(d.instances[name], i, i+1)
		if len(d.instances[name]) == 0 {
			delete(d.instances, name)
		}
	})
}

// Close disconnects from all drivers. Register must not be called at the same time.
func (d *Drivers) Close() {
	d.mu.Lock()
	for _, all := range d.instances {
		for _, in := range all {
			in.stop()
		}
	}
	d.mu.Unlock()
	d.tasks.Wait()
}

// change applies a change to a driver's instances, and records whether the driver is connected afterwards.
func (d *Drivers) change(name string, apply func()) {
	d.mu.Lock()
	apply()
	d.mu.Unlock()
	d.noteState(name)
}

// noteState makes a driver count as lost from now on, unless it is connected or was lost before.
func (d *Drivers) noteState(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.ContainsFunc(d.instances[name], func(in *instance) bool { return in.connected }) {
		delete(d.lost, name)
	} else if d.lost[name].IsZero() {
		d.lost[name] = time.Now()
	}
	d.changed.Send()
}

// stayConnected keeps the connection to an instance open until ctx ends. A driver that is killed leaves its sockets behind, so
// only the connection tells whether the driver runs.
func (d *Drivers) stayConnected(ctx context.Context, name string, in *instance) {
	defer in.conn.Close()
	for {
		state := in.conn.GetState()
		d.change(name, func() { in.connected = state == connectivity.Ready })
		if state == connectivity.Idle {
			in.conn.Connect()
		}
		if !in.conn.WaitForStateChange(ctx, state) {
			return
		}
	}
}

// pick returns the newest connected instance of a driver.
func (d *Drivers) pick(name string) (*instance, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, in := range slices.Backward(d.instances[name]) {
		if in.connected {
			return in, nil
		}
	}
	return nil, fmt.Errorf("%w for the DRA driver %s, which does not run on this node", ErrWaiting, name)
}

func (d *Drivers) checkConnected(names []string) error {
	for _, name := range names {
		if _, err := d.pick(name); err != nil {
			return err
		}
	}
	return nil
}

func (d *Drivers) call(ctx context.Context, driver, method string, request, response any) error {
	in, err := d.pick(driver)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return in.conn.Invoke(ctx, "/k8s.io.kubelet.pkg.apis.dra."+in.service+"/"+method, request, response)
}

var errSkipped = errors.New("the driver's answer lacks the claim")

// prepare calls NodePrepareResources for one claim, and returns the driver's devices.
func (d *Drivers) prepare(ctx context.Context, driver, uid string, c *claim) ([]device, error) {
	request := &draapi.NodePrepareResourcesRequest{Claims: []*draapi.Claim{{Namespace: c.Namespace, Name: c.Name, Uid: uid}}}
	response := &draapi.NodePrepareResourcesResponse{}
	if err := d.call(ctx, driver, "NodePrepareResources", request, response); err != nil {
		return nil, err
	}
	result, ok := response.GetClaims()[uid]
	if !ok {
		return nil, errSkipped
	}
	if result.GetError() != "" {
		return nil, errors.New(result.GetError())
	}
	var devices []device
	for _, x := range result.GetDevices() {
		id := deviceclaims.Device{Driver: driver, Pool: x.GetPoolName(), Name: x.GetDeviceName()}
		devices = append(devices, device{Device: id, Requests: x.GetRequestNames(), CDI: x.GetCdiDeviceIds()})
	}
	return devices, nil
}

// unprepare calls NodeUnprepareResources for one claim.
func (d *Drivers) unprepare(ctx context.Context, driver, uid string, c *claim) error {
	request := &draapi.NodeUnprepareResourcesRequest{Claims: []*draapi.Claim{{Namespace: c.Namespace, Name: c.Name, Uid: uid}}}
	response := &draapi.NodeUnprepareResourcesResponse{}
	if err := d.call(ctx, driver, "NodeUnprepareResources", request, response); err != nil {
		return err
	}
	result, ok := response.GetClaims()[uid]
	if !ok {
		return errSkipped
	}
	if result.GetError() != "" {
		return errors.New(result.GetError())
	}
	return nil
}
