// Package csi provides volumes of CSI drivers. It calls the node service of each driver that is
// registered on this node, as the kubelet does, so drivers need no changes.
package csi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/wherry-project/wherry/internal/volumes"
)

// Config gives access to the cluster's information about drivers and volumes.
type Config struct {
	// Node is the name of this node.
	Node string
	// Policy returns the settings of the driver's CSIDriver object, and whether that object exists.
	Policy func(driver string) (Policy, bool)
	// Attached returns the metadata of a volume that the driver has attached to this node, or an error
	// that says why it is not attached. It is called only for drivers with Policy.Attach.
	Attached func(v volumes.Persistent) (map[string]string, error)
	// Changed is called after a driver was registered or deregistered, or has changed its limit. It must not block.
	Changed func()
}

// Policy holds the settings of a CSIDriver object.
type Policy struct {
	// Attach means that a volume has to be attached to the node before it is staged.
	Attach bool
	// PodInfo means that the driver gets the pod's name, namespace, UID and service account.
	PodInfo bool
	// Group says when the files of a volume get the pod's fsGroup.
	Group GroupPolicy
	// Persistent and Inline are the kinds of volumes that the driver supports.
	Persistent, Inline bool
	// Tokens are the service account tokens that the driver gets. They are passed as secrets if
	// TokensInSecrets is set, and otherwise in the volume context.
	Tokens          []TokenRequest
	TokensInSecrets bool
	// Republish means that the driver updates the contents of its volumes when they are published again.
	Republish bool
	// LimitEvery is how often the driver is asked for Info.MaxVolumes again; 0 means never.
	LimitEvery time.Duration
}

// TokenRequest describes a token of the pod's service account. Seconds is its lifetime; nil means the
// default.
type TokenRequest struct {
	Audience string
	Seconds  *int64
}

// GroupPolicy says when the files of a volume get the pod's fsGroup.
type GroupPolicy int

const (
	// GroupIfDisk applies the fsGroup to volumes that have a file system type and that only one node mounts.
	GroupIfDisk GroupPolicy = iota
	// GroupAlways applies the fsGroup to all volumes.
	GroupAlways
	// GroupNever never applies the fsGroup.
	GroupNever
)

// Info describes a driver on this node.
type Info struct {
	// Name is the driver's name, and NodeID its name for this node.
	Name, NodeID string
	// Topology holds the node's topology labels, for volumes that are accessible only from a part of the cluster.
	Topology map[string]string
	// MaxVolumes is how many volumes the node can have; 0 means that the driver sets no limit.
	MaxVolumes int64
}

// Drivers are the registered drivers of a node. It implements volumes.Driver for all of them.
type Drivers struct {
	cfg Config

	mu      sync.Mutex
	byName  map[string]*driver
	retired bool
}

// driver is a registered driver.
type driver struct {
	Info
	endpoint string
	conn     *grpc.ClientConn
	csiapi.NodeClient
}

// reconnect makes the volumes of a restarted driver available within seconds.
var reconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 3 * time.Second},
	MinConnectTimeout: 5 * time.Second,
}

// New returns a Drivers without drivers. Use must be called before the other methods.
func New() *Drivers { return &Drivers{byName: map[string]*driver{}} }

// Use sets the configuration.
func (d *Drivers) Use(cfg Config) { d.cfg = cfg }

// List returns the registered drivers, sorted by name.
func (d *Drivers) List() []Info {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []Info
	for _, name := range slices.Sorted(maps.Keys(d.byName)) {
		out = append(out, d.byName[name].Info)
	}
	return out
}

// Register connects to a driver. It implements plugins.Handler.
func (d *Drivers) Register(ctx context.Context, name, endpoint string, versions []string) error {
	if !slices.ContainsFunc(versions, func(v string) bool { return strings.HasPrefix(strings.TrimPrefix(v, "v"), "1.") }) {
		return fmt.Errorf("this node supports CSI version 1, but the driver supports %s", strings.Join(versions, ", "))
	}
	conn, err := grpc.NewClient("unix:"+endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(reconnect))
	if err != nil {
		return err
	}
	drv := &driver{endpoint: endpoint, conn: conn, NodeClient: csiapi.NewNodeClient(conn)}
	// The driver may start after the sidecar that registers it.
	info, err := drv.NodeGetInfo(ctx, &csiapi.NodeGetInfoRequest{}, grpc.WaitForReady(true))
	if err == nil && info.GetNodeId() == "" {
		err = errors.New("the driver returned no node ID")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("ask the driver for its node information: %w", err), conn.Close())
	}
	drv.Info = Info{Name: name, NodeID: info.GetNodeId(), Topology: info.GetAccessibleTopology().GetSegments(),
		MaxVolumes: info.GetMaxVolumesPerNode()}
	d.mu.Lock()
	former := d.byName[name]
	d.byName[name] = drv
	d.mu.Unlock()
	if former != nil {
		err = former.conn.Close()
	}
	d.cfg.Changed()
	return err
}

// UpdateLimit asks a driver again how many volumes the node can have.
func (d *Drivers) UpdateLimit(ctx context.Context, name string) error {
	d.mu.Lock()
	drv := d.byName[name]
	d.mu.Unlock()
	if drv == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, abilitiesTimeout)
	defer cancel()
	info, err := drv.NodeGetInfo(ctx, &csiapi.NodeGetInfoRequest{})
	if err != nil {
		return fmt.Errorf("ask CSI driver %s for its node information: %w", name, err)
	}
	d.mu.Lock()
	changed := drv.MaxVolumes != info.GetMaxVolumesPerNode()
	drv.MaxVolumes = info.GetMaxVolumesPerNode()
	d.mu.Unlock()
	if changed {
		d.cfg.Changed()
	}
	return nil
}

// Deregister implements plugins.Handler. The driver's volumes stay mounted.
func (d *Drivers) Deregister(name, endpoint string) {
	d.mu.Lock()
	drv := d.byName[name]
	if drv == nil || drv.endpoint != endpoint { // another plug-in has taken the name
		d.mu.Unlock()
		return
	}
	delete(d.byName, name)
	d.mu.Unlock()
	drv.conn.Close() //nolint:errcheck // only reports that it is closed already
	d.cfg.Changed()
}

// Close ends the connections to the drivers.
func (d *Drivers) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var err error
	for _, drv := range d.byName {
		err = errors.Join(err, drv.conn.Close())
	}
	clear(d.byName)
	return err
}

// Refreshes implements volumes.Refresher.
func (d *Drivers) Refreshes(driver string) bool {
	p, ok := d.cfg.Policy(driver)
	return ok && p.Republish
}

// Retire makes Unpublish and Unstage only unmount volumes, without their drivers. It is for a node that is being
// removed, whose driver pods have already stopped.
func (d *Drivers) Retire() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retired = true
}

func (d *Drivers) isRetired() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.retired
}

// find returns a driver and its capabilities.
func (d *Drivers) find(ctx context.Context, name string) (*driver, abilities, error) {
	d.mu.Lock()
	drv := d.byName[name]
	d.mu.Unlock()
	if drv == nil {
		return nil, nil, fmt.Errorf("driver name %s not found in the list of registered CSI drivers", name)
	}
	// Ask every time: the driver may have been upgraded since it was registered.
	ctx, cancel := context.WithTimeout(ctx, abilitiesTimeout)
	defer cancel()
	resp, err := drv.NodeGetCapabilities(ctx, &csiapi.NodeGetCapabilitiesRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("ask CSI driver %s for its capabilities: %w", name, err)
	}
	can := abilities{}
	for _, c := range resp.GetCapabilities() {
		can[c.GetRpc().GetType()] = true
	}
	return drv, can, nil
}

// abilitiesTimeout limits NodeGetCapabilities, which precedes every other call. A driver that does not
// answer in time is considered down.
const abilitiesTimeout = 15 * time.Second

// abilities are the optional parts of CSI that a driver implements.
type abilities map[csiapi.NodeServiceCapability_RPC_Type]bool

const (
	canStage         = csiapi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME
	canMeasure       = csiapi.NodeServiceCapability_RPC_GET_VOLUME_STATS
	canExpand        = csiapi.NodeServiceCapability_RPC_EXPAND_VOLUME
	canSetGroup      = csiapi.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP
	canManyPodsWrite = csiapi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER
)
