package podworker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Devices assigns the node's devices to containers.
type Devices interface {
	// Allocate assigns devices to the containers of a pod. Existing assignments are kept.
	Allocate(ctx context.Context, podID string, containers []devices.Container) error
	// Prepare returns what a container needs to use its devices. It is called before each start.
	Prepare(ctx context.Context, podID, container string) (devices.Options, error)
	// Health returns the health of a container's devices, by resource and ID.
	Health(podID, container string) map[string]map[string]string
	// Free releases all devices of a pod.
	Free(podID string) error
}

// wantsDevices reports whether a pod requests resources that a device plug-in may provide.
func wantsDevices(pod *corev1.Pod) bool {
	return slices.ContainsFunc(allContainers(pod), func(c *corev1.Container) bool {
		for name := range c.Resources.Limits {
			if strings.Contains(string(name), "/") {
				return true
			}
		}
		return false
	})
}

// allocateDevices assigns the devices that the pod requests. If they are unavailable, a new pod fails, as
// in Kubernetes, while a pod that has started before keeps retrying.
func (w *Worker) allocateDevices(ctx context.Context) error {
	var list []devices.Container
	for _, c := range allContainers(w.pod) {
		one := devices.Container{Name: c.Name, Ends: isInit(w.pod, c.Name) && !sidecar(c), Requests: map[string]int64{}}
		for name, q := range c.Resources.Limits {
			one.Requests[string(name)] = q.Value()
		}
		list = append(list, one)
	}
	var err error
	if w.node.Devices != nil {
		err = w.node.Devices.Allocate(ctx, string(w.pod.UID), list)
	}
	if err != nil && !errors.Is(err, devices.ErrWaiting) && !w.state.sandbox && !w.state.ran() {
		w.state.refused = &problem{
			reason: "UnexpectedAdmissionError", message: fmt.Sprintf("Pod was rejected: Allocate failed due to %v, which is unexpected",
				err),
		}
		return nil
	}
	w.state.devicesDone = err == nil
	return w.setUp("FailedAllocateDevices", err)
}

// freeDevices releases the devices of a pod that has ended. It is called before the terminal phase is reported,
// because the scheduler then counts the devices as free.
func (w *Worker) freeDevices(phase corev1.PodPhase) {
	if w.node.Devices == nil || !podstate.TerminalPhase(phase) {
		return
	}
	if err := w.node.Devices.Free(string(w.pod.UID)); err != nil {
		w.node.Log.Warn("free devices failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "err", err)
	}
}

// addDevices gives a container its devices. Variables and mounts of the pod's spec override the plug-in's.
func (w *Worker) addDevices(ctx context.Context, spec *corev1.Container, cfg *runtime.ContainerConfig) error {
	if w.node.Devices == nil || len(spec.Resources.Limits) == 0 {
		return nil
	}
	o, err := w.node.Devices.Prepare(ctx, string(w.pod.UID), spec.Name)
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
				runtime.Mount{Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly, Type: m.Type, Options: m.Options})
		}
	}
	for _, d := range o.Devices {
		cfg.Devices = append(cfg.Devices, runtime.Device{Source: d.Source, Target: d.Target, Access: d.Access})
	}
	cfg.Hooks, cfg.User.Groups = o.Hooks, append(slices.Clip(cfg.User.Groups), o.Groups...)
	return nil
}

// addDeviceHealth adds the health of their devices to the statuses of running containers.
func (w *Worker) addDeviceHealth(st *corev1.PodStatus) {
	if w.node.Devices == nil || !wantsDevices(w.pod) {
		return
	}
	for _, list := range [][]corev1.ContainerStatus{st.InitContainerStatuses, st.ContainerStatuses} {
		for i := range list {
			c := &list[i]
			if c.State.Running == nil {
				continue
			}
			all := w.node.Devices.Health(string(w.pod.UID), c.Name)
			for _, name := range sortedKeys(all) {
				one := corev1.ResourceStatus{Name: corev1.ResourceName(name)}
				for _, id := range sortedKeys(all[name]) {
					one.Resources = append(one.Resources,
						corev1.ResourceHealth{ResourceID: corev1.ResourceID(id), Health: corev1.ResourceHealthStatus(all[name][id])})
				}
				c.AllocatedResourcesStatus = append(c.AllocatedResourcesStatus, one)
			}
		}
	}
}
