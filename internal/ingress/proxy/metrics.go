package proxy

import (
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// durationBuckets are in seconds. They are few, because every route has them.
var durationBuckets = [...]float64{0.005, 0.025, 0.1, 0.5, 2.5, 10}

// routeLabels come from the table, never from a request, so clients cannot add series.
// gateway and kind are empty for an Ingress.
type routeLabels struct{ host, path, namespace, name, gateway, kind string }

// maxVariants bounds the series of routes that have the same labels and many backends.
const maxVariants = 64

// maxSeries bounds the sets of labels that a namespace adds to a scrape. Each takes up to 25 KiB while the scrape lasts, and
// one route can have tens of thousands.
const maxSeries = 2048

// maxPathLabel is the length in bytes to which the label path is cut. Routes that differ only beyond it share their series.
const maxPathLabel = 128

// routeMetrics is part of the table, and so ends with its route.
type routeMetrics struct {
	labels routeLabels

	mu       sync.Mutex
	variants []variant
	backends []string // on a Gateway, those that the current routes name; sorted
}

// variant has the counts for a value of the label canary or, on a Gateway, of the label backend.
type variant struct {
	label string
	counts
}

// retainBackendMetrics drops the series of backends that the routes of Gateways no longer name.
func (t *table) retainBackendMetrics() {
	named := map[*routeMetrics][]string{}
	for _, h := range t.hosts {
		if h.gateway == "" {
			continue
		}
		for _, r := range h.allRoutes() {
			backends := named[r.metrics]
			for _, b := range r.Backends {
				backends = append(backends, b.Backend)
			}
			named[r.metrics] = backends
		}
	}
	for m, backends := range named {
		slices.Sort(backends)
		m.retain(slices.Compact(backends))
	}
}

func (m *routeMetrics) retain(backends []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.Equal(m.backends, backends) {
		return
	}
	m.backends = backends
	var retained []variant // a new array, so that a longer one is freed
	for _, v := range m.variants {
		if m.isCurrentLocked(v.label) {
			retained = append(retained, v)
		}
	}
	m.variants = retained
}

// isCurrentLocked reports whether a label may have a variant. The labels of an Ingress are not backends.
func (m *routeMetrics) isCurrentLocked(label string) bool {
	return label == "" || m.labels.gateway == "" || slices.Contains(m.backends, label)
}

func (m *routeMetrics) countsLocked(label string) *counts {
	for i := range m.variants {
		if m.variants[i].label == label {
			return &m.variants[i].counts
		}
	}
	full := len(m.variants) >= maxVariants && label != ""
	if full || !m.isCurrentLocked(label) { // a request may end after its backend was removed
		return m.countsLocked("")
	}
	m.variants = append(m.variants, variant{label: label})
	return &m.variants[len(m.variants)-1].counts
}

type counts struct {
	classes           [5]uint64 // 1xx to 5xx
	buckets           [len(durationBuckets)]uint64
	seconds           float64
	received, sent    int64
	forwarded, failed uint64 // streams
}

func (c *counts) add(other counts) {
	for i, n := range other.classes {
		c.classes[i] += n
	}
	for i, n := range other.buckets {
		c.buckets[i] += n
	}
	c.seconds += other.seconds
	c.received += other.received
	c.sent += other.sent
	c.forwarded += other.forwarded
	c.failed += other.failed
}

func (m *routeMetrics) observe(x *exchange, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	label := strconv.FormatBool(x.sel.toCanary)
	if x.sel.onListener {
		label = x.sel.target().Backend
	}
	c := m.countsLocked(label)
	c.classes[min(max(x.res.status/100, 1), 5)-1]++
	c.seconds += took.Seconds()
	c.received += x.forwarder.upload.received.Load()
	c.sent += x.res.sent
	for i, bound := range durationBuckets {
		if took.Seconds() <= bound {
			c.buckets[i]++
		}
	}
}

func (m *routeMetrics) observeStream(s *stream) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.countsLocked(s.backend)
	c.received += s.received
	c.sent += s.sent
	if s.connected {
		c.forwarded++
	} else {
		c.failed++
	}
}

func (m *routeMetrics) snapshot() []variant {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.variants)
}

// series has the counts for one set of labels.
type series struct {
	labels routeLabels
	variant
}

// seriesByNamespace returns the counts of all routes. Those of a namespace with more than maxSeries are summed up.
func (t *table) seriesByNamespace() map[string][]series {
	all := map[string][]series{}
	for labels, m := range t.metrics {
		for _, v := range m.snapshot() {
			all[labels.namespace] = append(all[labels.namespace], series{labels, v})
		}
	}
	for namespace, list := range all {
		if len(list) > maxSeries {
			all[namespace] = sumByGateway(list)
		}
	}
	return all
}

// sumByGateway drops all labels but the namespace and the Gateway.
func sumByGateway(list []series) (sums []series) {
	for _, s := range list {
		labels := routeLabels{namespace: s.labels.namespace, gateway: s.labels.gateway}
		i := slices.IndexFunc(sums, func(sum series) bool { return sum.labels == labels })
		if i < 0 {
			i = len(sums)
			sums = append(sums, series{labels: labels})
		}
		sums[i].add(s.counts)
	}
	return sums
}

// collector reads the metrics from the current table.
type collector struct {
	proxy                                   *Proxy
	ingresses, gateways                     routeDescs
	unrouted, retries, dropped, connections *prometheus.Desc
	streams, mirrors, ports                 *prometheus.Desc
}

type routeDescs struct{ requests, duration, received, sent *prometheus.Desc }

func newCollector(p *Proxy) *collector {
	const route = "host path namespace ingress canary"
	const gatewayRoute = "gateway kind namespace route host path backend"
	return &collector{
		proxy: p,
		ingresses: routeDescs{
			requests: telemetry.Counter("wherry_ingress_requests_total", route+" code",
				"Finished requests, by route and class of status.").Desc(),
			duration: telemetry.Histogram("wherry_ingress_request_duration_seconds", route,
				"Time from a request's headers to the end of its response.").Desc(),
			received: telemetry.Counter("wherry_ingress_request_bytes_total", route, "Bytes of request bodies.").Desc(),
			sent:     telemetry.Counter("wherry_ingress_response_bytes_total", route, "Bytes of response bodies.").Desc(),
		},
		gateways: routeDescs{
			requests: telemetry.Counter("wherry_gateway_requests_total", gatewayRoute+" code",
				"Finished requests of HTTPRoutes and GRPCRoutes, by class of status.").Desc(),
			duration: telemetry.Histogram("wherry_gateway_request_duration_seconds", gatewayRoute,
				"Time from a request's headers to the end of its response.").Desc(),
			received: telemetry.Counter("wherry_gateway_request_bytes_total", gatewayRoute,
				"Bytes of request bodies, and bytes from the clients of finished streams.").Desc(),
			sent: telemetry.Counter("wherry_gateway_response_bytes_total", gatewayRoute,
				"Bytes of response bodies, and bytes to the clients of finished streams.").Desc(),
		},
		streams: telemetry.Counter("wherry_gateway_streams_total", gatewayRoute+" result",
			"Finished connections of TCPRoutes and TLSRoutes. The result is forwarded, or failed if no endpoint was reached.").Desc(),
		mirrors: telemetry.Counter("wherry_gateway_mirrors_dropped_total", "",
			"Copies of requests that exceeded a limit or got no answer from their mirror.").Desc(),
		ports: telemetry.Gauge("wherry_gateway_port_open", "gateway port",
			"1 if ingressd listens for a port of a Gateway, 0 while it fails to open the port.").Desc(),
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
	all := []*prometheus.Desc{c.unrouted, c.retries, c.dropped, c.connections, c.streams, c.mirrors, c.ports}
	for _, d := range []routeDescs{c.ingresses, c.gateways} {
		all = append(all, d.requests, d.duration, d.received, d.sent)
	}
	for _, d := range all {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	p := c.proxy
	out <- counter(c.unrouted, p.unrouted.Load())
	out <- counter(c.retries, p.retries.Load())
	out <- counter(c.dropped, p.accessLog.dropped.Load())
	out <- counter(c.mirrors, p.mirrors.dropped.Load())
	out <- prometheus.MustNewConstMetric(c.connections, prometheus.GaugeValue, float64(p.server.Connections()))
	t := p.table.Load()
	c.collectPorts(out, t)
	for _, list := range t.seriesByNamespace() {
		for _, s := range list {
			l := s.labels
			if l.gateway == "" {
				c.collectRoute(out, c.ingresses, s.counts, l.host, l.path, l.namespace, l.name, s.label)
			} else {
				c.collectRoute(out, c.gateways, s.counts, l.gateway, l.kind, l.namespace, l.name, l.host, l.path, s.label)
			}
		}
	}
}

func (c *collector) collectPorts(out chan<- prometheus.Metric, t *table) {
	open := map[[2]string]float64{} // a duplicate series would fail the scrape
	for _, p := range t.ports {
		labels := [2]string{p.gateway, p.number}
		open[labels] = 0
		if c.proxy.sockets.isOpen(p.id) {
			open[labels] = 1
		}
	}
	for labels, value := range open {
		out <- prometheus.MustNewConstMetric(c.ports, prometheus.GaugeValue, value, labels[:]...)
	}
}

func (c *collector) collectRoute(out chan<- prometheus.Metric, d routeDescs, counts counts, labels ...string) {
	out <- counter(d.received, counts.received, labels...)
	out <- counter(d.sent, counts.sent, labels...)
	if counts.forwarded+counts.failed > 0 {
		out <- counter(c.streams, counts.forwarded, append(labels, "forwarded")...)
		out <- counter(c.streams, counts.failed, append(labels, "failed")...)
	}
	var total uint64
	for i, n := range counts.classes {
		total += n
		if n > 0 {
			out <- counter(d.requests, n, append(labels, strconv.Itoa(i+1)+"xx")...)
		}
	}
	if total == 0 {
		return
	}
	buckets := map[float64]uint64{}
	for i, bound := range durationBuckets {
		buckets[bound] = counts.buckets[i]
	}
	out <- prometheus.MustNewConstHistogram(d.duration, total, counts.seconds, buckets, labels...)
}

func counter[N int64 | uint64](d *prometheus.Desc, n N, labels ...string) prometheus.Metric {
	return prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), labels...)
}
