package reconcile

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// Metrics holds the metrics of the controllers' work queues, under the names of Kubernetes. They outlive a leader's term.
type Metrics struct {
	adds, retries  *prometheus.CounterVec
	depth          *prometheus.GaugeVec
	waited, worked *prometheus.HistogramVec
}

// NewMetrics adds the metrics to r, which may be nil.
func NewMetrics(r *prometheus.Registry) *Metrics {
	buckets := prometheus.ExponentialBuckets(1e-4, 10, 7)
	return &Metrics{
		adds: telemetry.Counter("workqueue_adds_total", "name", "Keys that were added to a controller's queue.").Counters(r),
		retries: telemetry.Counter("workqueue_retries_total", "name",
			"Keys that a controller failed to reconcile, and retries.").Counters(r),
		depth: telemetry.Gauge("workqueue_depth", "name", "Keys that wait in a controller's queue.").Gauges(r),
		waited: telemetry.Histogram("workqueue_queue_duration_seconds", "name",
			"Time that a key waited in a controller's queue.").Histograms(r, buckets),
		worked: telemetry.Histogram("workqueue_work_duration_seconds", "name",
			"Time that a controller needed to reconcile a key.").Histograms(r, buckets),
	}
}

// queueMetrics holds the metrics of one queue.
type queueMetrics struct {
	adds, retries  prometheus.Counter
	depth          prometheus.Gauge
	waited, worked prometheus.Observer
}

func (m *Metrics) of(name string) queueMetrics {
	if m == nil {
		m = NewMetrics(nil)
	}
	return queueMetrics{
		m.adds.WithLabelValues(name), m.retries.WithLabelValues(name), m.depth.WithLabelValues(name),
		m.waited.WithLabelValues(name), m.worked.WithLabelValues(name),
	}
}
