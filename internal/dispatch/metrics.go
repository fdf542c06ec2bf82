package dispatch

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// Register adds the metrics of the nodes' sessions to r.
func (s *Server) Register(r *prometheus.Registry) {
	telemetry.Gauge("wherry_sessions", "", "Nodes that have a session with this member.").Read(r, func(emit telemetry.Emit) {
		emit(float64(len(s.Nodes())))
	})
	telemetry.Counter("wherry_sessions_started_total", "",
		"Sessions that nodes have started. It grows when connections break.").Read(r, func(emit telemetry.Emit) {
		emit(float64(s.started.Load()))
	})
	telemetry.Counter("wherry_session_messages_total", "direction",
		"Messages that were sent to nodes, or received from them.").Read(r, func(emit telemetry.Emit) {
		emit(float64(s.sent.Load()), "sent")
		emit(float64(s.received.Load()), "received")
	})
	telemetry.Gauge("wherry_session_heartbeat_age_seconds", "node",
		"Time since the last heartbeat of a node with a session.").Read(r, func(emit telemetry.Emit) {
		for _, node := range s.Nodes() {
			if at, ok := s.LastHeartbeat(node); ok {
				emit(time.Since(at).Seconds(), node)
			}
		}
	})
	telemetry.Gauge("wherry_session_lag_seconds", "node",
		"Time for which a change has been waiting for a node to confirm that it is applied.").Read(r, func(emit telemetry.Emit) {
		for _, node := range s.Nodes() {
			lag, _, _ := s.Lag(node)
			emit(lag.Seconds(), node)
		}
	})
}
