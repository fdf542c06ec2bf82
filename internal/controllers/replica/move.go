package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// lookTimeout limits the question to a primary.
	lookTimeout = 30 * time.Second
	// lookInterval is how often a primary that still uses a volume is asked again.
	lookInterval = time.Second
)

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) internalv1.NodeClient
}

// mover writes the Want of a planned move once the primary has unmounted the volume. A pod ends before that, and an earlier Want
// would lose the writes in the primary's page cache. The mover has its own workers, so that a slow node delays no failover.
type mover struct {
	write   reconcile.Writer
	nodes   Nodes
	planned backlog[update]
}

func (m *mover) reconcile(ctx context.Context, _ *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	asked, planned := m.planned.get(key)
	if !planned {
		return 0, nil
	}
	primary := asked.volume.Primary
	lookCtx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	found, err := volumedata.Client{Name: primary, Node: m.nodes.Client(primary)}.Look(lookCtx, key.Name)
	if err != nil {
		return recheck, fmt.Errorf("ask whether the volume is in use: %w", err)
	}
	if found == volumedata.Busy {
		return lookInterval, nil
	}
	latest, planned := m.planned.get(key)
	if !planned || latest.volume.Record != asked.volume.Record {
		return 0, nil // a new decision has triggered another call
	}
	return 0, latest.write(ctx, m.write)
}
