package raftstore

import (
	"context"
	"errors"
	"log/slog"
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

// Leadership returns the current state, and a channel that is closed when it changes.
func (s *Store) Leadership() (Leadership, <-chan struct{}) { return s.lead.current() }

// IsLeader reports whether this replica leads.
func (s *Store) IsLeader() bool { return s.lib.leads() }

// leaderTracker keeps the current Leadership, and makes this replica ready after each election that it wins.
type leaderTracker struct {
	id        string
	leadsLast bool
	timeouts  Timeouts
	log       *slog.Logger
	life      *lifetime
	lib       *library
	transport *raftnet.Transport
	elected   chan bool // the library reports here whether this replica leads

	mu      sync.Mutex
	now     Leadership
	changed chan struct{}
	ready   uint64 // the term in which this replica is ready, or 0
	settled uint64 // the last term in which this replica has ceased to be an interim leader
}

func (l *leaderTracker) current() (Leadership, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now, l.changed
}

func (l *leaderTracker) readyTerm() (uint64, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ready, l.ready != 0
}

// refresh updates the current state and notifies the waiting goroutines if it changed.
func (l *leaderTracker) refresh() {
	address, id := l.lib.raft().LeaderWithID()
	l.mu.Lock()
	defer l.mu.Unlock()
	now := Leadership{ID: string(id), Address: string(address), Term: l.lib.raft().CurrentTerm()}
	now.Leader = now.ID == l.id && l.lib.leads()
	now.Ready = now.Leader && l.ready == now.Term
	now.Interim = now.Leader && l.leadsLast && l.settled != now.Term
	if now != l.now {
		l.now = now
		close(l.changed)
		l.changed = make(chan struct{})
	}
}

func (l *leaderTracker) setReady(term uint64) {
	l.mu.Lock()
	l.ready = term
	l.mu.Unlock()
	l.refresh()
}

// settleTerm ends Leadership.Interim for the rest of a term.
func (l *leaderTracker) settleTerm(term uint64) {
	l.mu.Lock()
	l.settled = term
	l.mu.Unlock()
	l.refresh()
}

// run follows the elections until the store closes.
func (l *leaderTracker) run() {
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
	l.lib.raft().RegisterObserver(observer)
	defer l.lib.raft().DeregisterObserver(observer)
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		l.refresh()
		select {
		case leads := <-l.elected:
			l.setReady(0)
			if leads {
				l.transport.ForgetAcks()
				l.becomeReady()
			}
		case <-observations:
		case <-ticker.C:
			l.transport.ForgetFormerMembers()
		case <-l.life.ctx.Done():
			return
		}
	}
}

// becomeReady commits and applies an empty entry of the new term. All acknowledged writes precede
// it in the log.
func (l *leaderTracker) becomeReady() {
	for l.life.ctx.Err() == nil && l.lib.leads() {
		l.refresh()
		term := l.lib.raft().CurrentTerm()
		err := l.lib.raft().Apply(newEntry(nil), l.timeouts.Request).Error()
		switch {
		case err == nil && l.lib.raft().CurrentTerm() == term:
			l.setReady(term)
			return
		case err != nil && !errors.Is(err, raft.ErrEnqueueTimeout):
			l.log.Warn("commit as the new leader failed", "err", err)
			return // leadership is lost, and l.elected reports it
		}
	}
}

// peer returns the connections to the leader.
func (l *leaderTracker) peer() (*raftnet.Peer, error) {
	address, id := l.lib.raft().LeaderWithID()
	switch string(id) {
	case "":
		return nil, apierr.Unavailable("no leader is known: a majority of the members must be up and reachable")
	case l.id:
		return nil, errNotLeader // no longer, or not yet
	}
	return l.transport.Peer(string(id), string(address))
}

// whileLeads returns a context that is also canceled when the given member no longer leads.
func (l *leaderTracker) whileLeads(ctx context.Context, id string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	now, changed := l.current()
	if now.ID != "" && now.ID != id {
		cancel()
		return ctx, cancel
	}
	l.life.spawn(func() {
		for {
			if !wake.Wait(ctx, changed, nil) {
				return
			}
			now, changed = l.current()
			if now.ID != id {
				cancel()
				return
			}
		}
	})
	return ctx, cancel
}
