package raftstore

import (
	"context"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// readIndex finds the revisions for linearizable reads. It batches the requests: all that arrive
// during a round share the next round.
type readIndex struct {
	timeouts  Timeouts
	life      *lifetime
	lib       *library
	lead      *leaderTracker
	transport *raftnet.Transport
	entries   *raftdisk.Log
	fsm       *fsm

	mu      sync.Mutex
	next    *round
	running bool
}

// revision asks the leader for a revision that includes every write acknowledged before the
// call. It retries until ctx ends.
func (r *readIndex) revision(ctx context.Context) (uint64, error) {
	for try := 0; ; try++ {
		_, changed := r.lead.current()
		revision, err := r.join(ctx)
		if err == nil {
			return revision, nil
		}
		if broken := r.life.check(); broken != nil {
			return 0, broken
		}
		if !r.life.pause(ctx, changed, try) {
			if ctx.Err() != nil {
				return 0, apierr.New(apierr.ErrTimeout,
					"no leader with a majority of the members confirmed the latest revision in time: %v: %w", err, ctx.Err())
			}
			return 0, err
		}
	}
}

// round is one request to the leader. Callers join it only before it starts.
type round struct {
	done     chan struct{}
	revision uint64
	err      error
}

// join waits for the result of a round that starts after the call.
func (r *readIndex) join(ctx context.Context) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	if !r.running {
		if !r.life.spawn(r.run) {
			r.mu.Unlock()
			return 0, apierr.Unavailable("%w", raftnet.ErrClosed)
		}
		r.running = true
	}
	mine := r.next
	r.mu.Unlock()
	select {
	case <-mine.done:
		return mine.revision, mine.err
	case <-ctx.Done():
		return 0, apierr.New(apierr.ErrTimeout, "the leader has not confirmed the read: %w", ctx.Err())
	}
}

func (r *readIndex) run() {
	for {
		r.mu.Lock()
		now := r.next
		r.next = nil
		r.running = now != nil
		r.mu.Unlock()
		if now == nil {
			return
		}
		ctx, cancel := context.WithTimeout(r.life.ctx, r.timeouts.call())
		now.revision, now.err = r.requestRevision(ctx)
		cancel()
		close(now.done)
	}
}

// requestRevision asks the leader once, or determines the revision itself if this replica leads.
func (r *readIndex) requestRevision(ctx context.Context) (uint64, error) {
	if r.lib.leads() {
		return r.confirmedRevision(ctx)
	}
	p, err := r.lead.peer()
	if err != nil {
		return 0, err
	}
	// Stop waiting if a silent leader is replaced in the meantime.
	asking, cancel := r.lead.whileLeads(ctx, p.ID)
	defer cancel()
	return p.ReadIndex(asking)
}

// confirmedRevision returns the read index of the leader. The commit index covers all acknowledged
// writes only after an entry of the leader's own term is committed (Ready), and only if the member
// still leads, which a majority confirms afterwards.
func (r *readIndex) confirmedRevision(ctx context.Context) (uint64, error) {
	term, ready := r.lead.readyTerm()
	if !ready {
		return 0, apierr.Unavailable("the leader has just been elected and is not ready")
	}
	// Writes that are not yet durable on this disk have not been acknowledged to anyone.
	index := min(r.lib.raft().CommitIndex(), r.entries.Durable())
	servers, err := r.lib.servers()
	if err != nil {
		return 0, err
	}
	if err := r.transport.Confirm(ctx, term, servers); err != nil {
		return 0, apierr.Unavailable("%w", err)
	}
	if r.lib.raft().State() != raft.Leader || r.lib.raft().CurrentTerm() != term {
		return 0, errNotLeader
	}
	for {
		has, moved := r.fsm.has(index)
		if has {
			return r.fsm.mem.Revision(), nil
		}
		if !wake.Wait(ctx, moved, nil) {
			return 0, apierr.New(apierr.ErrTimeout, "the leader has not applied its own log in time: %w", ctx.Err())
		}
	}
}
