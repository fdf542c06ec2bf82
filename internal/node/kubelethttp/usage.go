package kubelethttp

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"strings"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// maxReports limits the reports of usage that are made at the same time.
const maxReports = 4

// Usage reports the resource usage of the node and its pods, see usage.Meter.
type Usage interface {
	Summary(ctx context.Context, all bool) (*statsapi.Summary, error)
	Resource(ctx context.Context, w io.Writer) error
	Cadvisor(ctx context.Context, w io.Writer) error
}

// serveUsage adds the handlers for the resource usage.
func serveUsage(u Usage, handle func(pattern string, h http.HandlerFunc)) {
	places := make(chan struct{}, maxReports)
	limited := func(pattern string, h http.HandlerFunc) {
		handle(pattern, func(w http.ResponseWriter, r *http.Request) {
			select {
			case places <- struct{}{}:
				defer func() { <-places }()
				h(w, r)
			case <-r.Context().Done():
			}
		})
	}
	limited("GET /metrics/resource", textMetrics(u.Resource))
	limited("GET /metrics/cadvisor", textMetrics(u.Cadvisor))
	limited("GET /stats/summary", func(w http.ResponseWriter, r *http.Request) {
		s, err := u.Summary(r.Context(), r.URL.Query().Get("only_cpu_and_memory") != "true")
		if err != nil {
			refuse(w, apierr.Internal(err))
			return
		}
		answer(w, http.StatusOK, s)
	})
}

// textMetrics serves metrics in Prometheus' text format.
func textMetrics(write func(context.Context, io.Writer) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		out := &metricsAnswer{w: w, compress: strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")}
		err := write(r.Context(), out)
		if z, ok := out.body.(*gzip.Writer); ok && err == nil {
			err = z.Close()
		}
		if err != nil && out.body == nil {
			refuse(w, apierr.Internal(err))
		} else if err != nil {
			panic(http.ErrAbortHandler) // break the connection, so that the client notices that the metrics are incomplete
		}
	}
}

// metricsAnswer sends the header with the first byte.
type metricsAnswer struct {
	w        http.ResponseWriter
	compress bool
	body     io.Writer
}

// Write implements io.Writer.
func (a *metricsAnswer) Write(p []byte) (_ int, err error) {
	if a.body == nil {
		a.body = a.w
		a.w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		if a.compress {
			a.w.Header().Set("Content-Encoding", "gzip")
			if a.body, err = gzip.NewWriterLevel(a.w, gzip.BestSpeed); err != nil {
				return 0, err
			}
		}
	}
	return a.body.Write(p)
}
