package raftnet

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// question is a pending vote or pre-vote request to a member. There is at most one per member: if
// the library asks again, it has started another election and no longer needs the earlier answer.
type question struct {
	order  uint64 // increases with each request
	cancel context.CancelFunc
	since  time.Time // since when the member has not answered
}

// sendVoteRequest sends a vote or pre-vote request, whose answer may have to wait for the member's
// disk. If the member has not answered for long, its connections may have gone silent, so the next
// request opens new connections.
func (t *Transport) sendVoteRequest(id raft.ServerID, target raft.ServerAddress, order uint64, f call) error {
	ctx, cancel := context.WithTimeout(t.ctx, bulkTimeout)
	defer cancel()
	q, ok := t.supersede(string(id), order, cancel)
	if !ok {
		return errSuperseded
	}
	defer t.settled(string(id), q)
	return t.ask(ctx, id, target, f)
}

var errSuperseded = errors.New("the election no longer needs this response")

func (t *Transport) supersede(id string, order uint64, cancel context.CancelFunc) (q *question, ok bool) {
	q = &question{order, cancel, time.Now()}
	t.mu.Lock()
	before := t.questions[id]
	p := t.peers[id]
	if before != nil && before.order > order {
		t.mu.Unlock()
		return nil, false
	}
	t.questions[id] = q
	if before != nil {
		q.since = before.since
	}
	silent := time.Since(q.since) > t.cfg.CallTimeout
	if silent {
		q.since = time.Now()
	}
	t.mu.Unlock()
	if before != nil {
		before.cancel()
	}
	if silent && p != nil {
		t.drop(p)
	}
	return q, true
}

func (t *Transport) settled(id string, q *question) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.questions[id] == q {
		delete(t.questions, id)
	}
}
