package raftstore

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// metrics holds the store's metrics. Without a registry they are not exported.
type metrics struct {
	commits   *prometheus.HistogramVec
	syncs     prometheus.Observer
	slow      prometheus.Gauge
	full      prometheus.Gauge
	perEntry  prometheus.Observer
	registry  *prometheus.Registry
	collected []prometheus.Collector
}

func newMetrics() *metrics {
	m := &metrics{}
	m.commits = telemetry.Histogram("wherry_store_commit_seconds", "result",
		"Duration of a write, from the call to its result.").Histograms(nil, prometheus.ExponentialBuckets(0.0005, 2, 14))
	perEntry := telemetry.Histogram("wherry_store_entry_commands", "",
		"Number of commands per log entry.").Histograms(nil, prometheus.ExponentialBuckets(1, 2, 10))
	syncs := telemetry.Histogram("wherry_store_disk_seconds", "",
		"Duration of a write or sync of the log.").Histograms(nil, prometheus.ExponentialBuckets(0.0001, 2, 18))
	m.perEntry = perEntry.WithLabelValues()
	m.syncs = syncs.WithLabelValues()
	m.slow = telemetry.Gauge("wherry_store_disk_slow", "",
		"1 while writes or syncs of the log take a second or more.").Gauges(nil).WithLabelValues()
	m.full = telemetry.Gauge("wherry_store_disk_full", "", "1 while there is no disk space for the log.").Gauges(nil).WithLabelValues()
	m.collected = []prometheus.Collector{m.commits, perEntry, syncs, m.slow, m.full}
	return m
}

// register exports the metrics, with gauges that read from a store whose Raft has started. registry may be nil.
func (m *metrics) register(registry *prometheus.Registry, s *Store) error {
	m.registry = registry
	m.collected = append(m.collected,
		telemetry.Gauge("wherry_store_revision", "", "The revision that this replica has applied.").
			Read(nil, func(emit telemetry.Emit) { emit(float64(s.mem.Revision())) }),
		telemetry.Gauge("wherry_store_term", "", "The Raft term.").
			Read(nil, func(emit telemetry.Emit) { emit(float64(s.lib.raft().CurrentTerm())) }),
		telemetry.Gauge("wherry_store_queue_commands", "", "Commands that wait for a log entry.").
			Read(nil, func(emit telemetry.Emit) { emit(float64(len(s.writer.queue))) }),
		telemetry.Gauge("wherry_store_leader", "", "1 while this replica leads.").
			Read(nil, func(emit telemetry.Emit) { emit(telemetry.Bool(s.lib.leads())) }),
	)
	if registry == nil {
		return nil
	}
	for i, c := range m.collected {
		if err := registry.Register(c); err != nil {
			m.collected = m.collected[:i]
			m.close()
			return fmt.Errorf("raft store metrics: %w", err)
		}
	}
	return nil
}

func (m *metrics) close() {
	if m.registry == nil {
		return
	}
	for _, c := range m.collected {
		m.registry.Unregister(c)
	}
}

func (m *metrics) begin() time.Time { return time.Now() }

func (m *metrics) committed(start time.Time, err error) {
	result := "ok"
	if err != nil {
		result = "refused"
	}
	m.commits.WithLabelValues(result).Observe(time.Since(start).Seconds())
}

func (m *metrics) entry(commands int) { m.perEntry.Observe(float64(commands)) }

// disk sets the gauges for the state of the disk.
func (m *metrics) disk(now DiskReport) {
	m.slow.Set(telemetry.Bool(now.Slow))
	m.full.Set(telemetry.Bool(now.Full))
}
