package aggregation

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// metrics holds the availability of APIServices. Only Run's goroutine uses it.
type metrics struct {
	unavailable *prometheus.GaugeVec
	outages     *prometheus.CounterVec
	down        map[string]bool // at the last check, by name
}

func newMetrics(r *prometheus.Registry) metrics {
	return metrics{
		unavailable: telemetry.Gauge("aggregator_unavailable_apiservice", "name",
			"1 while the server of an APIService does not answer.").Gauges(r),
		outages: telemetry.Counter("aggregator_unavailable_apiservice_total", "name reason",
			"Times that the server of an APIService stopped answering.").Counters(r),
	}
}

// checked records the results of a check, and forgets the APIServices that were deleted.
func (m *metrics) checked(states []*state) {
	down := map[string]bool{}
	for _, s := range states {
		name := s.service.Name
		down[name] = s.problem != nil
		m.unavailable.WithLabelValues(name).Set(telemetry.Bool(down[name]))
		if down[name] && !m.down[name] {
			m.outages.WithLabelValues(name, s.problem.reason).Inc()
		}
	}
	for name := range m.down {
		if _, ok := down[name]; !ok {
			m.unavailable.DeleteLabelValues(name)
			m.outages.DeletePartialMatch(prometheus.Labels{"name": name})
		}
	}
	m.down = down
}
