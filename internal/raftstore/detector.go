package raftstore

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// detector makes this replica's Raft notice early that its leader has failed. The library checks
// only at random times, up to three heartbeat timeouts apart, and a follower that has not noticed
// yet denies pre-votes, so an election would wait for the slowest member of a majority. Therefore
// detector gives each follower its own, staggered deadline. The deadline is the lease if the
// leader's connections are closed (its process was killed), and otherwise the heartbeat timeout. A
// leader that is merely slow keeps its connections, and therefore stays leader.
type detector struct {
	s    *Store
	wake wake.Signal

	mu     sync.Mutex
	opened map[string]int // append streams by the member that opened them

	reloadMu sync.Mutex // serializes changes to the library's configuration
}

func newDetector(s *Store) *detector {
	return &detector{s: s, wake: wake.New(), opened: map[string]int{}}
}

// stream records that a member has opened an append stream. The caller calls ended when it closes.
func (a *detector) stream(id string) (ended func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.opened[id]++
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.opened[id]--
		if a.opened[id] > 0 {
			return
		}
		delete(a.opened, id)
		a.wake.Send()
	}
}

func (a *detector) connected(id string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.opened[id] > 0
}

// stagger is the delay between the checks of two followers, so that their elections do not collide.
const stagger = 20 * time.Millisecond

// silence returns how long the leader may be silent before this follower starts an election, or 0
// if this replica must not start an election.
func (a *detector) silence(leader raft.ServerID) time.Duration {
	f := a.s.raft.GetConfiguration()
	if f.Error() != nil || leader == "" {
		return 0
	}
	var voters []string
	for _, m := range f.Configuration().Servers {
		if m.Suffrage == raft.Voter && m.ID != leader {
			voters = append(voters, string(m.ID))
		}
	}
	slices.Sort(voters)
	rank := slices.Index(voters, a.s.cfg.ID)
	if rank < 0 {
		return 0
	}
	delay := time.Duration(rank) * stagger
	if a.s.cfg.LeadLast {
		// A follower denies pre-votes until it has noticed the failure. So this replica notices first, and asks last:
		// see preVoteDelay.
		delay = -stagger / 2
	}
	own := a.s.cfg.Timeouts
	if a.connected(string(leader)) {
		return own.Heartbeat*5/4 + delay
	}
	return own.Lease + stagger/2 + delay
}

// run monitors the leader until the store closes.
func (a *detector) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		wait := a.s.cfg.Timeouts.Lease
		_, leader := a.s.raft.LeaderWithID()
		if limit := a.silence(leader); limit > 0 && a.s.raft.State() == raft.Follower {
			wait = limit - time.Since(a.s.raft.LastContact())
			if wait <= 0 {
				a.checkLeader(leader)
				wait = a.s.cfg.Timeouts.Lease
			}
		}
		timer.Reset(wait)
		if !wake.Wait(a.s.ctx, a.wake, timer.C) {
			return
		}
	}
}

// checkLeader makes the library check the leader now: the library checks whenever its heartbeat
// timeout is shortened.
func (a *detector) checkLeader(leader raft.ServerID) {
	set := func(d time.Duration) bool {
		err := a.reload(func(r *raft.ReloadableConfig) { r.HeartbeatTimeout = d })
		if err != nil {
			a.s.log.Warn("change heartbeat timeout failed", "err", err)
		}
		return err == nil
	}
	if !set(a.s.cfg.Timeouts.Lease) {
		return
	}
	// The library has checked once it no longer follows that leader.
	timer := time.NewTimer(a.s.cfg.Timeouts.Lease)
	defer timer.Stop()
	for looked := false; !looked; {
		_, changed := a.s.Leadership()
		if _, now := a.s.raft.LeaderWithID(); now != leader {
			break
		}
		select {
		case <-changed:
		case <-timer.C:
			looked = true
		case <-a.s.ctx.Done():
			looked = true
		}
	}
	set(a.s.cfg.Timeouts.Heartbeat)
}

// reload changes a part of the library's configuration.
func (a *detector) reload(change func(*raft.ReloadableConfig)) error {
	a.reloadMu.Lock()
	defer a.reloadMu.Unlock()
	r := a.s.raft.ReloadableConfig()
	change(&r)
	return a.s.raft.ReloadConfig(r)
}
