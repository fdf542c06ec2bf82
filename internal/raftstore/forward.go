package raftstore

import (
	"errors"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// forwardBatch sends a batch to the leader and waits for the outcomes. It returns the proposals
// that may be retried.
func (s *Store) forwardBatch(batch []*proposal) (retry []*proposal) {
	if len(batch) == 0 {
		return nil
	}
	leader, err := s.leaderPeer()
	if err != nil {
		return batch // nothing has been sent
	}
	commands := make([][]byte, len(batch))
	for i, p := range batch {
		commands[i] = p.data
	}
	ctx, cancel := s.whileLeads(s.ctx, leader.ID)
	defer cancel()
	outcomes, err := leader.Forward(ctx, commands)
	switch {
	case errors.Is(err, raftnet.ErrNotSent):
		return batch
	case err != nil:
		return s.settle(batch, err)
	}
	var lost []*proposal
	for i, p := range batch {
		switch outcomes[i] {
		case wherryv1.ForwardOutcome_FORWARD_OUTCOME_COMMITTED: // answered when applied here
		case wherryv1.ForwardOutcome_FORWARD_OUTCOME_REFUSED:
			retry = append(retry, p)
		case wherryv1.ForwardOutcome_FORWARD_OUTCOME_NO_ROOM:
			p.end(result{err: diskFull(leader.ID, leader.Address)})
		default:
			lost = append(lost, p)
		}
	}
	return append(retry, s.settle(lost, errors.New("the leader lost its leadership"))...)
}
