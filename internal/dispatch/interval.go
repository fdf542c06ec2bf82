package dispatch

import (
	"context"
	"time"

	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// HeartbeatInterval returns the interval of the nodes' heartbeats, for Config.Heartbeat. It is short enough
// that a node counts as lost only after several missed heartbeats.
func HeartbeatInterval(state store.Reader) time.Duration {
	set := settings.Default()
	if snap, err := state.Snapshot(context.Background(), store.At{Level: store.Any}); err == nil { // does not wait
		set = settings.Read(snap)
	}
	return min(set.NodeMonitorGracePeriod/10, 4*time.Second)
}
