package node

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// metrics holds the node's own metrics. Most have the kubelet's names.
type metrics struct {
	evictions        *prometheus.CounterVec
	relist, interval prometheus.Observer
}

func (n *Node) newMetrics(r *prometheus.Registry) metrics {
	counts := census{runtime: n.parts.Runtime, pods: n.pods, cache: n.cache, log: n.log}
	telemetry.Gauge("wherry_node_pods", "", "Pods that are assigned to this node.").
		Read(r, func(emit telemetry.Emit) { emit(float64(len(n.Pods()))) })
	telemetry.Gauge("wherry_node_connected", "", "1 while a control plane member can be reached.").
		Read(r, func(emit telemetry.Emit) { emit(telemetry.Bool(n.Link.Connected())) })
	telemetry.Gauge("kubelet_node_name", "node", "Always 1; the label is the node's name.").
		Read(r, func(emit telemetry.Emit) { emit(1, n.cfg.Name) })
	telemetry.Gauge("kubelet_node_config_error", "",
		"Always 0: noded does not start with an invalid configuration.").
		Read(r, func(emit telemetry.Emit) { emit(0) })
	telemetry.Gauge("kubelet_running_pods", "", "Pods that have a sandbox.").Read(r, counts.countPods)
	telemetry.Gauge("kubelet_running_containers", "container_state",
		"Containers: running, exited or unknown.").Read(r, counts.countContainers)
	telemetry.Gauge("volume_manager_total_volumes", "plugin_name state",
		"Volumes that pods have (desired_state_of_world), and that are set up (actual_state_of_world).").Read(r, counts.countVolumes)
	n.Storage.Replicas.AddMetrics(r)
	if r != nil {
		r.MustRegister(n.Storage.Meter)
	}
	m := metrics{
		evictions: telemetry.Counter("kubelet_evictions", "eviction_signal",
			"Pods that were evicted because the node was under pressure.").
			Counters(r),
		relist: telemetry.Histogram("kubelet_pleg_relist_duration_seconds", "",
			"Time to list all containers and read their usage.").Histograms(r, telemetry.Seconds()).WithLabelValues(),
		interval: telemetry.Histogram("kubelet_pleg_relist_interval_seconds", "",
			"Time between two such listings, normally 10 s. The end of a container is noticed at once.",
		).Histograms(r, []float64{9, 11, 15, 30, 60}).WithLabelValues(),
	}
	for _, signal := range []string{
		"memory.available", "allocatableMemory.available", "nodefs.available", "nodefs.inodesFree", "pid.available",
	} {
		m.evictions.WithLabelValues(signal) // from 0, so that the first eviction shows as an increase
	}
	return m
}

// census counts pods, containers and volumes for a scrape.
type census struct {
	runtime runtime.Runtime
	pods    *podSet
	cache   *assignmentCache
	log     *slog.Logger
}

// sandboxes lists the sandboxes for a scrape.
func (c census) sandboxes() (list []runtime.Sandbox, ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // a collector has no context
	defer cancel()
	list, err := c.runtime.List(ctx)
	if err != nil {
		c.log.Warn("list sandboxes for the metrics failed", "err", err)
	}
	return list, err == nil
}

func (c census) countPods(emit telemetry.Emit) {
	if list, ok := c.sandboxes(); ok {
		var ready float64
		for _, sb := range list {
			ready += telemetry.Bool(sb.State == runtime.SandboxReady)
		}
		emit(ready)
	}
}

func (c census) countContainers(emit telemetry.Emit) {
	if list, ok := c.sandboxes(); ok {
		counts := map[runtime.ContainerState]float64{}
		for _, sb := range list {
			for _, container := range sb.Containers {
				counts[container.State]++
			}
		}
		emit(counts[runtime.Running], "running")
		emit(counts[runtime.Exited], "exited")
		emit(counts[runtime.Lost], "unknown")
	}
}

func (c census) countVolumes(emit telemetry.Emit) {
	desired := map[string]float64{}
	actual := map[string]float64{}
	for _, p := range c.pods.list() {
		if podstate.TerminalPhase(p.Status.Phase) {
			continue
		}
		paths := c.pods.measured(p).Volumes
		for _, v := range p.Spec.Volumes {
			_, ok := paths[v.Name]
			desired[c.pluginOf(p, &v)]++
			actual[c.pluginOf(p, &v)] += telemetry.Bool(ok)
		}
	}
	for plugin := range desired {
		emit(desired[plugin], plugin, "desired_state_of_world")
		emit(actual[plugin], plugin, "actual_state_of_world")
	}
}

// pluginOf returns the name of the kubelet's plug-in for a volume. All claims count as CSI volumes.
func (c census) pluginOf(p *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.CSI != nil:
		return "kubernetes.io/csi:" + v.CSI.Driver
	case claims.Of(p, v) != "":
		return strings.TrimSuffix("kubernetes.io/csi:"+c.driverOf(p.Namespace, claims.Of(p, v)), ":")
	case v.EmptyDir != nil:
		return "kubernetes.io/empty-dir"
	case v.ConfigMap != nil:
		return "kubernetes.io/configmap"
	case v.Secret != nil:
		return "kubernetes.io/secret"
	case v.Projected != nil:
		return "kubernetes.io/projected"
	case v.DownwardAPI != nil:
		return "kubernetes.io/downward-api"
	case v.HostPath != nil:
		return "kubernetes.io/host-path"
	case v.NFS != nil:
		return "kubernetes.io/nfs"
	}
	return "other"
}

// driverOf returns the CSI driver of a claim's volume, or "".
func (c census) driverOf(namespace, name string) string {
	claim, ok := get[*corev1.PersistentVolumeClaim](c.cache, namespace, name)
	if !ok {
		return ""
	}
	v := claims.VolumeIn(claim, func(name string) *corev1.PersistentVolume {
		v, _ := get[*corev1.PersistentVolume](c.cache, "", name)
		return v
	})
	if v == nil || v.Spec.CSI == nil {
		return ""
	}
	return v.Spec.CSI.Driver
}
