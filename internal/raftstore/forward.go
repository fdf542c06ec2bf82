package raftstore

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// forwardBatch sends a batch to the leader and waits for the outcomes. It returns the proposals
// that may be retried.
func (w *writer) forwardBatch(batch []*proposal) (retry []*proposal) {
	if len(batch) == 0 {
		return nil
	}
	leader, err := w.lead.peer()
	if err != nil {
		return batch // nothing has been sent
	}
	commands := make([][]byte, len(batch))
	for i, p := range batch {
		commands[i] = p.data
	}
	ctx, cancel := w.lead.whileLeads(w.life.ctx, leader.ID)
	defer cancel()
	outcomes, err := leader.Forward(ctx, commands)
	switch {
	case errors.Is(err, raftnet.ErrNotSent):
		return batch
	case err != nil:
		return w.settle(batch, err)
	}
	var lost []*proposal
	for i, p := range batch {
		switch outcomes[i] {
		case internalv1.ForwardOutcome_FORWARD_OUTCOME_COMMITTED: // answered when applied here
		case internalv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED:
			retry = append(retry, p)
		case internalv1.ForwardOutcome_FORWARD_OUTCOME_NO_ROOM:
			p.end(result{err: diskFull(leader.ID, leader.Address)})
		default:
			lost = append(lost, p)
		}
	}
	return append(retry, w.settle(lost, errors.New("the leader lost its leadership"))...)
}

// acceptForwarded puts the commands of another member into the leader's own queue. It calls answer once, with all outcomes.
func (w *writer) acceptForwarded(ctx context.Context, commands [][]byte, answer func([]internalv1.ForwardOutcome)) {
	outcomes := make([]internalv1.ForwardOutcome, len(commands))
	var left atomic.Int64
	left.Store(int64(len(commands)))
	end := func(i int, o internalv1.ForwardOutcome) {
		outcomes[i] = o
		if left.Add(-1) == 0 {
			answer(outcomes)
		}
	}
	if len(commands) == 0 {
		answer(nil)
	}
	for i, data := range commands {
		if len(data) < proposalHead || !w.lib.leads() {
			end(i, internalv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
			continue
		}
		p := &proposal{data: data, answer: func(o internalv1.ForwardOutcome) { end(i, o) }}
		select {
		case w.queue <- p:
		case <-ctx.Done():
			end(i, internalv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
		case <-w.life.ctx.Done():
			end(i, internalv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED)
		}
	}
}
