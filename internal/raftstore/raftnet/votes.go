package raftnet

import (
	"context"
	"errors"
	"sync"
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
	q, ok := t.questions.supersede(string(id), order, cancel)
	if !ok {
		return errSuperseded
	}
	defer t.questions.settled(string(id), q)
	return t.ask(ctx, id, target, f)
}

var errSuperseded = errors.New("the election no longer needs this response")

// questionSet holds the pending vote and pre-vote requests.
type questionSet struct {
	peers       *peerPool
	callTimeout time.Duration

	mu      sync.Mutex // taken before the lock of peers
	pending map[string]*question
}

// supersede registers a request, and cancels the earlier request to the member. It returns false if a later request is pending.
func (s *questionSet) supersede(id string, order uint64, cancel context.CancelFunc) (q *question, ok bool) {
	q = &question{order, cancel, time.Now()}
	s.mu.Lock()
	before := s.pending[id]
	p := s.peers.connected(id)
	if before != nil && before.order > order {
		s.mu.Unlock()
		return nil, false
	}
	s.pending[id] = q
	if before != nil {
		q.since = before.since
	}
	silent := time.Since(q.since) > s.callTimeout
	if silent {
		q.since = time.Now()
	}
	s.mu.Unlock()
	if before != nil {
		before.cancel()
	}
	if silent && p != nil {
		s.peers.drop(p)
	}
	return q, true
}

func (s *questionSet) settled(id string, q *question) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending[id] == q {
		delete(s.pending, id)
	}
}
