package devices

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	deviceapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	"tags.cncf.io/container-device-interface/pkg/cdi"
)

// Container is a container that may request devices.
type Container struct {
	Name string
	// Ends is set for a container that ends before the next container starts, so that its devices can be reused.
	Ends bool
	// Requests are numbers of devices by resource. Resources that no plug-in has provided are ignored.
	Requests map[string]int64
}

// Allocate assigns devices to a pod's containers, given in start order. Existing assignments are kept. If
// Allocate fails, all devices of the pod are released.
func (m *Manager) Allocate(ctx context.Context, podID string, containers []Container) error {
	reusable := map[string][]string{} // by resource: devices of containers that have ended by then
	changed := false
	for _, c := range containers {
		for _, name := range slices.Sorted(maps.Keys(c.Requests)) {
			ids, isNew, err := m.allocate(ctx, podID, c, name, reusable[name])
			if err != nil {
				return errors.Join(err, m.Free(podID))
			}
			changed = changed || isNew
			rest := slices.DeleteFunc(reusable[name], func(id string) bool { return slices.Contains(ids, id) })
			if c.Ends {
				rest = append(rest, ids...)
			}
			reusable[name] = rest
		}
	}
	if !changed {
		return nil
	}
	return m.save()
}

// allocate assigns devices of one resource to a container. It returns their IDs, and whether they are new.
func (m *Manager) allocate(
	ctx context.Context, podID string, c Container, name string, reusable []string,
) (ids []string, isNew bool, err error) {
	count := int(c.Requests[name])
	m.mu.Lock()
	r := m.resources[name]
	had := m.pods[podID][c.Name][name]
	m.mu.Unlock()
	if r == nil && count > 0 && m.mayBeForgotten(name) {
		return nil, false, fmt.Errorf("%w of %s", ErrWaiting, name)
	}
	if r == nil || count == 0 {
		return nil, false, nil
	}
	if len(had.IDs) == count && had.Options != nil {
		return had.IDs, false, nil
	}
	ids, p, err := m.reserve(ctx, r, podID, c.Name, count, reusable)
	if err != nil {
		return nil, false, err
	} else if p == nil { // Prepare looks for the files at each start
		m.set(podID, c.Name, name, grant{IDs: ids, Options: &Options{}})
		return ids, true, nil
	}
	ctx, cancel := timed(ctx)
	defer cancel()
	resp, err := p.Allocate(ctx, &deviceapi.AllocateRequest{ContainerRequests: []*deviceapi.ContainerAllocateRequest{{DevicesIds: ids}}})
	if err != nil {
		return nil, false, err
	}
	if len(resp.GetContainerResponses()) != 1 {
		return nil, false, fmt.Errorf("no containers return in allocation response %v", resp)
	}
	options, err := optionsOf(resp.GetContainerResponses()[0])
	if err != nil {
		return nil, false, fmt.Errorf("device plug-in of %s: %w", name, err)
	}
	m.set(podID, c.Name, name, grant{IDs: ids, Options: &options})
	return ids, true, nil
}

func (m *Manager) set(podID, container, resource string, g grant) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pods[podID] == nil {
		m.pods[podID] = pod{}
	}
	if m.pods[podID][container] == nil {
		m.pods[podID][container] = map[string]grant{}
	}
	m.pods[podID][container][resource] = g
}

// reserve chooses devices for a container. Pods that request the same resource wait for each other.
func (m *Manager) reserve(
	ctx context.Context, r *resource, podID, container string, count int, reusable []string,
) ([]string, *plugin, error) {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return nil, nil, fmt.Errorf("wait for the devices of other pods: %w", ctx.Err())
	}
	m.mu.Lock()
	p := r.plugin
	files := r.files
	healthy := r.healthy()
	waits := m.waitsLocked(r)
	free := slices.DeleteFunc(slices.Clone(healthy), m.usedLocked(r.name))
	m.mu.Unlock()
	reusable = slices.DeleteFunc(slices.Clone(reusable), func(id string) bool { return !slices.Contains(healthy, id) })
	provided := p != nil || files != nil // by a plug-in or by device files
	switch {
	case waits:
		return nil, nil, waitingFor(r.name)
	case files != nil && len(healthy) == 0:
		return nil, nil, fmt.Errorf("%w %s, which is not plugged in", ErrWaiting, strings.Join(files.Paths, ", "))
	case !provided || len(healthy) == 0:
		return nil, nil, fmt.Errorf("no healthy devices present; cannot allocate unhealthy devices %s", r.name)
	case len(free)+len(reusable) < count:
		return nil, nil, fmt.Errorf("requested number of devices unavailable for %s. Requested: %d, Available: %d",
			r.name, count, len(free)+len(reusable))
	}
	ids := reusable[:min(count, len(reusable))]
	if len(ids) < count {
		ids = append(ids, p.choose(ctx, free, ids, count)...)
	}
	slices.Sort(ids)
	m.set(podID, container, r.name, grant{IDs: ids})
	return ids, p, nil
}

// usedLocked returns a function that reports whether a pod has a device.
func (m *Manager) usedLocked(resource string) func(id string) bool {
	used := map[string]bool{}
	for _, p := range m.pods {
		for _, c := range p {
			for _, id := range c[resource].IDs {
				used[id] = true
			}
		}
	}
	return func(id string) bool { return used[id] }
}

// choose picks the devices that a container gets in addition to must. It prefers the plug-in's recommendation, if
// any. p may be nil.
func (p *plugin) choose(ctx context.Context, free, must []string, count int) []string {
	var first []string
	if p != nil && p.options.GetGetPreferredAllocationAvailable() {
		ctx, cancel := timed(ctx)
		defer cancel()
		resp, err := p.GetPreferredAllocation(ctx,
			&deviceapi.PreferredAllocationRequest{ContainerRequests: []*deviceapi.ContainerPreferredAllocationRequest{{
				AvailableDeviceIDs: slices.Concat(must, free), MustIncludeDeviceIDs: must, AllocationSize: int32(count),
			}}})
		if err == nil && len(resp.GetContainerResponses()) == 1 { // it is only a recommendation
			first = slices.DeleteFunc(resp.GetContainerResponses()[0].GetDeviceIDs(), func(id string) bool {
				return !slices.Contains(free, id)
			})
			slices.Sort(first)
			first = slices.Compact(first)
		}
	}
	rest := slices.DeleteFunc(slices.Clone(free), func(id string) bool { return slices.Contains(first, id) })
	return slices.Concat(first, rest)[:count-len(must)]
}

// optionsOf translates a plug-in's response.
func optionsOf(r *deviceapi.ContainerAllocateResponse) (Options, error) {
	_, annotated, err := cdi.ParseAnnotations(r.GetAnnotations()) // how plug-ins named devices before Kubernetes 1.28
	if err != nil {
		return Options{}, err
	}
	o := Options{Env: r.GetEnvs(), CDI: annotated}
	for _, d := range r.GetCdiDevices() {
		o.CDI = append(o.CDI, d.GetName())
	}
	for _, x := range r.GetMounts() {
		o.Mounts = append(o.Mounts, Mount{Source: x.GetHostPath(), Target: x.GetContainerPath(), ReadOnly: x.GetReadOnly()})
	}
	for _, x := range r.GetDevices() {
		o.Devices = append(o.Devices, Device{Source: x.GetHostPath(), Target: x.GetContainerPath(), Access: x.GetPermissions()})
	}
	return o, nil
}

// ErrWaiting means that a plug-in has not registered again since noded or the machine restarted, or that a device
// file is missing. Callers should retry.
var ErrWaiting = errors.New("waiting for the device")

func waitingFor(resources string) error { return fmt.Errorf("%w plug-in of %s", ErrWaiting, resources) }

// mayBeForgotten reports whether an unknown resource may belong to a plug-in that has not registered again since the names of the
// resources were lost. Only extended resources, whose names have a slash, come from plug-ins.
func (m *Manager) mayBeForgotten(name string) bool {
	return m.forgot && strings.Contains(name, "/") && time.Since(m.opened) < returnWithin
}

// returnWithin is how long pods wait for a plug-in to register again.
const returnWithin = 5 * time.Minute

func (m *Manager) waitsLocked(r *resource) bool {
	return !r.seen && time.Since(m.opened) < returnWithin
}

// Prepare returns what a container needs to use its devices. It must be called before each start of the container.
// claimed has the CDI names of further devices, which the container gets through ResourceClaims.
func (m *Manager) Prepare(ctx context.Context, podID, container string, claimed ...string) (Options, error) {
	m.mu.Lock()
	grants := maps.Clone(m.pods[podID][container])
	plugins := map[string]*plugin{}
	var missing []string
	for name := range grants {
		r := m.resourceLocked(name)
		plugins[name] = r.plugin
		if m.waitsLocked(r) {
			missing = append(missing, name)
		}
	}
	m.mu.Unlock()
	if len(missing) > 0 {
		slices.Sort(missing)
		return Options{}, waitingFor(strings.Join(missing, ", "))
	}
	all := Options{Env: map[string]string{}, CDI: slices.Clone(claimed)}
	for _, name := range slices.Sorted(maps.Keys(grants)) {
		g := grants[name]
		if p := plugins[name]; p != nil && p.options.GetPreStartRequired() {
			if err := p.prestart(ctx, g.IDs); err != nil {
				return Options{}, fmt.Errorf("device plug-in PreStartContainer rpc failed with err: %w", err)
			}
		}
		if f, ok := m.cfg.Files[name]; ok {
			present, err := f.options()
			if err != nil {
				return Options{}, err
			}
			g.Options = &present
		} else if g.Options == nil {
			continue // Allocate has not returned yet
		}
		if err := createSources(g.Options.Mounts); err != nil {
			return Options{}, fmt.Errorf("device plug-in of %s: %w", name, err)
		}
		all.CDI = append(all.CDI, g.Options.CDI...)
		all.Groups = append(all.Groups, g.Options.Groups...)
		maps.Copy(all.Env, g.Options.Env)
		all.Mounts = append(all.Mounts, g.Options.Mounts...)
		all.Devices = append(all.Devices, g.Options.Devices...)
	}
	err := all.addCDI(m.cfg.CDIDirs, all.CDI)
	return all, err
}

// createSources makes a directory for each mount whose source is missing. containerd does so, and some plug-ins rely on it.
func createSources(mounts []Mount) error {
	for _, m := range mounts {
		if _, err := os.Lstat(m.Source); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := os.MkdirAll(m.Source, 0o755); err != nil {
			return err
		}
	}
	return nil
}

func (p *plugin) prestart(ctx context.Context, ids []string) error {
	ctx, cancel := context.WithTimeout(ctx, deviceapi.KubeletPreStartContainerRPCTimeoutInSecs*time.Second)
	defer cancel()
	_, err := p.PreStartContainer(ctx, &deviceapi.PreStartContainerRequest{DevicesIds: ids})
	return err
}
