package raftstore

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

const (
	// successorPoll is the interval at which a leader with Config.LeadLast looks for a successor.
	successorPoll = 100 * time.Millisecond
	// maxInterim is how long such a leader stays interim while no transfer succeeds.
	maxInterim = 5 * time.Second
	// lastTransferRetry limits the back-off between its failed transfers. Writes wait during each attempt.
	lastTransferRetry = time.Minute
)

// candidate is another voter, as the leader knows it.
type candidate struct {
	Member
	raftnet.Follower
}

// answers reports whether the candidate has confirmed an entry of this leader, and still responds.
func (c candidate) answers() bool { return c.Acked > 0 && !c.Away }

// eager reports whether nothing is known against the candidate as a leader.
func (c candidate) eager() bool { return !c.Away && !c.LeadsLast && !c.DiskFull }

// rank orders candidates that answer: a lower rank is a better leader.
func (c candidate) rank() int {
	switch {
	case c.DiskFull:
		return 2
	case c.LeadsLast:
		return 1
	default:
		return 0
	}
}

// betterThan reports whether c has a lower rank than other, or the same rank and a longer log.
func (c candidate) betterThan(other candidate) bool {
	if c.rank() != other.rank() {
		return c.rank() < other.rank()
	}
	return c.Acked > other.Acked
}

// successor returns the best candidate that answers.
func successor(all []candidate) (best candidate, ok bool) {
	for _, c := range all {
		if !c.answers() {
			continue
		}
		if !ok || c.betterThan(best) {
			best = c
			ok = true
		}
	}
	return best, ok
}

// succession chooses the next leader, and transfers leadership to it.
type succession struct {
	id        string
	timeouts  Timeouts
	log       *slog.Logger
	life      *lifetime
	lib       *library
	lead      *leaderTracker
	transport *raftnet.Transport

	predecessor predecessor
}

// candidates returns the other voters.
func (s *succession) candidates() []candidate {
	var all []candidate
	for _, m := range s.lib.members() {
		if m.Voter && m.ID != s.id {
			all = append(all, candidate{m, s.transport.Follower(m.ID)})
		}
	}
	return all
}

// transferToBest transfers leadership to the best successor. If no voter has answered yet, the library chooses.
func (s *succession) transferToBest(ctx context.Context) error {
	if best, ok := successor(s.candidates()); ok {
		return s.transferTo(ctx, best.Member)
	}
	return s.life.await(ctx, s.lib.raft().LeadershipTransfer())
}

func (s *succession) transferTo(ctx context.Context, m Member) error {
	return s.life.await(ctx, s.lib.raft().LeadershipTransferToServer(raft.ServerID(m.ID), raft.ServerAddress(m.Address)))
}

// handOver transfers leadership. If the transfer fails, the other members still elect a leader,
// after the election timeout.
func (s *succession) handOver(ctx context.Context) {
	if ctx.Err() != nil || !s.lib.leads() || s.lib.voters() < 2 {
		return
	}
	if err := s.transferToBest(ctx); err != nil {
		s.log.Info("transfer leadership failed", "err", err)
	}
}

// leadElsewhere transfers leadership to another member, whose disk may have room.
func (s *succession) leadElsewhere() {
	ctx, cancel := context.WithTimeout(s.life.ctx, s.timeouts.Request)
	defer cancel()
	s.handOver(ctx)
}

// leadLast gives away every term that this replica wins, until the store closes.
func (s *succession) leadLast() {
	for {
		now, changed := s.lead.current()
		if now.Ready {
			s.yieldTerm(now.Term)
		}
		if !wake.Wait(s.life.ctx, changed, nil) {
			return
		}
	}
}

// yieldTerm transfers leadership as soon as an eager candidate answers, and returns when the term has ended. Members
// that lead last are not eager, so leadership does not circle among them.
func (s *succession) yieldTerm(term uint64) {
	began := time.Now()
	retry := backoff.Backoff{First: successorPoll, Last: lastTransferRetry}
	var next time.Time // of the next attempt
	for s.lib.leads() && s.lib.raft().CurrentTerm() == term {
		eager := slices.DeleteFunc(s.candidates(), func(c candidate) bool {
			return !c.eager() || s.predecessor.recently(c.ID, s.timeouts.Request)
		})
		if len(eager) == 0 || time.Since(began) >= maxInterim {
			s.lead.settleTerm(term)
		}
		if best, ok := successor(eager); !ok {
			retry.Reset()
			next = time.Time{}
		} else if !time.Now().Before(next) {
			s.log.Info("this member leads last; transferring leadership", "to", best.ID)
			if err := s.transferTo(s.life.ctx, best.Member); err != nil && s.life.ctx.Err() == nil {
				s.log.Warn("transfer leadership failed; retrying", "to", best.ID, "err", err)
			}
			next = time.Now().Add(retry.Next())
		}
		if !wake.Sleep(s.life.ctx, successorPoll) {
			return
		}
	}
}

// predecessor is the leader that last transferred leadership to this replica. A leader chooses a member that leads last
// only if it must go, for example because it stops or is being removed. So leadership must not return to it at once.
type predecessor struct {
	mu sync.Mutex
	id string
	at time.Time
}

func (p *predecessor) record(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id = id
	p.at = time.Now()
}

// recently reports whether a member has transferred leadership to this replica within d.
func (p *predecessor) recently(id string, d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.id == id && time.Since(p.at) < d
}
