package raftnet

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/gen/internalv1"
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

// healthTracker knows which members answer heartbeats, and what they say about themselves.
type healthTracker struct {
	mu      sync.Mutex
	members map[string]*peerHealth
}

// entryLocked returns a member's entry, which it creates if needed.
func (h *healthTracker) entryLocked(id string) *peerHealth {
	p := h.members[id]
	if p == nil {
		p = &peerHealth{}
		h.members[id] = p
	}
	return p
}

// recordHeartbeat records the result of a heartbeat.
func (h *healthTracker) recordHeartbeat(id string, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.entryLocked(id)
	switch {
	case err != nil && p.away == nil:
		p.away = make(chan struct{})
	case err == nil && p.away != nil:
		close(p.away)
		p.away = nil
	}
}

// recordFitness records the Fitness in a member's answer.
func (h *healthTracker) recordFitness(id string, m *internalv1.AppendResponse) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.entryLocked(id).fitness = Fitness{LeadsLast: m.GetLeadsLast(), DiskFull: m.GetDiskFull()}
}

func (h *healthTracker) waitBegins(id string) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.members[id]
	if p == nil || p.away == nil {
		return nil
	}
	p.waiting++
	return p.away
}

func (h *healthTracker) waitEnds(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.members[id].waiting--
}

// of returns a copy of a member's state. An unknown member is not away.
func (h *healthTracker) of(id string) peerHealth {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.members[id]; p != nil {
		return *p
	}
	return peerHealth{}
}

// forget discards the members that gone selects, except while a request waits for one: waitEnds needs its entry.
func (h *healthTracker) forget(gone func(id string) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.members, func(id string, p *peerHealth) bool { return gone(id) && p.waiting == 0 })
}

// awaitBack delays a request until the member answers heartbeats again. The library soon retries
// heartbeats, but it retries entries and snapshots with exponential back-off, up to every ten
// seconds, and a returning member would be useless for that long. awaitBack gives up when the
// member has been removed or moved, or when this replica no longer leads in the request's term.
func (t *Transport) awaitBack(id raft.ServerID, target raft.ServerAddress, term uint64) error {
	back := t.health.waitBegins(string(id))
	if back == nil {
		return nil
	}
	defer t.health.waitEnds(string(id))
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

// WaitsFor reports whether requests wait for a member to return.
func (t *Transport) WaitsFor(id string) bool { return t.health.of(id).waiting > 0 }

// IsAway reports whether a member's last heartbeat went unanswered.
func (t *Transport) IsAway(id string) bool { return t.health.of(id).away != nil }

// wanted reports whether to keep waiting for an unreachable member: this replica leads in the given
// term, and the member is still listed at the given address.
func (t *Transport) wanted(id raft.ServerID, address raft.ServerAddress, term uint64) bool {
	r := t.replica.Raft()
	leadsInTerm := r != nil && r.State() == raft.Leader && r.CurrentTerm() == term
	return leadsInTerm && slices.ContainsFunc(t.servers(), func(s raft.Server) bool { return s.ID == id && s.Address == address })
}
