package raftstore

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// replica is the store as its transport sees it.
type replica struct{ *Store }

var _ raftnet.Replica = replica{}

// Raft implements raftnet.Replica.
func (r replica) Raft() *raft.Raft { return r.running.Load() }

// VoteTook implements raftnet.Replica.
func (r replica) VoteTook(id string, d time.Duration) { r.watch.voted(id, d) }

// Connected implements raftnet.Replica.
func (r replica) Connected(id string) (ended func()) { return r.detector.stream(id) }

// ReadIndex implements raftnet.Replica.
func (r replica) ReadIndex(ctx context.Context) (uint64, error) {
	if !r.leads() {
		return 0, errNotLeader
	}
	return r.reads.join(ctx)
}

// Change implements raftnet.Replica.
func (r replica) Change(ctx context.Context, m *wherryv1.ChangeRequest) error {
	switch {
	case r.leads():
		return r.changeHere(ctx, m)
	case m.GetRelay():
		m.Relay = false
		return r.change(ctx, m)
	}
	return errNotLeader
}

// Forward implements raftnet.Replica. The commands join the leader's own queue.
func (r replica) Forward(ctx context.Context, commands [][]byte, answer func([]wherryv1.ForwardOutcome)) {
	outcomes := make([]wherryv1.ForwardOutcome, len(commands))
	var left atomic.Int64
	left.Store(int64(len(commands)))
	end := func(i int, o wherryv1.ForwardOutcome) {
		outcomes[i] = o
		if left.Add(-1) == 0 {
			answer(outcomes)
		}
	}
	if len(commands) == 0 {
		answer(nil)
	}
	for i, data := range commands {
		if len(data) < proposalHead || !r.leads() {
			end(i, wherryv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
			continue
		}
		p := &proposal{data: data, answer: func(o wherryv1.ForwardOutcome) { end(i, o) }}
		select {
		case r.queue <- p:
		case <-ctx.Done():
			end(i, wherryv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
		case <-r.ctx.Done():
			end(i, wherryv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
		}
	}
}
