package raftnet

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// peerHealth is the state of a member according to its heartbeats.
type peerHealth struct {
	// away is nil while the member answers heartbeats. Otherwise it is a channel that is closed
	// when the member answers again.
	away chan struct{}
	// waiting counts the requests that wait for away to be closed.
	waiting int
	fitness Fitness
}

// healthLocked returns a member's entry, which it creates if needed.
func (t *Transport) healthLocked(id string) *peerHealth {
	p := t.health[id]
	if p == nil {
		p = &peerHealth{}
		t.health[id] = p
	}
	return p
}

// recordHeartbeat records the result of a heartbeat.
func (t *Transport) recordHeartbeat(id string, err error) {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	p := t.healthLocked(id)
	switch {
	case err != nil && p.away == nil:
		p.away = make(chan struct{})
	case err == nil && p.away != nil:
		close(p.away)
		p.away = nil
	}
}

// awaitBack delays a request until the member answers heartbeats again. The library soon retries
// heartbeats, but it retries entries and snapshots with exponential back-off, up to every ten
// seconds, and a returning member would be useless for that long. awaitBack gives up when the
// member has been removed or moved, or when this replica no longer leads in the request's term.
func (t *Transport) awaitBack(id raft.ServerID, target raft.ServerAddress, term uint64) error {
	back := t.waitBegins(string(id))
	if back == nil {
		return nil
	}
	defer t.waitEnds(string(id))
	look := time.NewTicker(t.cfg.CallTimeout)
	defer look.Stop()
	for {
		select {
		case <-back:
			return nil
		case <-look.C:
			if !t.wanted(id, target, term) {
				return fmt.Errorf("member %s at %s is unreachable, and no longer waited for", id, target)
			}
		case <-t.ctx.Done():
			return ErrClosed
		}
	}
}

func (t *Transport) waitBegins(id string) <-chan struct{} {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	p := t.health[id]
	if p == nil || p.away == nil {
		return nil
	}
	p.waiting++
	return p.away
}

func (t *Transport) waitEnds(id string) {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	t.health[id].waiting--
}

// WaitsFor reports whether requests wait for a member to return.
func (t *Transport) WaitsFor(id string) bool {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	p := t.health[id]
	return p != nil && p.waiting > 0
}

// IsAway reports whether a member's last heartbeat went unanswered.
func (t *Transport) IsAway(id string) bool {
	t.healthMu.Lock()
	defer t.healthMu.Unlock()
	p := t.health[id]
	return p != nil && p.away != nil
}

// wanted reports whether to keep waiting for an unreachable member: this replica leads in the given
// term, and the member is still listed at the given address.
func (t *Transport) wanted(id raft.ServerID, address raft.ServerAddress, term uint64) bool {
	r := t.replica.Raft()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term &&
		slices.ContainsFunc(t.servers(), func(s raft.Server) bool { return s.ID == id && s.Address == address })
}
