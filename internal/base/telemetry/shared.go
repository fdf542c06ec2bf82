package telemetry

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// renderEvery is the minimum time between the starts of two renderings.
	renderEvery = time.Second
	// renderRate is in compressed bytes a second. Within sendTimeout, slow clients can therefore pin only about 20 MiB of renderings.
	renderRate = 2 << 20
	// sendTimeout is Prometheus' default timeout for a scrape.
	sendTimeout = 10 * time.Second
)

// PublicHandler serves the registry's metrics as text, on a port that needs no credentials. Concurrent scrapes share one compressed
// rendering, so neither many clients nor slow clients lock out other clients. No scrape gets values from before its arrival.
func PublicHandler(r *prometheus.Registry) http.Handler {
	return &sharedScrapes{renderer: Handler(r), turn: make(chan struct{}, 1), latest: &rendering{}}
}

type sharedScrapes struct {
	renderer http.Handler
	turn     chan struct{} // has an element while a scrape uses latest
	latest   *rendering
}

// ServeHTTP implements http.Handler.
func (s *sharedScrapes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	result, ok := s.await(r)
	if !ok {
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(sendTimeout)) // fails only for a closed connection
	result.send(w, strings.Contains(r.Header.Get("Accept-Encoding"), "gzip"))
}

// await returns a rendering that has begun after the call. It reports false if the client has gone.
func (s *sharedScrapes) await(r *http.Request) (*rendering, bool) {
	arrived := time.Now()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-r.Context().Done():
		return nil, false
	}
	if s.latest.began.After(arrived) {
		return s.latest, true
	}
	select {
	case <-time.After(time.Until(s.latest.next())):
	case <-r.Context().Done():
		return nil, false
	}
	s.latest = &rendering{began: time.Now(), header: http.Header{}, status: http.StatusOK}
	s.renderer.ServeHTTP(s.latest, &http.Request{Method: http.MethodGet, URL: &url.URL{}, Header: http.Header{"Accept-Encoding": {"gzip"}}})
	return s.latest, true
}

// rendering is a recorded response. It does not change after its handler has returned.
type rendering struct {
	began  time.Time
	header http.Header
	status int
	body   bytes.Buffer
}

// next returns when the next rendering may begin.
func (r *rendering) next() time.Time {
	return r.began.Add(max(renderEvery, time.Duration(r.body.Len())*time.Second/renderRate))
}

// Header implements http.ResponseWriter.
func (r *rendering) Header() http.Header { return r.header }

// WriteHeader implements http.ResponseWriter.
func (r *rendering) WriteHeader(status int) { r.status = status }

// Write implements http.ResponseWriter.
func (r *rendering) Write(p []byte) (int, error) { return r.body.Write(p) }

func (r *rendering) send(w http.ResponseWriter, acceptsGzip bool) {
	var body io.Reader = bytes.NewReader(r.body.Bytes())
	switch {
	case r.header.Get("Content-Encoding") == "": // an error message
	case acceptsGzip:
		w.Header().Set("Content-Encoding", "gzip")
	default:
		plain, err := gzip.NewReader(body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		body = plain
	}
	w.Header().Set("Content-Type", r.header.Get("Content-Type"))
	w.WriteHeader(r.status)
	_, _ = io.Copy(w, body) // fails only if the client has gone
}
