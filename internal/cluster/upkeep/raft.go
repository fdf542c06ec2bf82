package upkeep

import (
	"context"
	"errors"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/raftstore"
)

// Raft makes the replica a part of the daemon, and answers the health checks about it.
type Raft struct{ Store *raftstore.Store }

// Run returns when the replica fails. When ctx ends, it closes the replica.
func (r Raft) Run(ctx context.Context, ready func()) error {
	ready()
	var err error
	select {
	case <-ctx.Done():
	case <-r.Store.Failed():
		err = r.Store.Err()
	}
	return errors.Join(err, r.Close(ctx))
}

// Close closes the replica. It has daemon.Grace to transfer leadership, even if ctx has ended.
func (r Raft) Close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.Grace)
	defer cancel()
	return r.Store.Close(ctx)
}

// Alive is the check for /livez.
func (r Raft) Alive(context.Context) error { return r.Store.Err() }

// Current is the check for /readyz: it succeeds if this member has the current
// state.
func (r Raft) Current(ctx context.Context) error { return CheckQuorum(ctx, r.Store) }

// Writable is the check for /readyz that fails while this member's disk is full or read-only.
func (r Raft) Writable(context.Context) error { return r.Store.Writable() }

// Leading reports the leadership to daemon.WhileLeading.
func (r Raft) Leading() (uint64, bool, <-chan struct{}) {
	now, changed := r.Store.Leadership()
	return now.Term, now.Ready && !now.Interim, changed
}
