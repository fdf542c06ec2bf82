package raftstore

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/raftstore/raftdisk"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// replica is the store as its transport sees it. It passes each call to the part that handles it.
type replica struct{ store *Store }

var _ raftnet.Replica = replica{}

// Raft implements raftnet.Replica.
func (r replica) Raft() *raft.Raft { return r.store.lib.raft() }

// VoteTook implements raftnet.Replica.
func (r replica) VoteTook(id string, d time.Duration) { r.store.monitor.watch.voted(id, d) }

// Connected implements raftnet.Replica.
func (r replica) Connected(id string) (ended func()) { return r.store.detector.stream(id) }

// ReadIndex implements raftnet.Replica.
func (r replica) ReadIndex(ctx context.Context) (uint64, error) {
	if !r.store.lib.leads() {
		return 0, errNotLeader
	}
	return r.store.reads.join(ctx)
}

// Change implements raftnet.Replica.
func (r replica) Change(ctx context.Context, m *internalv1.ChangeRequest) error {
	switch {
	case r.store.lib.leads():
		return r.store.reconfig.changeHere(ctx, m)
	case m.GetRelay():
		m.Relay = false
		return r.store.reconfig.change(ctx, m)
	}
	return errNotLeader
}

// Forward implements raftnet.Replica.
func (r replica) Forward(ctx context.Context, commands [][]byte, answer func([]internalv1.ForwardOutcome)) {
	r.store.writer.acceptForwarded(ctx, commands, answer)
}

// Err implements raftnet.Replica.
func (r replica) Err() error { return r.store.Err() }

// Fitness implements raftnet.Replica.
func (r replica) Fitness() raftnet.Fitness {
	return raftnet.Fitness{LeadsLast: r.store.cfg.LeadLast, DiskFull: r.store.disk.Log.Full()}
}

// Chosen implements raftnet.Replica.
func (r replica) Chosen(by string) { r.store.succession.predecessor.record(by) }

// VotedAgainst implements raftnet.Replica. Another candidate that has this replica's vote may be about
// to win, so this replica must not support a second candidate. The library would still grant the
// pre-vote, and the two candidates could split the votes. This applies only for one election timeout,
// because the first candidate may have failed.
func (r replica) VotedAgainst(term uint64, candidate string) bool {
	if time.Since(r.store.disk.Stable.VotedAt()) > r.Raft().ReloadableConfig().ElectionTimeout {
		return false
	}
	voted, err := r.store.disk.Stable.GetUint64([]byte(raftdisk.KeyVoteTerm))
	if err != nil || voted != term {
		return false
	}
	whom, err := r.store.disk.Stable.Get([]byte(raftdisk.KeyVoteFor))
	return err == nil && string(whom) != candidate
}
