package podworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Devices assigns the node's devices to containers.
type Devices interface {
	// Allocate assigns devices to the containers of a pod. Existing assignments are kept.
	Allocate(ctx context.Context, podID string, containers []devices.Container) error
	// Prepare returns what a container needs to use its devices. It is called before each start. claimed has the CDI names
	// of the devices of its ResourceClaims and its options.
	Prepare(ctx context.Context, podID, container string, claimed ...string) (devices.Options, error)
	// Health returns the health of a container's devices, by resource and ID.
	Health(podID, container string) map[string]map[string]string
	// Free releases all devices of a pod.
	Free(podID string) error
}

// ResourceClaims prepares the devices of ResourceClaims; dra.Claims implements it.
type ResourceClaims interface {
	Prepare(ctx context.Context, pod *corev1.Pod, running bool) error
	CDI(pod *corev1.Pod, container *corev1.Container) ([]string, error)
	Health(pod *corev1.Pod, container *corev1.Container) []corev1.ResourceStatus
	Free(ctx context.Context, podID string) error
	Holds(podID string) bool
}

// failedPrepare is the reason of the Event about a ResourceClaim that cannot be prepared.
const failedPrepare = "FailedPrepareDynamicResources"

// wantsDevices reports whether a pod has ResourceClaims, or requests resources that a device plug-in may provide.
func wantsDevices(pod *corev1.Pod) bool {
	return len(deviceclaims.OfPod(pod)) > 0 || slices.ContainsFunc(allContainers(pod), func(c *corev1.Container) bool {
		for name := range c.Resources.Limits {
			if strings.Contains(string(name), "/") {
				return true
			}
		}
		return false
	})
}

// podDevices manages the devices of one pod.
type podDevices struct {
	manager Devices        // nil if the node has no device manager
	claims  ResourceClaims // nil if manager is nil
	uid     string
}

// allocate assigns the devices that the pod requests. If they are unavailable, a new pod fails, as
// in Kubernetes, while a pod that has started before keeps retrying.
func (d podDevices) allocate(ctx context.Context, p *podRecord) error {
	if d.claims != nil {
		if err := d.claims.Prepare(ctx, p.pod, p.state.sandbox); err != nil {
			return p.setUp(failedPrepare, fmt.Errorf("Failed to prepare dynamic resources: %w", err)) //nolint:staticcheck // the event's text
		}
	}
	var list []devices.Container
	for _, c := range allContainers(p.pod) {
		wants := devices.Container{
			Name:     c.Name,
			Ends:     isInit(p.pod, c.Name) && !sidecar(c),
			Requests: map[string]int64{},
		}
		for name, q := range c.Resources.Limits {
			wants.Requests[string(name)] = q.Value()
		}
		for _, name := range deviceclaims.Claimed(p.pod) {
			delete(wants.Requests, string(name))
		}
		list = append(list, wants)
	}
	var err error
	if d.manager != nil {
		err = d.manager.Allocate(ctx, d.uid, list)
	}
	unavailable := err != nil && !errors.Is(err, devices.ErrWaiting)
	isNew := !p.state.sandbox && !p.state.ran()
	if unavailable && isNew {
		p.state.refused = &problem{
			reason: "UnexpectedAdmissionError",
			message: fmt.Sprintf("Pod was rejected: Allocate failed due to %v, which is unexpected",
				err),
		}
		return nil
	}
	p.state.devicesDone = err == nil
	return p.setUp("FailedAllocateDevices", err)
}

// holdsClaims reports whether drivers have yet to unprepare claims of the pod.
func (d podDevices) holdsClaims() bool { return d.claims != nil && d.claims.Holds(d.uid) }

// unassign releases the devices of device plug-ins. It does not wait for a plug-in.
func (d podDevices) unassign() error {
	if d.manager == nil {
		return nil
	}
	return d.manager.Free(d.uid)
}

// free releases all devices of a pod that has ended. It may run in the background.
func (d podDevices) free(ctx context.Context) error {
	if d.claims == nil {
		return d.unassign()
	}
	return errors.Join(d.unassign(), d.claims.Free(ctx, d.uid))
}

// addTo gives a container its devices, also the CDI devices in cdi. Variables and mounts of the pod's spec override the plug-in's.
func (d podDevices) addTo(
	ctx context.Context, pod *corev1.Pod, spec *corev1.Container, cdi []string, cfg *runtime.ContainerConfig,
) (err error) {
	var claimed []string
	if d.claims != nil {
		if claimed, err = d.claims.CDI(pod, spec); err != nil {
			return err
		}
	}
	claimed = slices.Concat(claimed, cdi)
	if d.manager == nil && len(claimed) > 0 {
		return errors.New("this node manages no devices, so it has no CDI devices")
	}
	if d.manager == nil || len(spec.Resources.Limits)+len(claimed) == 0 {
		return nil
	}
	o, err := d.manager.Prepare(ctx, d.uid, spec.Name, claimed...)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(o.Env)) {
		if !slices.ContainsFunc(cfg.Env, func(v string) bool { return strings.HasPrefix(v, name+"=") }) {
			cfg.Env = append(cfg.Env, name+"="+o.Env[name])
		}
	}
	for _, m := range o.Mounts {
		if !mounts(spec, m.Target) {
			cfg.Mounts = append(cfg.Mounts,
				runtime.Mount{
					Source:   m.Source,
					Target:   m.Target,
					ReadOnly: m.ReadOnly,
					Type:     m.Type,
					Options:  m.Options,
				})
		}
	}
	for _, dev := range o.Devices {
		cfg.Devices = append(cfg.Devices, runtime.Device{
			Source: dev.Source,
			Target: dev.Target,
			Access: dev.Access,
		})
	}
	cfg.Hooks = o.Hooks
	cfg.User.Groups = append(slices.Clip(cfg.User.Groups), o.Groups...)
	return nil
}

// addHealth adds the health of their devices to the statuses of running containers.
func (d podDevices) addHealth(pod *corev1.Pod, st *corev1.PodStatus) {
	if d.manager == nil || !wantsDevices(pod) {
		return
	}
	for _, list := range [][]corev1.ContainerStatus{st.InitContainerStatuses, st.ContainerStatuses} {
		for i := range list {
			c := &list[i]
			if c.State.Running == nil {
				continue
			}
			all := d.manager.Health(d.uid, c.Name)
			for _, name := range sortedKeys(all) {
				health := corev1.ResourceStatus{Name: corev1.ResourceName(name)}
				for _, id := range sortedKeys(all[name]) {
					health.Resources = append(health.Resources,
						corev1.ResourceHealth{
							ResourceID: corev1.ResourceID(id),
							Health:     corev1.ResourceHealthStatus(all[name][id]),
						})
				}
				c.AllocatedResourcesStatus = append(c.AllocatedResourcesStatus, health)
			}
			if d.claims != nil {
				c.AllocatedResourcesStatus = append(c.AllocatedResourcesStatus, d.claims.Health(pod, containerSpec(pod, c.Name))...)
			}
		}
	}
}
