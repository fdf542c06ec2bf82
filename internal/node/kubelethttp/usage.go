package kubelethttp

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"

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
	zippers := sync.Pool{New: func() any {
		z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
		return z
	}}
	return func(w http.ResponseWriter, r *http.Request) {
		out := &metricsAnswer{w: w}
		if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			out.zipper = zippers.Get().(*gzip.Writer)
			defer zippers.Put(out.zipper)
			defer out.zipper.Reset(nil) // drops the reference to w
		}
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
	w      http.ResponseWriter
	zipper *gzip.Writer // nil unless the client accepts gzip
	body   io.Writer
}

// Write implements io.Writer.
func (a *metricsAnswer) Write(p []byte) (int, error) {
	if a.body == nil {
		a.body = a.w
		a.w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		if a.zipper != nil {
			a.w.Header().Set("Content-Encoding", "gzip")
			a.zipper.Reset(a.w)
			a.body = a.zipper
		}
	}
	return a.body.Write(p)
}
