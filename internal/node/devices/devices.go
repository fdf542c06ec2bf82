// Package devices assigns a node's devices to containers. It implements the kubelet's side of the device plug-in
// API: unmodified plug-ins report the devices, and tell how to pass them to a container. Plain device files need no
// plug-in; see [Files].
package devices

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Config configures a Manager.
type Config struct {
	// Dir is the kubelet's device-plugins directory, which holds the sockets of the node and of the
	// plug-ins.
	Dir string
	// Files has the resources that need no plug-in, by name. They must be valid.
	Files map[string]Files
	// CDIDirs are the directories of CDI specifications. Later directories take precedence.
	CDIDirs []string
	// File stores the assignments across restarts of noded and of the machine.
	File string
	// Copy is a file in memory with the same content, from which File is repaired. A reboot ends both Copy and the
	// containers that use the devices. It may be empty.
	Copy string
	Log  *slog.Logger
}

// Manager assigns devices. A plug-in that does not answer delays only the pods that request its devices.
type Manager struct {
	cfg      Config
	opened   time.Time
	forgot   bool // the assignments and the names of the resources were lost
	changed  wake.Signal
	arrivals chan *plugin

	mu sync.Mutex
	// resources has all resources that a plug-in has ever provided here, by name.
	resources map[string]*resource
	pods      map[string]pod // by UID
	saving    sync.Mutex     // held while the file is written
}

// resource is a kind of device.
type resource struct {
	name    string
	plugin  *plugin         // nil while no plug-in provides the resource
	files   *Files          // set if the resource needs no plug-in
	devices map[string]bool // by ID; true if healthy
	ended   time.Time       // when the last plug-in ended
	seen    bool            // a plug-in has registered since noded started
	turn    chan struct{}   // held while devices are chosen
}

// pod has a pod's devices, by container and resource.
type pod map[string]map[string]grant

// grant is a container's allocation of one resource.
type grant struct {
	IDs []string `json:"ids"`
	// Options is nil until the plug-in has provided the devices.
	Options *Options `json:"options,omitempty"`
}

// Options is what a container needs to use its devices.
type Options struct {
	Env     map[string]string `json:"env,omitempty"`
	Mounts  []Mount           `json:"mounts,omitempty"`
	Devices []Device          `json:"devices,omitempty"`
	// CDI has names of devices, which Prepare translates into the other fields.
	CDI []string `json:"cdi,omitempty"`
	// Groups are supplementary groups. Only Prepare sets Groups and Hooks.
	Groups []int          `json:"-"`
	Hooks  []runtime.Hook `json:"-"`
}

// Mount is a file or directory of the node.
type Mount struct {
	Source   string `json:"source"`
	Target   string `json:"target"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	// Type and Options are as in runtime.Mount.
	Type    string   `json:"-"`
	Options []string `json:"-"`
}

// Device is a device node. Access is a combination of r, w and m.
type Device struct {
	Source string `json:"source"`
	Target string `json:"target"`
	Access string `json:"access"`
}

// Open returns a Manager with the assignments of an earlier noded.
func Open(cfg Config) (*Manager, error) {
	m := &Manager{
		cfg: cfg, opened: time.Now(), changed: wake.New(), arrivals: make(chan *plugin),
		resources: map[string]*resource{}, pods: map[string]pod{},
	}
	m.refreshFiles()
	m.load()
	return m, nil
}

// Changed returns a channel that receives a value after the numbers of devices have changed.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

// Count holds the number of a resource's devices (Capacity) and of its healthy devices (Allocatable).
type Count struct{ Capacity, Allocatable int64 }

// removedAfter is how long the devices of a plug-in that has ended count as the node's capacity. An upgraded
// plug-in registers again within this time.
const removedAfter = 5 * time.Minute

// Counts returns the number of devices by resource. It is 0 for resources whose plug-in has ended for good.
func (m *Manager) Counts() map[string]Count {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string]Count{}
	for name, r := range m.resources {
		var c Count
		if r.plugin != nil || r.files != nil || time.Since(r.ended) < removedAfter {
			c = Count{Capacity: int64(len(r.devices)), Allocatable: int64(len(r.healthy()))}
		}
		out[name] = c
	}
	return out
}

// healthy returns the healthy devices, sorted.
func (r *resource) healthy() []string {
	var ids []string
	for id, ok := range r.devices {
		if ok {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// resourceLocked returns a resource, which it adds if necessary.
func (m *Manager) resourceLocked(name string) *resource {
	r := m.resources[name]
	if r == nil {
		r = &resource{name: name, devices: map[string]bool{}, turn: make(chan struct{}, 1), ended: m.opened}
		m.resources[name] = r
	}
	return r
}

// setDevices replaces the devices of a plug-in, unless the plug-in has been replaced.
func (m *Manager) setDevices(p *plugin, list []*deviceapi.Device) {
	m.mu.Lock()
	r := m.resourceLocked(p.resource)
	if r.plugin != p {
		m.mu.Unlock()
		return
	}
	r.seen = true
	clear(r.devices)
	for _, d := range list {
		r.devices[d.GetID()] = d.GetHealth() == deviceapi.Healthy
	}
	m.mu.Unlock()
	m.signal()
}

func (m *Manager) signal() {
	m.changed.Send()
}

// Pods returns the UIDs of the pods that have devices.
func (m *Manager) Pods() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(m.pods))
}

// Health returns the health of a container's devices, by resource and ID. A device that no plug-in has listed since noded started
// is Unknown.
func (m *Manager) Health(podID, container string) map[string]map[string]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string]map[string]string{}
	for name, g := range m.pods[podID][container] {
		out[name] = map[string]string{}
		for _, id := range g.IDs {
			switch r := m.resourceLocked(name); {
			case r.devices[id]:
				out[name][id] = deviceapi.Healthy
			case r.seen:
				out[name][id] = deviceapi.Unhealthy
			default:
				out[name][id] = "Unknown"
			}
		}
	}
	return out
}

// Free releases all devices of a pod that has ended.
func (m *Manager) Free(podID string) error {
	m.mu.Lock()
	_, ok := m.pods[podID]
	delete(m.pods, podID)
	m.mu.Unlock()
	if !ok {
		return nil
	}
	err := m.save()
	if writable.Full(err) { // the next noded frees the devices of pods that have ended
		return nil
	}
	return err
}

// callTimeout is the deadline of one call to a plug-in, except PreStartContainer.
const callTimeout = 10 * time.Second

func timed(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, callTimeout)
}
