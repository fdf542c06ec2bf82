package testkit

import (
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Metrics is a scrape in Prometheus' text format.
type Metrics string

// Scrape returns the metrics of a registry, or only the error if a series is invalid.
func Scrape(r *prometheus.Registry) Metrics {
	w := httptest.NewRecorder()
	promhttp.HandlerFor(r, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	return Metrics(w.Body.String())
}

// Sum returns the sum and the number of the series that a selector matches. The selector is a name, followed by conditions on
// labels, such as `up job=node pod!=`. As in Prometheus, a missing label is empty.
func (m Metrics) Sum(selector string) (sum float64, series int) {
	words := strings.Fields(selector)
lines:
	for line := range strings.Lines(string(m)) {
		rest, ok := strings.CutPrefix(line, words[0])
		nameEnds := strings.HasPrefix(rest, "{") || strings.HasPrefix(rest, " ")
		if !ok || !nameEnds {
			continue
		}
		end := strings.LastIndexByte(rest, '}') + 1
		labels := "," + strings.TrimPrefix(rest[:end], "{")
		for _, condition := range words[1:] {
			name, want, _ := strings.Cut(condition, "=")
			name, not := strings.CutSuffix(name, "!")
			_, have, _ := strings.Cut(labels, ","+name+`="`)
			have, _, _ = strings.Cut(have, `"`)
			if (have == want) == not {
				continue lines
			}
		}
		if value, err := strconv.ParseFloat(strings.Fields(rest[end:])[0], 64); err == nil {
			sum = sum + value
			series = series + 1
		}
	}
	return sum, series
}

// Check reports the selectors that match no series, or whose series have another sum.
func (m Metrics) Check(t testing.TB, want map[string]float64) {
	t.Helper()
	for selector, value := range want {
		if sum, series := m.Sum(selector); series == 0 || sum != value {
			t.Errorf("%s is %v in %d series, want %v", selector, sum, series, value)
		}
	}
}
