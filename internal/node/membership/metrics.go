package membership

import (
	"context"
	"path"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/pki"
)

// Metrics holds the kubelet's metrics about the node's certificate and its API requests.
type Metrics struct {
	// The node has one certificate as a client and as a server.
	clientRenewals, serverRenewals prometheus.Counter
	requests                       *prometheus.CounterVec
	durations                      *prometheus.HistogramVec
}

// NewMetrics registers the metrics with r.
func NewMetrics(r *prometheus.Registry, id *pki.KeyPair) *Metrics {
	const lifetime = "Remaining lifetime of the node's certificate."
	const failures = "Failed attempts to renew the node's certificate."
	left := func(emit telemetry.Emit) { emit(time.Until(id.Leaf().NotAfter).Seconds()) }
	telemetry.Gauge("kubelet_certificate_manager_client_ttl_seconds", "", lifetime).Read(r, left)
	telemetry.Gauge("kubelet_certificate_manager_server_ttl_seconds", "", lifetime).Read(r, left)
	return &Metrics{
		clientRenewals: telemetry.Counter("kubelet_certificate_manager_client_expiration_renew_errors", "", failures).
			Counters(r).WithLabelValues(),
		serverRenewals: telemetry.Counter("kubelet_server_expiration_renew_errors", "", failures).Counters(r).WithLabelValues(),
		requests: telemetry.Counter("rest_client_requests_total", "method code",
			"Requests to the control plane beside the session, such as those for tokens, with the equivalent method and code of HTTP.").
			Counters(r),
		durations: telemetry.Histogram("rest_client_request_duration_seconds", "verb",
			"Duration of requests to the control plane.").Histograms(r, telemetry.Seconds()),
	}
}

func (m *Metrics) renewalFailed() {
	m.clientRenewals.Inc()
	m.serverRenewals.Inc()
}

// Count is a gRPC interceptor that records requests.
func (m *Metrics) Count(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	began := time.Now()
	err := invoke(ctx, method, req, reply, conn, options...)
	verb := "POST"
	code := "200"
	if path.Base(method) == "Patch" {
		verb = "PATCH"
	}
	if err != nil {
		code = strconv.Itoa(int(apierr.StatusOf(apierr.FromGRPC(err)).Code))
	}
	m.requests.WithLabelValues(verb, code).Inc()
	m.durations.WithLabelValues(verb).Observe(time.Since(began).Seconds())
	return err
}
