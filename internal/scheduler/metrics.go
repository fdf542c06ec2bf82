package scheduler

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// Metrics holds the scheduler's metrics, under the names of Kubernetes. They outlive a leader's term.
type Metrics struct {
	scheduled, unschedulable, failed attempts
	algorithm, sli, volumes          prometheus.Observer
	victims                          prometheus.Observer
	queue                            atomic.Pointer[queue] // nil unless this member leads
}

// attempts counts the attempts with one result.
type attempts struct {
	total    prometheus.Counter
	duration prometheus.Observer
}

func (a attempts) observe(began time.Time) {
	a.total.Inc()
	a.duration.Observe(time.Since(began).Seconds())
}

// NewMetrics adds the metrics to r, which may be nil.
func NewMetrics(r *prometheus.Registry) *Metrics {
	total := telemetry.Counter("scheduler_schedule_attempts_total", "result profile",
		"Attempts to schedule a pod: scheduled, unschedulable or error.").Counters(r)
	duration := telemetry.Histogram("scheduler_scheduling_attempt_duration_seconds", "result profile",
		"Duration of an attempt, including the binding.").Histograms(r, telemetry.Seconds())
	result := func(name string) attempts {
		return attempts{total.WithLabelValues(name, Name), duration.WithLabelValues(name, Name)}
	}
	m := &Metrics{
		scheduled: result("scheduled"), unschedulable: result("unschedulable"), failed: result("error"),
		algorithm: telemetry.Histogram("scheduler_scheduling_algorithm_duration_seconds", "",
			"Time to choose a node.").Histograms(r, prometheus.ExponentialBuckets(1e-5, 4, 10)).WithLabelValues(),
		sli: telemetry.Histogram("scheduler_pod_scheduling_sli_duration_seconds", "",
			"Time from a pod's arrival in the queue to its binding, over all attempts.",
		).Histograms(r, telemetry.Seconds()).WithLabelValues(),
		volumes: telemetry.Histogram("scheduler_volume_scheduling_duration_seconds", "",
			"Time for which a pod waited for its volumes to be bound or provisioned.").Histograms(r, telemetry.Seconds()).WithLabelValues(),
		victims: telemetry.Histogram("scheduler_preemption_victims", "",
			"Pods that were evicted to make room for one pod.").Histograms(r, prometheus.ExponentialBuckets(1, 2, 7)).WithLabelValues(),
	}
	telemetry.Gauge("scheduler_pending_pods", "queue",
		"Pods that wait for a node: active, backoff, unschedulable or gated. Only the leader reports them.",
	).Read(r, func(emit telemetry.Emit) {
		if q := m.queue.Load(); q != nil {
			for state, name := range [...]string{ready: "active", backingOff: "backoff", unschedulable: "unschedulable", gated: "gated"} {
				emit(float64(q.counts[state].Load()), name)
			}
		}
	})
	return m
}

// bound records the result of a pod's binding.
func (m *Metrics) bound(w *waiting, err error) {
	switch {
	case w == nil:
	case err != nil:
		m.failed.observe(w.triedAt)
	default:
		m.scheduled.observe(w.triedAt)
		m.sli.Observe(time.Since(w.arrived).Seconds())
	}
}
