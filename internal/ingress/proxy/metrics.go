package proxy

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// durationBuckets are in seconds. They are few, because every route has them.
var durationBuckets = [...]float64{0.005, 0.025, 0.1, 0.5, 2.5, 10}

// routeLabels come from the table, never from a request, so clients cannot add series.
type routeLabels struct{ host, path, namespace, ingress string }

// routeMetrics is part of the table, and so ends with its route.
type routeMetrics struct {
	labels routeLabels

	mu     sync.Mutex
	counts map[bool]*counts // by whether the canary got the requests
}

type counts struct {
	classes        [5]uint64 // 1xx to 5xx
	buckets        [len(durationBuckets)]uint64
	seconds        float64
	received, sent int64
}

func (m *routeMetrics) observe(x *exchange, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counts == nil {
		m.counts = map[bool]*counts{}
	}
	c := m.counts[x.toCanary]
	if c == nil {
		c = new(counts)
		m.counts[x.toCanary] = c
	}
	c.classes[min(max(x.status/100, 1), 5)-1]++
	c.seconds += took.Seconds()
	c.received += x.received.Load()
	c.sent += x.sent
	for i, bound := range durationBuckets {
		if took.Seconds() <= bound {
			c.buckets[i]++
		}
	}
}

func (m *routeMetrics) snapshot(canary bool) (_ counts, used bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.counts[canary]; c != nil {
		return *c, true
	}
	return counts{}, false
}

// collector reads the metrics from the current table.
type collector struct {
	proxy                                   *Proxy
	requests, duration, received, sent      *prometheus.Desc
	unrouted, retries, dropped, connections *prometheus.Desc
}

func newCollector(p *Proxy) *collector {
	const route = "host path namespace ingress canary"
	return &collector{
		proxy: p,
		requests: telemetry.Counter("wherry_ingress_requests_total", route+" code",
			"Finished requests, by route and class of status.").Desc(),
		duration: telemetry.Histogram("wherry_ingress_request_duration_seconds", route,
			"Time from a request's headers to the end of its response.").Desc(),
		received: telemetry.Counter("wherry_ingress_request_bytes_total", route, "Bytes of request bodies.").Desc(),
		sent:     telemetry.Counter("wherry_ingress_response_bytes_total", route, "Bytes of response bodies.").Desc(),
		unrouted: telemetry.Counter("wherry_ingress_unrouted_requests_total", "",
			"Requests that were malformed or matched no route.").Desc(),
		retries: telemetry.Counter("wherry_ingress_retries_total", "",
			"Attempts to send a request after its first attempt failed.").Desc(),
		dropped: telemetry.Counter("wherry_ingress_access_log_dropped_total", "",
			"Lines of the access log that could not be written.").Desc(),

		connections: telemetry.Gauge("wherry_ingress_connections", "", "Open connections of clients.").Desc(),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.requests, c.duration, c.received, c.sent, c.unrouted, c.retries, c.dropped, c.connections} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	p := c.proxy
	out <- counter(c.unrouted, p.unrouted.Load())
	out <- counter(c.retries, p.retries.Load())
	out <- counter(c.dropped, p.accessLog.dropped.Load())
	out <- prometheus.MustNewConstMetric(c.connections, prometheus.GaugeValue, float64(p.server.Connections()))
	seen := map[*routeMetrics]bool{} // routes that differ only in their Match share their metrics
	for _, h := range p.table.Load().hosts {
		for _, r := range h.allRoutes() {
			if !seen[r.metrics] {
				seen[r.metrics] = true
				c.collectRoute(out, r.metrics, false)
				c.collectRoute(out, r.metrics, true)
			}
		}
	}
}

func (c *collector) collectRoute(out chan<- prometheus.Metric, m *routeMetrics, canary bool) {
	counts, used := m.snapshot(canary)
	if !used {
		return
	}
	labels := []string{m.labels.host, m.labels.path, m.labels.namespace, m.labels.ingress, strconv.FormatBool(canary)}
	var total uint64
	for i, n := range counts.classes {
		total += n
		if n > 0 {
			out <- counter(c.requests, n, append(labels, strconv.Itoa(i+1)+"xx")...)
		}
	}
	buckets := map[float64]uint64{}
	for i, bound := range durationBuckets {
		buckets[bound] = counts.buckets[i]
	}
	out <- prometheus.MustNewConstHistogram(c.duration, total, counts.seconds, buckets, labels...)
	out <- counter(c.received, counts.received, labels...)
	out <- counter(c.sent, counts.sent, labels...)
}

func counter[N int64 | uint64](d *prometheus.Desc, n N, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}
