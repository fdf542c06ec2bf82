package telemetry_test

import (
	"compress/gzip"
	"crypto/rand"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// stalledClient reads nothing until end is closed.
type stalledClient struct {
	http.ResponseWriter
	end <-chan struct{}
}

func (c stalledClient) Write([]byte) (int, error) {
	<-c.end
	return 0, io.ErrClosedPipe
}

func TestStalledScrapesBlockNoOther(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var renderings atomic.Int64
		r := prometheus.NewRegistry()
		telemetry.Gauge("renderings", "", "").Read(r, func(emit telemetry.Emit) { emit(float64(renderings.Add(1))) })
		h := telemetry.PublicHandler(r)
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/metrics", nil))

		var stalled sync.WaitGroup
		defer stalled.Wait()
		end := make(chan struct{})
		defer close(end)
		time.Sleep(time.Millisecond)
		for range 100 {
			stalled.Go(func() {
				h.ServeHTTP(stalledClient{httptest.NewRecorder(), end}, httptest.NewRequest("GET", "/metrics", nil))
			})
		}
		time.Sleep(time.Minute)
		synctest.Wait()

		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
		if want := "\nrenderings 3\n"; w.Code != http.StatusOK || !strings.Contains(w.Body.String(), want) {
			t.Errorf("after one scrape and 100 stalled scrapes: got %d %q, want 200 with %q", w.Code, w.Body, want)
		}
	})
}

// Each stalled client keeps its rendering in memory for ten seconds.
func TestLargeRenderingsAreRare(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		noise := make([]byte, 5<<20)
		rand.Read(noise)
		r := prometheus.NewRegistry()
		telemetry.Gauge("large", "text", "").Read(r, func(emit telemetry.Emit) { emit(1, base64.StdEncoding.EncodeToString(noise)) })
		h := telemetry.PublicHandler(r)
		began := time.Now()
		for range 2 {
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/metrics", nil))
		}
		if took := time.Since(began); took < 2500*time.Millisecond {
			t.Errorf("two renderings of 5 MiB were %v apart, want 2.5 s", took)
		}
	})
}

func TestPublicScrapeIsCompressedOnRequest(t *testing.T) {
	request := httptest.NewRequest("GET", "/metrics", nil)
	request.Header.Set("Accept-Encoding", "gzip")
	w := httptest.NewRecorder()
	telemetry.PublicHandler(telemetry.NewRegistry("ingressd", "v1")).ServeHTTP(w, request)
	plain, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(plain)
	if err != nil || w.Header().Get("Content-Encoding") != "gzip" || !strings.Contains(string(text), "wherry_build_info") {
		t.Errorf("got %v, %.100q, %v; want compressed metrics", w.Header(), text, err)
	}
}

func TestDuplicateSeriesFailsNoScrape(t *testing.T) {
	r := prometheus.NewRegistry()
	telemetry.Gauge("requests", "path", "").Read(r, func(emit telemetry.Emit) {
		for _, path := range []string{"/twice", "/twice", "/once"} {
			emit(1, path)
		}
	})
	w := httptest.NewRecorder()
	telemetry.Handler(r).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if want := `requests{path="/once"} 1`; w.Code != http.StatusOK || !strings.Contains(w.Body.String(), want) {
		t.Errorf("got %d %q, want 200 with %q", w.Code, w.Body, want)
	}
}
