package podworker

import (
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/node/probes"
)

// ProbeMetrics holds the kubelet's /metrics/probes. A nil ProbeMetrics records nothing.
type ProbeMetrics struct {
	total    *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewProbeMetrics adds the metrics to r.
func NewProbeMetrics(r *prometheus.Registry) *ProbeMetrics {
	return &ProbeMetrics{
		total: telemetry.Counter("prober_probe_total", "probe_type container pod namespace pod_uid result",
			"Liveness, Readiness and Startup probes: successful, failed or unknown.").Counters(r),
		duration: telemetry.Histogram("prober_probe_duration_seconds", "probe_type container pod namespace",
			"Duration of probes.").Histograms(r, []float64{.005, .025, .1, .25, 1, 2.5, 10}),
	}
}

// count records the outcome of a probe.
func (m *ProbeMetrics) count(pod *corev1.Pod, container string, kind probeKind, o probes.Outcome) {
	if m == nil {
		return
	}
	label := [...]string{
		probes.Unknown: "unknown",
		probes.Success: "successful",
		probes.Warning: "successful",
		probes.Failure: "failed",
	}
	m.total.WithLabelValues(string(kind), container, pod.Name, pod.Namespace, string(pod.UID),
		label[o.Result]).Inc()
	m.duration.WithLabelValues(string(kind), container, pod.Name, pod.Namespace).Observe(o.Took.Seconds())
}

// forget removes the series of a pod whose probes have ended.
func (m *ProbeMetrics) forget(pod *corev1.Pod) {
	if m != nil {
		m.total.DeletePartialMatch(prometheus.Labels{"pod_uid": string(pod.UID)})
		m.duration.DeletePartialMatch(prometheus.Labels{"pod": pod.Name, "namespace": pod.Namespace})
	}
}
