package telemetry

import (
	"net/http"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// NewRegistry returns a registry with the common metrics of all programs: the Go runtime, the
// process, and wherry_build_info.
func NewRegistry(program, version string) *prometheus.Registry {
	r := prometheus.NewRegistry()
	Gauge("wherry_build_info", "program version go_version", "Always 1; the labels describe the running program.").
		Gauges(r).WithLabelValues(program, version, runtime.Version()).Set(1)
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// KubernetesVersion adds the version of Kubernetes that controld or noded implements.
func KubernetesVersion(r *prometheus.Registry, major, minor, full string) {
	Gauge("kubernetes_build_info", "major minor git_version go_version platform",
		"Always 1; the labels give the version of Kubernetes. Not in ingressd.").
		Gauges(r).WithLabelValues(major, minor, full, runtime.Version(), runtime.GOOS+"/"+runtime.GOARCH).Set(1)
}

// Handler serves the registry's metrics in the formats that Prometheus supports. It leaves out an invalid series, and counts it in
// promhttp_metric_handler_errors_total: a tenant can choose names whose hashes collide, and the registry takes them for duplicates.
func Handler(r *prometheus.Registry) http.Handler {
	return promhttp.HandlerFor(r, promhttp.HandlerOpts{Registry: r, MaxRequestsInFlight: 4, ErrorHandling: promhttp.ContinueOnError})
}
