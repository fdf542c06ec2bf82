package raftstore

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftnet"
)

// Leadership describes the leader, as far as this replica knows.
type Leadership struct {
	// ID and Address are empty while no leader is known.
	ID, Address string
	// Leader reports whether this replica leads.
	Leader bool
	// Ready reports whether this replica leads and has applied every write that was ever
	// acknowledged. Controllers may start then.
	Ready bool
	// Interim reports whether this replica leads with Config.LeadLast, and expects to transfer leadership in a moment.
	// Starting the controllers would be wasted work.
	Interim bool
	// Term is the Raft term, which increases with every election.
	Term uint64
}

// lead holds the current Leadership.
type lead struct {
	mu      sync.Mutex
	now     Leadership
	changed chan struct{}
	ready   uint64 // the term in which this replica is ready, or 0
	settled uint64 // the last term in which this replica has ceased to be an interim leader
}

// Leadership returns the current state, and a channel that is closed when it changes.
func (s *Store) Leadership() (Leadership, <-chan struct{}) {
	s.lead.mu.Lock()
	defer s.lead.mu.Unlock()
	return s.lead.now, s.lead.changed
}

// IsLeader reports whether this replica leads.
func (s *Store) IsLeader() bool { return s.leads() }

func (s *Store) leads() bool { return s.raft.State() == raft.Leader }

func (l *lead) readyTerm() (uint64, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ready, l.ready != 0
}

// refresh updates the current state and notifies the waiting goroutines if it changed.
func (s *Store) refresh() {
	address, id := s.raft.LeaderWithID()
	l := &s.lead
	l.mu.Lock()
	defer l.mu.Unlock()
	now := Leadership{ID: string(id), Address: string(address), Term: s.raft.CurrentTerm()}
	now.Leader = now.ID == s.cfg.ID && s.leads()
	now.Ready = now.Leader && l.ready == now.Term
	now.Interim = now.Leader && s.cfg.LeadLast && l.settled != now.Term
	if now != l.now {
		l.now = now
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

func (s *Store) setReady(term uint64) {
	s.lead.mu.Lock()
	s.lead.ready = term
	s.lead.mu.Unlock()
	s.refresh()
}

// settleTerm ends Leadership.Interim for the rest of a term.
func (s *Store) settleTerm(term uint64) {
	s.lead.mu.Lock()
	s.lead.settled = term
	s.lead.mu.Unlock()
	s.refresh()
}

// followLeadership keeps lead up to date and makes this replica ready after each election that it
// wins.
func (s *Store) followLeadership() {
	// The library does not block on this channel; the periodic refresh makes up for dropped
	// observations.
	observations := make(chan raft.Observation, 16)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		}
		return false
	})
	s.raft.RegisterObserver(observer)
	defer s.raft.DeregisterObserver(observer)
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		s.refresh()
		select {
		case leads := <-s.elected:
			s.setReady(0)
			if leads {
				s.transport.ForgetAcks()
				s.becomeReady()
			}
		case <-observations:
		case <-ticker.C:
			s.transport.ForgetFormerMembers()
		case <-s.ctx.Done():
			return
		}
	}
}

// becomeReady commits and applies an empty entry of the new term. All acknowledged writes precede
// it in the log.
func (s *Store) becomeReady() {
	for s.ctx.Err() == nil && s.leads() {
		s.refresh()
		term := s.raft.CurrentTerm()
		err := s.raft.Apply(newEntry(nil), s.cfg.Timeouts.Request).Error()
		switch {
		case err == nil && s.raft.CurrentTerm() == term:
			s.setReady(term)
			return
		case err != nil && !errors.Is(err, raft.ErrEnqueueTimeout):
			s.log.Warn("commit as the new leader failed", "err", err)
			return // leadership is lost, and s.elected reports it
		}
	}
}

// leaderPeer returns the connections to the leader.
func (s *Store) leaderPeer() (*raftnet.Peer, error) {
	address, id := s.raft.LeaderWithID()
	switch string(id) {
	case "":
		return nil, apierr.Unavailable("no leader is known: a majority of the members must be up and reachable")
	case s.cfg.ID:
		return nil, errNotLeader // no longer, or not yet
	}
	return s.transport.Peer(string(id), string(address))
}

// whileLeads returns a context that is also canceled when the given member no longer leads.
func (s *Store) whileLeads(ctx context.Context, id string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	now, changed := s.Leadership()
	if now.ID != "" && now.ID != id {
		cancel()
		return ctx, cancel
	}
	s.spawn(func() {
		for {
			if !wake.Wait(ctx, changed, nil) {
				return
			}
			now, changed = s.Leadership()
			if now.ID != id {
				cancel()
				return
			}
		}
	})
	return ctx, cancel
}
