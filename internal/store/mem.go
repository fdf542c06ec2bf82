package store

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
)

// Limits bound the size of a Mem's ring and of commands; zero fields have defaults.
type Limits struct {
	// CommandBytes is the maximum size of an encoded command, and thus of an object: 1.5 MiB.
	CommandBytes int
	// RingEvents and RingBytes limit the ring of recent events: 32768 events, and 24 MiB of records
	// that are no longer current.
	RingEvents, RingBytes int
}

// WithDefaults returns the limits with defaults for the fields that are zero.
func (l Limits) WithDefaults() Limits {
	l.CommandBytes = cmp.Or(l.CommandBytes, 3<<19)
	l.RingEvents = cmp.Or(l.RingEvents, 32768)
	l.RingBytes = cmp.Or(l.RingBytes, 24<<20)
	return l
}

// Mem is the deterministic state that Raft replicates: a persistent tree of records and a ring of
// recent events. A snapshot is a root of the tree, created on demand. Snapshots of earlier
// revisions in the ring are built by undoing events from a later root.
type Mem struct {
	codec  *api.Codec
	words  *words
	opener *opener

	frozen atomic.Pointer[Snapshot] // snapshot of the current revision, or nil

	mu      sync.RWMutex // write-locked by Apply and Restore
	live    state
	ring    ring
	waiters waiters // callers waiting for a revision
	parked  parked  // watches that have read all events

	pastMu sync.Mutex
	past   []*Snapshot // recently requested old snapshots, most recent last
}

// pastSnapshots is the number of snapshots of earlier revisions that are cached.
const pastSnapshots = 16

// NewMem returns an empty state at revision 0.
func NewMem(codec *api.Codec, limits Limits) *Mem {
	limits = limits.WithDefaults()
	return &Mem{
		codec:  codec,
		words:  newWords(),
		live:   newState(),
		ring:   ring{maxEvents: limits.RingEvents, maxBytes: limits.RingBytes},
		parked: newParked(),
	}
}

// Apply executes a command atomically and returns its revision, or a *CompareError if a condition does not
// hold, or a *LimitError if a counter would exceed its limit. A command that only checks conditions creates
// no revision and returns the current revision. The command's records must not be modified afterwards.
func (m *Mem) Apply(c Command) (revision uint64, err error) {
	if err := c.valid(); err != nil {
		return 0, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var held [8]*api.Record
	current := held[:0]
	writes := false
	var sums map[api.Key]*api.Record // the results of Add
	for _, change := range c.Changes {
		old := m.live.get(change.Key)
		if !meets(change, old) {
			e := &CompareError{Key: change.Key}
			if old != nil {
				e.Current = old.Revision
			}
			return 0, e
		}
		if change.Op == Add {
			sum, err := change.add(old)
			if err != nil {
				return 0, err
			}
			if sums == nil {
				sums = map[api.Key]*api.Record{}
			}
			sums[change.Key] = sum
		}
		current = append(current, old)
		writes = writes || change.Op != Check
	}
	if !writes {
		return m.live.revision, nil
	}
	m.frozen.Store(nil)
	m.live.revision++
	for i, change := range c.Changes {
		if change.Op == Add {
			change.Record = sums[change.Key]
		}
		m.change(change, current[i])
	}
	m.waiters.reached(m.live.revision)
	return m.live.revision, nil
}

// change executes one change. The caller holds m.mu.
func (m *Mem) change(change Change, old *api.Record) {
	e := Event{Revision: m.live.revision, Old: old}
	switch change.Op {
	case Put, Add:
		r := *change.Record
		r.Revision = m.live.revision
		e.New = &r
		m.live.put(&r, old)
	case Delete:
		m.live.delete(old)
	default:
		return
	}
	m.ring.add(e)
	m.parked.wake(e, m.ring.next-1)
}

// Jump advances the state to a later revision without changing any record. Watches expire. Jump is
// for a restored state, whose lost revisions clients may have seen. Never call it on a replicated
// state.
func (m *Mem) Jump(revision uint64) {
	m.pastMu.Lock()
	defer m.pastMu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if revision <= m.live.revision {
		return
	}
	m.past = nil
	m.frozen.Store(nil)
	m.live.revision = revision
	m.ring.reset(revision)
	m.parked.wakeAll()
	m.waiters.reached(revision)
}

// Compact discards the history before a revision, as if the ring had overflowed. The state at that revision stays
// readable, and a watch can start from it.
func (m *Mem) Compact(revision uint64) {
	m.pastMu.Lock()
	defer m.pastMu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ring.compact(revision)
	m.past = slices.DeleteFunc(m.past, func(s *Snapshot) bool { return s.Revision() < m.ring.floor })
}

// Revision returns the revision of the last command applied.
func (m *Mem) Revision() uint64 {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.live.revision
}

// Level returns the cluster's level.
func (m *Mem) Level() level.Level {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.live.level
}

// Snapshot returns the current state.
func (m *Mem) Snapshot() *Snapshot {
	if s := m.frozen.Load(); s != nil {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.snapshotLocked()
}

func (m *Mem) snapshotLocked() *Snapshot {
	if s := m.frozen.Load(); s != nil {
		return s
	}
	s := &Snapshot{state: m.live.freeze(), codec: m.codec, opener: m.opener}
	m.frozen.Store(s)
	return s
}

// SnapshotAt returns the state at a revision. The error is of kind apierr Expired if the ring no
// longer reaches back to the revision, and Timeout if the revision does not exist yet.
func (m *Mem) SnapshotAt(revision uint64) (*Snapshot, error) {
	base := m.Snapshot()
	if revision > base.Revision() {
		return nil, tooNew(revision, base.Revision())
	}
	m.pastMu.Lock()
	defer m.pastMu.Unlock()
	for i, s := range m.past {
		if s.Revision() == revision && m.reaches(revision) {
			m.past = append(slices.Delete(m.past, i, i+1), s)
			return s, nil
		}
		if s.Revision() > revision && s.Revision() < base.Revision() {
			base = s
		}
	}
	if revision == base.Revision() {
		return base, nil
	}
	events, err := m.between(revision, base.Revision())
	if err != nil {
		return nil, err
	}
	st := base.state.thaw()
	for _, e := range slices.Backward(events) {
		st.undo(e)
	}
	st.revision = revision
	s := &Snapshot{state: st.freeze(), codec: m.codec, opener: m.opener}
	if len(m.past) == pastSnapshots {
		m.past = slices.Delete(m.past, 0, 1)
	}
	m.past = append(m.past, s)
	return s, nil
}

func (m *Mem) reaches(revision uint64) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return revision >= m.ring.floor
}

// between returns the events after the first revision, up to and including the second.
func (m *Mem) between(after, to uint64) ([]Event, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if after < m.ring.floor {
		return nil, tooOld(after, m.ring.floor)
	}
	var events []Event
	for n, end := m.ring.after(after), m.ring.after(to); n < end; n++ {
		events = append(events, *m.ring.at(n))
	}
	return events, nil
}

func tooOld(revision, floor uint64) error {
	return apierr.Expired("too old resource version: %d (%d)", revision, floor)
}

func tooNew(revision, current uint64) error {
	return apierr.New(apierr.ErrTimeout, "Too large resource version: %d, current: %d", revision, current)
}

// waiter is a caller that waits for a revision.
type waiter struct {
	revision uint64
	done     chan struct{}
	at       int // index in the heap, or -1 once removed
}

// waiters is a heap ordered by revision, lowest first.
type waiters []*waiter

func (w waiters) Len() int           { return len(w) }
func (w waiters) Less(i, j int) bool { return w[i].revision < w[j].revision }
func (w waiters) Swap(i, j int) {
	w[i], w[j] = w[j], w[i]
	w[i].at = i
	w[j].at = j
}

// Push implements heap.Interface.
func (w *waiters) Push(x any) { x.(*waiter).at = len(*w); *w = append(*w, x.(*waiter)) }

// Pop implements heap.Interface.
func (w *waiters) Pop() any {
	last := len(*w) - 1
	x := (*w)[last]
	x.at = -1
	(*w)[last] = nil
	*w = (*w)[:last]
	return x
}

func (w *waiters) reached(revision uint64) {
	for len(*w) > 0 && (*w)[0].revision <= revision {
		close(heap.Pop(w).(*waiter).done)
	}
}

// Wait blocks until the state has reached a revision. If ctx ends first, it returns an error of
// kind apierr Timeout.
func (m *Mem) Wait(ctx context.Context, revision uint64) error {
	if s := m.frozen.Load(); s != nil && s.Revision() >= revision {
		return nil
	}
	m.mu.Lock()
	current := m.live.revision
	if current >= revision {
		m.mu.Unlock()
		return nil
	}
	w := &waiter{revision: revision, done: make(chan struct{})}
	heap.Push(&m.waiters, w)
	m.mu.Unlock()
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.at < 0 {
		return nil
	}
	heap.Remove(&m.waiters, w.at)
	return tooNew(revision, m.live.revision)
}
