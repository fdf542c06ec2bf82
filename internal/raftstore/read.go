package raftstore

import (
	"context"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

var errNotLeader = apierr.Unavailable("this member is not the leader")

// Snapshot implements store.Reader.
func (s *Store) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if err := s.life.check(); err != nil {
		return nil, err
	}
	if at.Level == store.Any {
		return s.mem.Snapshot(), nil
	}
	ctx, cancel := s.cfg.Timeouts.bounded(ctx)
	defer cancel()
	revision := at.Revision
	if at.Level == store.Linearizable {
		var err error
		if revision, err = s.reads.revision(ctx); err != nil {
			return nil, err
		}
	}
	if err := s.mem.Wait(ctx, revision); err != nil {
		return nil, err
	}
	if at.Level == store.Exactly {
		return s.mem.SnapshotAt(revision)
	}
	if at.Level == store.Linearizable {
		s.caughtUp.Store(true)
	}
	return s.mem.Snapshot(), nil
}

// CaughtUp reports whether a linearizable read has succeeded since Open. Until then, the state can be older than before the
// restart, because a replica starts from its last snapshot and applies its log only under a leader.
func (s *Store) CaughtUp() bool { return s.caughtUp.Load() }

// CatchUp makes a linearizable read, unless the replica has caught up already.
func (s *Store) CatchUp(ctx context.Context) error {
	if s.CaughtUp() {
		return nil
	}
	_, err := s.Snapshot(ctx, store.At{Level: store.Linearizable})
	return err
}

// Watch implements store.Watcher. If this replica has not reached from yet, Watch waits for it.
func (s *Store) Watch(ctx context.Context, f store.Filter, from uint64) (*store.Watch, error) {
	if err := s.life.check(); err != nil {
		return nil, err
	}
	if from > s.mem.Revision() {
		ctx, cancel := s.cfg.Timeouts.bounded(ctx)
		defer cancel()
		revision, err := s.reads.revision(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.mem.Wait(ctx, min(from, revision)); err != nil {
			return nil, err
		}
	}
	return s.mem.Watch(f, from)
}
