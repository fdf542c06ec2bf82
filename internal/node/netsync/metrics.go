package netsync

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// metrics holds the metrics of the service rules, under the names of kube-proxy.
type metrics struct {
	duration, delay prometheus.Observer
	last            prometheus.Gauge
	failures        prometheus.Counter
}

func newMetrics(r *prometheus.Registry) metrics {
	return metrics{
		duration: telemetry.Histogram("kubeproxy_sync_proxy_rules_duration_seconds", "",
			"Time to apply or check the service rules.").Histograms(r, telemetry.Seconds()).WithLabelValues(),
		delay: telemetry.Histogram("kubeproxy_network_programming_duration_seconds", "",
			"Time from the arrival of a changed Service or endpoint on the node until the rules are in force.",
		).Histograms(r, telemetry.Seconds()).WithLabelValues(),
		last: telemetry.Gauge("kubeproxy_sync_proxy_rules_last_timestamp_seconds", "",
			"Unix time at which the service rules were last applied or checked.").Gauges(r).WithLabelValues(),
		failures: telemetry.Counter("kubeproxy_sync_proxy_rules_nftables_sync_failures_total", "",
			"Attempts to apply the service rules that failed.").Counters(r).WithLabelValues(),
	}
}

// applied records an attempt to apply the service rules. changed is when the oldest change arrived, or zero.
func (m metrics) applied(began, changed time.Time, err error) {
	m.duration.Observe(time.Since(began).Seconds())
	if err != nil {
		m.failures.Inc()
		return
	}
	m.last.SetToCurrentTime()
	if !changed.IsZero() {
		m.delay.Observe(time.Since(changed).Seconds())
	}
}
