package main

import (
	"context"
	"path"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	kubeversion "github.com/wherry-project/wherry/internal/base/version"
	"github.com/wherry-project/wherry/internal/pki"
)

// metrics holds the registry of /metrics, and the kubelet's metrics about the node's certificate and its API requests.
type metrics struct {
	registry *prometheus.Registry
	// The node has one certificate as a client and as a server.
	clientRenewals, serverRenewals prometheus.Counter
	requests                       *prometheus.CounterVec
	durations                      *prometheus.HistogramVec
}

func newMetrics(id *pki.KeyPair) *metrics {
	r := telemetry.NewRegistry("noded", version)
	implemented := kubeversion.Info(version)
	telemetry.KubernetesVersion(r, implemented.Major, implemented.Minor, implemented.GitVersion)
	const lifetime = "Remaining lifetime of the node's certificate."
	const failures = "Failed attempts to renew the node's certificate."
	left := func(emit telemetry.Emit) { emit(time.Until(id.Leaf().NotAfter).Seconds()) }
	telemetry.Gauge("kubelet_certificate_manager_client_ttl_seconds", "", lifetime).Read(r, left)
	telemetry.Gauge("kubelet_certificate_manager_server_ttl_seconds", "", lifetime).Read(r, left)
	return &metrics{
		registry: r,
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

func (m *metrics) renewalFailed() {
	m.clientRenewals.Inc()
	m.serverRenewals.Inc()
}

// count is a gRPC interceptor that records requests.
func (m *metrics) count(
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
