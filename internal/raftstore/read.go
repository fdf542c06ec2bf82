package raftstore

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
	"github.com/wherry-project/wherry/internal/store"
)

var errNotLeader = apierr.Unavailable("this member is not the leader")

// Snapshot implements store.Reader.
func (s *Store) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if at.Level == store.Any {
		return s.mem.Snapshot(), nil
	}
	ctx, cancel := s.bounded(ctx)
	defer cancel()
	revision := at.Revision
	if at.Level == store.Linearizable {
		var err error
		if revision, err = s.readRevision(ctx); err != nil {
			return nil, err
		}
	}
	if err := s.mem.Wait(ctx, revision); err != nil {
		return nil, err
	}
	if at.Level == store.Exactly {
		return s.mem.SnapshotAt(revision)
	}
	return s.mem.Snapshot(), nil
}

// Watch implements store.Watcher. If this replica has not reached from yet, Watch waits for it.
func (s *Store) Watch(ctx context.Context, f store.Filter, from uint64) (*store.Watch, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if from > s.mem.Revision() {
		ctx, cancel := s.bounded(ctx)
		defer cancel()
		revision, err := s.readRevision(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.mem.Wait(ctx, min(from, revision)); err != nil {
			return nil, err
		}
	}
	return s.mem.Watch(f, from)
}

// bounded limits ctx to the request timeout.
func (s *Store) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, s.cfg.Timeouts.Request)
}

// readRevision asks the leader for a revision that includes every write acknowledged before the
// call. It retries until ctx ends.
func (s *Store) readRevision(ctx context.Context) (uint64, error) {
	for try := 0; ; try++ {
		_, changed := s.Leadership()
		revision, err := s.reads.join(ctx)
		if err == nil {
			return revision, nil
		}
		if broken := s.err(); broken != nil {
			return 0, broken
		}
		if !s.pause(ctx, changed, try) {
			if ctx.Err() != nil {
				return 0, apierr.New(apierr.ErrTimeout,
					"no leader with a majority of the members confirmed the latest revision in time: %v: %w", err, ctx.Err())
			}
			return 0, err
		}
	}
}

// pause waits before a retry, until leadership changes or an increasing delay has passed. It
// returns false if ctx or the store has ended.
func (s *Store) pause(ctx context.Context, changed <-chan struct{}, try int) bool {
	timer := time.NewTimer(backoff.Delay(10*time.Millisecond, 250*time.Millisecond, try))
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-s.ctx.Done():
		return false
	}
	return true
}

// reads batches requests for a read revision: all requests that arrive during a round share the
// next round.
type reads struct {
	s *Store

	mu      sync.Mutex
	next    *round
	running bool
}

// round is one request to the leader. Callers join it only before it starts.
type round struct {
	done     chan struct{}
	revision uint64
	err      error
}

// join waits for the result of a round that starts after the call.
func (r *reads) join(ctx context.Context) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	if !r.running {
		if !r.s.spawn(r.run) {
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

func (r *reads) run() {
	for {
		r.mu.Lock()
		now := r.next
		r.next = nil
		r.running = now != nil
		r.mu.Unlock()
		if now == nil {
			return
		}
		ctx, cancel := context.WithTimeout(r.s.ctx, r.s.cfg.Timeouts.call())
		now.revision, now.err = r.s.requestRevision(ctx)
		cancel()
		close(now.done)
	}
}

// requestRevision asks the leader once, or determines the revision itself if this replica leads.
func (s *Store) requestRevision(ctx context.Context) (uint64, error) {
	if s.leads() {
		return s.confirmedRevision(ctx)
	}
	p, err := s.leaderPeer()
	if err != nil {
		return 0, err
	}
	// Stop waiting if a silent leader is replaced in the meantime.
	asking, cancel := s.whileLeads(ctx, p.ID)
	defer cancel()
	return p.ReadIndex(asking)
}

// confirmedRevision returns the read index of the leader. The commit index covers all acknowledged
// writes only after an entry of the leader's own term is committed (Ready), and only if the member
// still leads, which a majority confirms afterwards.
func (s *Store) confirmedRevision(ctx context.Context) (uint64, error) {
	term, ready := s.lead.readyTerm()
	if !ready {
		return 0, apierr.Unavailable("the leader has just been elected and is not ready")
	}
	// Writes that are not yet durable on this disk have not been acknowledged to anyone.
	index := min(s.raft.CommitIndex(), s.disk.Log.Durable())
	servers, err := s.servers()
	if err != nil {
		return 0, err
	}
	if err := s.transport.Confirm(ctx, term, servers); err != nil {
		return 0, apierr.Unavailable("%w", err)
	}
	if s.raft.State() != raft.Leader || s.raft.CurrentTerm() != term {
		return 0, errNotLeader
	}
	for {
		has, moved := s.fsm.has(index)
		if has {
			return s.mem.Revision(), nil
		}
		if !wake.Wait(ctx, moved, nil) {
			return 0, apierr.New(apierr.ErrTimeout, "the leader has not applied its own log in time: %w", ctx.Err())
		}
	}
}
