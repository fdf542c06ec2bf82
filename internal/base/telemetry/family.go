package telemetry

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// Family declares a metric. The list in docs/reference/metrics.md is generated from the calls of Counter, Gauge and Histogram, so
// their arguments must be constants. Labels are separated by spaces.
type Family struct {
	Name, Type, Help string
	Labels           []string
}

// Counter declares a value that only grows.
func Counter(name, labels, help string) Family {
	return Family{name, "counter", help, strings.Fields(labels)}
}

// Gauge declares a value that may grow and shrink.
func Gauge(name, labels, help string) Family {
	return Family{name, "gauge", help, strings.Fields(labels)}
}

// Histogram declares a distribution.
func Histogram(name, labels, help string) Family {
	return Family{name, "histogram", help, strings.Fields(labels)}
}

// Seconds returns the buckets for most durations. The rules of kubernetes-mixin need the bounds 1, 5 and 30.
func Seconds() []float64 { return []float64{.001, .005, .025, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300} }

// Counters returns the counters of a family. Like the other methods, it exports nothing if r is nil.
func (f Family) Counters(r *prometheus.Registry) *prometheus.CounterVec {
	return register(r, prometheus.NewCounterVec(prometheus.CounterOpts{Name: f.Name, Help: f.Help}, f.Labels))
}

// Gauges returns the gauges of a family.
func (f Family) Gauges(r *prometheus.Registry) *prometheus.GaugeVec {
	return register(r, prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: f.Name, Help: f.Help}, f.Labels))
}

// Histograms returns the histograms of a family.
func (f Family) Histograms(r *prometheus.Registry, buckets []float64) *prometheus.HistogramVec {
	return register(r, prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: f.Name, Help: f.Help, Buckets: buckets}, f.Labels))
}

// Emit reports one value, with the values of its labels.
type Emit func(value float64, labels ...string)

// Read exports a counter or gauge whose values are read only when they are scraped.
func (f Family) Read(r *prometheus.Registry, read func(Emit)) prometheus.Collector {
	kind := prometheus.GaugeValue
	if f.Type == "counter" {
		kind = prometheus.CounterValue
	}
	return register(r, reader{f.Desc(), kind, read})
}

// Desc describes the family for a collector.
func (f Family) Desc() *prometheus.Desc { return prometheus.NewDesc(f.Name, f.Help, f.Labels, nil) }

func register[C prometheus.Collector](r *prometheus.Registry, c C) C {
	if r != nil {
		r.MustRegister(c)
	}
	return c
}

type reader struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(Emit)
}

// Describe implements prometheus.Collector.
func (r reader) Describe(out chan<- *prometheus.Desc) { out <- r.desc }

// Collect implements prometheus.Collector.
func (r reader) Collect(out chan<- prometheus.Metric) {
	r.read(func(value float64, labels ...string) {
		m, err := prometheus.NewConstMetric(r.desc, r.kind, value, labels...)
		if err != nil {
			m = prometheus.NewInvalidMetric(r.desc, err)
		}
		out <- m
	})
}

// Bool returns 1 for true and 0 for false.
func Bool(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
