package raftstore

import (
	"log/slog"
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
	id        string
	leadsLast bool
	timeouts  Timeouts
	log       *slog.Logger
	life      *lifetime
	lib       *library
	lead      *leaderTracker
	wake      wake.Signal

	mu     sync.Mutex
	opened map[string]int // append streams by the member that opened them
}

// stream records that a member has opened an append stream. The caller calls ended when it closes.
func (d *detector) stream(id string) (ended func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opened[id]++
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.opened[id]--
		if d.opened[id] > 0 {
			return
		}
		delete(d.opened, id)
		d.wake.Send()
	}
}

func (d *detector) connected(id string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.opened[id] > 0
}

// stagger is the delay between the checks of two followers, so that their elections do not collide.
const stagger = 20 * time.Millisecond

// silence returns how long the leader may be silent before this follower starts an election, or 0
// if this replica must not start an election.
func (d *detector) silence(leader raft.ServerID) time.Duration {
	f := d.lib.raft().GetConfiguration()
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
	rank := slices.Index(voters, d.id)
	if rank < 0 {
		return 0
	}
	delay := time.Duration(rank) * stagger
	if d.leadsLast {
		// A follower denies pre-votes until it has noticed the failure. So this replica notices first, and asks last:
		// see preVoteDelay.
		delay = -stagger / 2
	}
	own := d.timeouts
	if d.connected(string(leader)) {
		return own.Heartbeat*5/4 + delay
	}
	return own.Lease + stagger/2 + delay
}

// run monitors the leader until the store closes.
func (d *detector) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		wait := d.timeouts.Lease
		_, leader := d.lib.raft().LeaderWithID()
		if limit := d.silence(leader); limit > 0 && d.lib.raft().State() == raft.Follower {
			wait = limit - time.Since(d.lib.raft().LastContact())
			if wait <= 0 {
				d.checkLeader(leader)
				wait = d.timeouts.Lease
			}
		}
		timer.Reset(wait)
		if !wake.Wait(d.life.ctx, d.wake, timer.C) {
			return
		}
	}
}

// checkLeader makes the library check the leader now: the library checks whenever its heartbeat
// timeout is shortened.
func (d *detector) checkLeader(leader raft.ServerID) {
	set := func(timeout time.Duration) bool {
		err := d.lib.reload(func(r *raft.ReloadableConfig) { r.HeartbeatTimeout = timeout })
		if err != nil {
			d.log.Warn("change heartbeat timeout failed", "err", err)
		}
		return err == nil
	}
	if !set(d.timeouts.Lease) {
		return
	}
	// The library has checked once it no longer follows that leader.
	timer := time.NewTimer(d.timeouts.Lease)
	defer timer.Stop()
	for looked := false; !looked; {
		_, changed := d.lead.current()
		if _, now := d.lib.raft().LeaderWithID(); now != leader {
			break
		}
		select {
		case <-changed:
		case <-timer.C:
			looked = true
		case <-d.life.ctx.Done():
			looked = true
		}
	}
	set(d.timeouts.Heartbeat)
}
