package kubeapi

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// maxSeries limits the combinations of labels. Further requests are counted under the resource "other".
const maxSeries = 2000

// requestLabels are the labels of Kubernetes' metrics of requests, in the order of kindOfRequest.labels.
const requestLabels = "verb group version resource subresource scope component"

// metrics holds the server's metrics. They have Kubernetes' names, labels and label values.
type metrics struct {
	total, terminated *prometheus.CounterVec
	duration, sli     *prometheus.HistogramVec
	running           *prometheus.GaugeVec
	reads, writes     prometheus.Gauge
	certificates      prometheus.Observer

	mu     sync.RWMutex
	series map[kindOfRequest]*series
}

// kindOfRequest holds the label values of a request.
type kindOfRequest struct {
	verb, group, version, resource, subresource, scope, dryRun string
	code                                                       int
	long                                                       bool
}

func (k kindOfRequest) labels(more ...string) []string {
	return append([]string{k.verb, k.group, k.version, k.resource, k.subresource, k.scope, "apiserver"}, more...)
}

// series holds the metrics of one kind of request. Long-running requests have no durations.
type series struct {
	total, terminated prometheus.Counter
	duration, sli     prometheus.Observer
}

func newMetrics(r *prometheus.Registry) *metrics {
	const hour, day = 3600, 24 * 3600
	inFlight := telemetry.Gauge("apiserver_current_inflight_requests", "request_kind",
		"Requests in progress that are not long-running: readOnly or mutating.").Gauges(r)
	return &metrics{
		total: telemetry.Counter("apiserver_request_total", requestLabels+" dry_run code", "Finished HTTPS requests.").Counters(r),
		terminated: telemetry.Counter("apiserver_request_terminations_total", requestLabels+" code",
			"Requests that the server ended because of overload or a timeout.").Counters(r),
		duration: telemetry.Histogram("apiserver_request_duration_seconds", requestLabels+" dry_run",
			"Duration of requests that are not long-running.").Histograms(r, telemetry.Seconds()),
		sli: telemetry.Histogram("apiserver_request_sli_duration_seconds", requestLabels,
			"Duration of requests that are not long-running, for service level objectives. It includes webhooks.",
		).Histograms(r, telemetry.Seconds()),
		running: telemetry.Gauge("apiserver_longrunning_requests", requestLabels, "Active watches.").Gauges(r),
		reads:   inFlight.WithLabelValues("readOnly"), writes: inFlight.WithLabelValues("mutating"),
		certificates: telemetry.Histogram("apiserver_client_certificate_expiration_seconds", "",
			"Remaining lifetime of the client certificates of requests.",
		).Histograms(r, []float64{0, hour, 6 * hour, day, 2 * day, 7 * day, 30 * day, 90 * day, 365 * day}).WithLabelValues(),
		series: map[kindOfRequest]*series{},
	}
}

func metricsHandler(reg *prometheus.Registry) http.Handler {
	if reg == nil {
		reg = prometheus.NewRegistry()
	}
	return telemetry.Handler(reg)
}

// observe records a finished request.
func (m *metrics) observe(c *call, kinds *api.Kinds, took time.Duration) {
	k := kindOf(c, kinds)
	k.code = c.reply.w.status
	k.long = c.long
	s := m.seriesOf(k)
	s.total.Inc()
	if s.terminated != nil {
		s.terminated.Inc()
	}
	if s.duration != nil {
		s.duration.Observe(took.Seconds())
		s.sli.Observe(took.Seconds())
	}
	if c.authenticated() && c.r.TLS != nil && len(c.r.TLS.PeerCertificates) > 0 {
		m.certificates.Observe(time.Until(c.r.TLS.PeerCertificates[0].NotAfter).Seconds())
	}
}

func (c *call) authenticated() bool { return c.user.Name != "" && c.user.Name != authn.Anonymous }

func (m *metrics) seriesOf(k kindOfRequest) *series {
	m.mu.RLock()
	s := m.series[k]
	m.mu.RUnlock()
	if s != nil {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.series) >= maxSeries {
		k = kindOfRequest{verb: k.verb, resource: "other", code: k.code, long: k.long}
	}
	if s := m.series[k]; s != nil {
		return s
	}
	code := strconv.Itoa(k.code)
	s = &series{total: m.total.WithLabelValues(k.labels(k.dryRun, code)...)}
	if !k.long {
		s.duration = m.duration.WithLabelValues(k.labels(k.dryRun)...)
		s.sli = m.sli.WithLabelValues(k.labels()...)
		// A disruption budget refuses an eviction with 429 too.
		overloaded := k.code == http.StatusTooManyRequests && k.subresource != "eviction"
		if k.code == http.StatusGatewayTimeout || overloaded {
			s.terminated = m.terminated.WithLabelValues(k.labels(code)...)
		}
	}
	m.series[k] = s
	return s
}

// kindOf returns the labels of a request. Their values are constants or come from the served kinds, so that clients cannot
// invent time series, and the series do not keep a request's URL in memory. Anonymous clients get no series by resource.
func kindOf(c *call, kinds *api.Kinds) kindOfRequest {
	p := c.path
	out := kindOfRequest{verb: verbLabel(c)}
	if !p.resource {
		out.subresource = oneOf(c.r.URL.Path, "", "/healthz", "/livez", "/readyz", "/metrics", "/version")
		return out
	}
	k, ok := kinds.Resource(p.Group, p.Version, p.Resource)
	served := ok && !k.Unserved && p.verb != ""
	if !served || !c.authenticated() {
		out.resource = "other"
		return out
	}
	out.group = k.Group
	out.version = k.Version
	out.resource = k.Resource
	out.scope = "cluster"
	if sub, ok := k.Subresource(p.Subresource); ok {
		out.subresource = sub.Name
	} else if p.Subresource != "" {
		out.subresource = oneOf(p.Subresource, "other", "attach", "exec", "log", "portforward", "proxy")
	}
	if p.Name != "" || p.verb == "create" {
		out.scope = "resource"
	} else if p.Namespace != "" {
		out.scope = "namespace"
	}
	if p.mutating() && strings.Contains(c.r.URL.RawQuery, "dryRun=All") {
		out.dryRun = "All"
	}
	return out
}

// verbLabel returns the verb as Kubernetes' metrics spell it.
func verbLabel(c *call) string {
	switch p := c.path; {
	case p.proxied(), p.stream() && p.Subresource != "log":
		return "CONNECT"
	case p.verb == "watch", p.routes:
		return "WATCH"
	case p.verb == "list":
		return "LIST"
	case p.verb == "patch" && strings.HasPrefix(c.r.Header.Get("Content-Type"), "application/apply-patch"):
		return "APPLY"
	}
	return oneOf(c.r.Method, "other", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE")
}

// oneOf returns the known value that equals s, or otherwise.
func oneOf(s, otherwise string, known ...string) string {
	if i := slices.Index(known, s); i >= 0 {
		return known[i]
	}
	return otherwise
}

// inFlight returns the gauge that counts a request while it is served.
func (m *metrics) inFlight(c *call) prometheus.Gauge {
	if c.path.mutating() {
		return m.writes
	}
	return m.reads
}

// watching counts a watch as active until the returned function is called.
func (m *metrics) watching(c *call, kinds *api.Kinds) func() {
	g := m.running.WithLabelValues(kindOf(c, kinds).labels()...)
	g.Inc()
	return g.Dec
}
