package podworker

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/volumes"
)

// Metrics holds the workers' metrics, under the kubelet's names. A nil Metrics records nothing.
type Metrics struct {
	operations, errors, storageErrors *prometheus.CounterVec
	durations, steps, storage         *prometheus.HistogramVec
	starts                            prometheus.Observer
	isolated, isolatedErrors          prometheus.Counter
}

// NewMetrics adds the metrics to r.
func NewMetrics(r *prometheus.Registry) *Metrics {
	const storage = "operation_name volume_plugin"
	return &Metrics{
		operations: telemetry.Counter("kubelet_runtime_operations_total", "operation_type",
			"Operations on sandboxes, containers and images.").Counters(r),
		errors: telemetry.Counter("kubelet_runtime_operations_errors_total", "operation_type",
			"Operations that failed.").Counters(r),
		durations: telemetry.Histogram("kubelet_runtime_operations_duration_seconds", "operation_type",
			"Duration of operations on sandboxes, containers and images.").Histograms(r, telemetry.Seconds()),
		steps: telemetry.Histogram("kubelet_pod_worker_duration_seconds", "operation_type",
			"Duration of one step of a pod's worker: create before the first container has started, kill while the pod ends, else sync.",
		).Histograms(r, telemetry.Seconds()),
		starts: telemetry.Histogram("kubelet_pod_start_duration_seconds", "",
			"Time from a pod's arrival on the node to the phase Running.").Histograms(r, telemetry.Seconds()).WithLabelValues(),
		isolated: telemetry.Counter("kubelet_started_user_namespaced_pods_total", "",
			"Attempts to start the sandbox of a pod with a user namespace.").Counters(r).WithLabelValues(),
		isolatedErrors: telemetry.Counter("kubelet_started_user_namespaced_pods_errors_total", "",
			"Failed starts of such a sandbox, and failed first starts of its containers.").Counters(r).WithLabelValues(),
		storage: telemetry.Histogram("storage_operation_duration_seconds", storage+" status",
			"Duration of volume_mount and volume_unmount. One operation covers all volumes of a pod, so the plug-in is `all`.",
		).Histograms(r, telemetry.Seconds()),
		storageErrors: telemetry.Counter("storage_operation_errors_total",
			storage, "Operations on volumes that failed.").Counters(r),
	}
}

// operation records an operation of the runtime. It is deferred, with the address of the operation's error.
func (m *Metrics) operation(name string, began time.Time, err *error) {
	if m == nil || errors.Is(*err, context.Canceled) {
		return
	}
	m.operations.WithLabelValues(name).Inc()
	m.errors.WithLabelValues(name).Add(telemetry.Bool(*err != nil))
	m.durations.WithLabelValues(name).Observe(time.Since(began).Seconds())
}

// step records a step that a worker has taken.
func (m *Metrics) step(p *podRecord, began time.Time) {
	if m == nil {
		return
	}
	kind := "sync"
	if p.ending() {
		kind = "kill"
	} else if !p.state.ran() {
		kind = "create"
	}
	m.steps.WithLabelValues(kind).Observe(time.Since(began).Seconds())
}

// podStarted records the start of a pod that came to the node at the given time.
func (m *Metrics) podStarted(arrived time.Time) {
	if m != nil {
		m.starts.Observe(time.Since(arrived).Seconds())
	}
}

// Measured holds what a worker knows for the reports of resource usage.
type Measured struct {
	// Volumes has the paths of the volumes that are set up, by name. It must not be modified.
	Volumes map[string]string
	// OOMKills counts the containers that have ended for lack of memory.
	OOMKills uint64
}

// Measured returns at once, even while the worker is busy.
func (w *Worker) Measured() Measured {
	return Measured{Volumes: w.volumes.paths(), OOMKills: w.starter.oomKills.Load()}
}

// Runtime returns rt with its operations recorded, under the names of the Container Runtime Interface.
func (m *Metrics) Runtime(rt runtime.Runtime) runtime.Runtime { return timedRuntime{rt, m} }

type timedRuntime struct {
	runtime.Runtime
	m *Metrics
}

func (r timedRuntime) StartSandbox(
	ctx context.Context, cfg runtime.SandboxConfig,
) (_ runtime.Sandbox, err error) {
	defer r.m.operation("run_podsandbox", time.Now(), &err)
	sb, err := r.Runtime.StartSandbox(ctx, cfg)
	if r.m != nil && cfg.FirstID != 0 {
		r.m.isolated.Inc()
		r.m.isolatedErrors.Add(telemetry.Bool(err != nil))
	}
	return sb, err
}

func (r timedRuntime) RemoveSandbox(ctx context.Context, id string) (err error) {
	defer r.m.operation("remove_podsandbox", time.Now(), &err)
	return r.Runtime.RemoveSandbox(ctx, id)
}

func (r timedRuntime) StartContainer(
	ctx context.Context, pod string, cfg runtime.ContainerConfig,
) (_ runtime.Container, err error) {
	defer r.m.operation("start_container", time.Now(), &err)
	c, err := r.Runtime.StartContainer(ctx, pod, cfg)
	firstRunInUserNamespace := cfg.FirstID != 0 && cfg.Attempt == 0
	if r.m != nil && err != nil && firstRunInUserNamespace {
		r.m.isolatedErrors.Inc()
	}
	return c, err
}

func (r timedRuntime) StopContainer(
	ctx context.Context, pod, id string, sig syscall.Signal, grace time.Duration,
) (_ runtime.Container, err error) {
	defer r.m.operation("stop_container", time.Now(), &err)
	return r.Runtime.StopContainer(ctx, pod, id, sig, grace)
}

func (r timedRuntime) RemoveContainer(ctx context.Context, pod, id string) (err error) {
	defer r.m.operation("remove_container", time.Now(), &err)
	return r.Runtime.RemoveContainer(ctx, pod, id)
}

func (r timedRuntime) UpdateContainer(
	ctx context.Context, pod, id string, limits runtime.Resources,
) (err error) {
	defer r.m.operation("update_container", time.Now(), &err)
	return r.Runtime.UpdateContainer(ctx, pod, id, limits)
}

func (r timedRuntime) Exec(
	ctx context.Context, pod, id string, cfg runtime.ExecConfig, io runtime.Streams,
) (_ int, err error) {
	defer r.m.operation("exec_sync", time.Now(), &err)
	return r.Runtime.Exec(ctx, pod, id, cfg, io)
}

// Volumes returns v with its operations recorded, or nil if v is nil.
func (m *Metrics) Volumes(v Volumes) Volumes {
	if v == nil {
		return nil
	}
	return timedVolumes{v, m}
}

type timedVolumes struct {
	Volumes
	m *Metrics
}

func (v timedVolumes) Apply(ctx context.Context, cfg volumes.Config) (_ map[string]string, err error) {
	if len(cfg.Volumes) > 0 {
		defer v.record("volume_mount", time.Now(), &err)
	}
	return v.Volumes.Apply(ctx, cfg)
}

func (v timedVolumes) Remove(ctx context.Context, pod string) (err error) {
	defer v.record("volume_unmount", time.Now(), &err)
	return v.Volumes.Remove(ctx, pod)
}

func (v timedVolumes) record(name string, began time.Time, err *error) {
	status := "success"
	if errors.Is(*err, volumes.ErrWaiting) {
		return
	} else if *err != nil {
		status = "fail-unknown"
	}
	v.m.storage.WithLabelValues(name, "all", status).Observe(time.Since(began).Seconds())
	v.m.storageErrors.WithLabelValues(name, "all").Add(telemetry.Bool(*err != nil))
}
