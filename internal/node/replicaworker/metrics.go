package replicaworker

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// AddMetrics adds the metrics of the node's replicas to r, which may be nil.
func (s *Set) AddMetrics(r *prometheus.Registry) {
	const labels = "persistentvolume"
	telemetry.Gauge("wherry_node_replica_promoted", labels, "1 while this node's copy of a replicated volume is the working primary.").
		Read(r, s.eachDevice(func(d drbd.State) bool { return d.Promoted }))
	telemetry.Gauge("wherry_node_replica_connected", labels, "1 while the copy is connected to its peer, also during a resync.").
		Read(r, s.eachDevice(func(d drbd.State) bool { return d.Link >= drbd.Resyncing }))
	telemetry.Gauge("wherry_node_replica_suspended", labels,
		"1 while the copy holds back writes. The node knows that even if it cannot reach the control plane.").
		Read(r, s.eachDevice(func(d drbd.State) bool { return d.Suspended }))
	telemetry.Counter("wherry_node_replica_step_downs_total", "", "Times that this node has ended all use of a replicated volume.").
		Read(r, func(emit telemetry.Emit) {
			emit(float64(s.stepDowns.Load()))
		})
}

// eachDevice returns a collector of a property of the devices.
func (s *Set) eachDevice(has func(drbd.State) bool) func(telemetry.Emit) {
	return func(emit telemetry.Emit) {
		values := map[string]bool{}
		s.mu.Lock()
		for _, w := range s.workers {
			if w.status.observed {
				values[w.name] = has(w.status.device)
			}
		}
		s.mu.Unlock()
		for name, value := range values {
			emit(telemetry.Bool(value), name)
		}
	}
}
