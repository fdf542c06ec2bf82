package raftnet

import (
	"context"
	"fmt"
	"maps"
	"sync"

	"github.com/hashicorp/raft"
)

// ForgetAcks clears the acknowledgements at the start of a leadership: followers may have lost
// entries since.
func (t *Transport) ForgetAcks() { t.acks.forget(func(string) bool { return true }) }

// WaitAcked waits until a follower has confirmed that it has an entry.
func (t *Transport) WaitAcked(ctx context.Context, id string, index uint64) error {
	return t.acks.wait(ctx, id, index)
}

// ackTracker knows which entries the followers have confirmed.
type ackTracker struct {
	mu      sync.Mutex
	acked   map[string]uint64 // the last entry that each follower has confirmed
	waiting []*ackWait
}

// ackWait is a caller of WaitAcked.
type ackWait struct {
	id    string
	index uint64
	done  chan struct{}
}

// record notes that a follower has all entries of a request.
func (a *ackTracker) record(id string, req *raft.AppendEntriesRequest) {
	index := req.PrevLogEntry + uint64(len(req.Entries))
	a.mu.Lock()
	defer a.mu.Unlock()
	if index <= a.acked[id] {
		return
	}
	a.acked[id] = index
	rest := a.waiting[:0]
	for _, w := range a.waiting {
		if w.id == id && w.index <= index {
			close(w.done)
		} else {
			rest = append(rest, w)
		}
	}
	clear(a.waiting[len(rest):])
	a.waiting = rest
}

// last returns the last entry that a follower has confirmed, or 0.
func (a *ackTracker) last(id string) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.acked[id]
}

// forget discards the acknowledgements of the members that gone selects.
func (a *ackTracker) forget(gone func(id string) bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.acked, func(id string, _ uint64) bool { return gone(id) })
}

func (a *ackTracker) wait(ctx context.Context, id string, index uint64) error {
	a.mu.Lock()
	if a.acked[id] >= index {
		a.mu.Unlock()
		return nil
	}
	w := &ackWait{id, index, make(chan struct{})}
	a.waiting = append(a.waiting, w)
	a.mu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, other := range a.waiting {
		if other == w {
			a.waiting = append(a.waiting[:i], a.waiting[i+1:]...)
			break
		}
	}
	return fmt.Errorf("member %s has entry %d of %d: %w", id, a.acked[id], index, ctx.Err())
}
