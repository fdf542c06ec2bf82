package raftdisk

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// logBelow is the log on disk.
type logBelow interface {
	FirstIndex() (uint64, error)
	LastIndex() (uint64, error)
	GetLog(index uint64, l *raft.Log) error
	DeleteRange(first, last uint64) error
	// write appends entries. They survive a power failure only after a sync.
	write(logs []*raft.Log) error
	sync() error
	// syncs reports whether sync does anything. If not, write already syncs.
	syncs() bool
	// full, room and prepare are like the methods of raftlog.Log.
	full() bool
	room() (left, segment int64)
	prepare()
	// follows reports whether the log requires consecutive indexes.
	follows() bool
}

// Log is the log as Raft sees it. StoreLogs writes entries immediately and syncs them in the
// background, many with one sync, so that Raft can send them to the followers while this disk is
// busy. The library therefore considers an entry stored before it is durable. Three actions must
// wait until the entry is durable (see Wait): applying the entry, announcing a commit to others,
// and confirming to a leader that the entry is stored here.
//
// The newest entries stay in memory, limited by size and number.
type Log struct {
	// Failed, if set, is called when a sync fails. Leads, if set, reports whether this member leads.
	// Watch, if set, is called before each write or sync of the disk, and the returned function after
	// it. Set them before Raft uses the log.
	Failed func(error)
	Leads  func() bool
	Watch  func(sync bool) (done func())

	below logBelow

	mu    sync.Mutex
	cache map[uint64]*raft.Log
	first uint64 // lowest index in cache, which has no gaps
	next  uint64
	bytes int
	// written and entries count the bytes and entries since the last snapshot.
	written, entries uint64

	kick  wake.Signal
	ended chan struct{}
	stop  chan struct{}

	waitMu  sync.Mutex
	pending []pendingWrite // not synced yet, in order
	writes  uint64         // number of writes so far
	moved   chan struct{}  // closed when pending shrinks or broken is set
	broken  error
}

// pendingWrite is a write of entries, from index first on, that has not been synced yet.
type pendingWrite struct {
	first, number uint64
	// counted is set if the library counts these entries as stored here when it determines a
	// majority. It does so while this member leads.
	counted bool
}

const (
	cacheBytes = 1 << 20
	cacheLogs  = 1024
	// entryCost is the estimated overhead of an entry besides its data.
	entryCost = 128
)

// newLog creates the store for a log that already holds the given number of entries and bytes.
func newLog(below logBelow, entries, bytes uint64) *Log {
	s := &Log{
		below: below, cache: map[uint64]*raft.Log{}, entries: entries, written: bytes,
		kick: wake.New(), ended: make(chan struct{}), stop: make(chan struct{}), moved: make(chan struct{}),
	}
	go s.syncLoop()
	return s
}

// close syncs all writes and stops the sync loop.
func (s *Log) close() error {
	close(s.stop)
	<-s.ended
	s.waitMu.Lock()
	defer s.waitMu.Unlock()
	return s.broken
}

// syncLoop syncs after every write; writes made during a sync share the next one.
func (s *Log) syncLoop() {
	defer close(s.ended)
	for {
		select {
		case <-s.kick:
			s.sync()
		case <-s.stop:
			s.sync()
			return
		}
	}
}

func (s *Log) sync() {
	s.waitMu.Lock()
	number := s.writes
	broken := s.broken
	s.waitMu.Unlock()
	if broken != nil {
		return
	}
	done := s.begin(s.below.syncs())
	err := s.below.sync()
	done()
	if err != nil {
		s.fail(fmt.Errorf("log storage failed: %w", err))
		return
	}
	s.waitMu.Lock()
	defer s.waitMu.Unlock()
	n := 0
	for n < len(s.pending) && s.pending[n].number <= number {
		n++
	}
	s.pending = append(s.pending[:0], s.pending[n:]...)
	close(s.moved)
	s.moved = make(chan struct{})
}

// begin is called before a write or a sync of the disk, and done after it.
func (s *Log) begin(sync bool) (done func()) {
	if s.Watch == nil {
		return func() {}
	}
	return s.Watch(sync)
}

// fail records a disk error, which may concern another file than the log. From then on, the log
// accepts no entries and reports no entry as durable.
func (s *Log) fail(err error) {
	s.waitMu.Lock()
	first := s.broken == nil
	if first {
		s.broken = err
		close(s.moved)
		s.moved = make(chan struct{})
	}
	s.waitMu.Unlock()
	if first && s.Failed != nil {
		s.Failed(err)
	}
}

// Durable returns the index up to which all entries of this replica survive a power failure.
func (s *Log) Durable() uint64 {
	s.waitMu.Lock()
	defer s.waitMu.Unlock()
	from := uint64(math.MaxUint64) // lowest index not synced; a later write may replace entries of an earlier write
	for _, p := range s.pending {
		from = min(from, p.first-1)
	}
	return from
}

// WaitCommitted waits until the entries up to an index that the library counted towards a majority
// are synced here. A follower does not wait, because the leader has waited before it announced the
// commit.
func (s *Log) WaitCommitted(index uint64) error { return s.waitFor(nil, index, true) }

// Wait waits until all entries up to an index survive a power failure here, or until up is closed.
func (s *Log) Wait(up <-chan struct{}, index uint64) error { return s.waitFor(up, index, false) }

func (s *Log) waitFor(up <-chan struct{}, index uint64, onlyCounted bool) error {
	var until uint64 // the last write that matters
	for first := true; ; first = false {
		s.waitMu.Lock()
		if first {
			for _, p := range s.pending {
				if onlyCounted && !p.counted {
					continue
				}
				if p.first <= index {
					until = p.number
				}
			}
		}
		moved := s.moved
		err := s.broken
		done := len(s.pending) == 0 || s.pending[0].number > until
		s.waitMu.Unlock()
		if done || err != nil {
			return err
		}
		select {
		case <-moved:
		case <-up:
			return context.Canceled
		}
	}
}

// waitAll waits until everything written so far survives a power failure.
func (s *Log) waitAll() error { return s.Wait(nil, math.MaxUint64) }

// Full reports whether the disk has no room for the next segment; Prepare checks again.
func (s *Log) Full() bool { return s.below.full() }

// Room returns the bytes that are left in the current segment, and the size of a segment.
func (s *Log) Room() (left, segment int64) { return s.below.room() }

// Prepare checks the free space again and preallocates room for the next entries.
func (s *Log) Prepare() { s.below.prepare() }

// FirstIndex implements raft.LogStore.
func (s *Log) FirstIndex() (uint64, error) { return s.below.FirstIndex() }

// LastIndex implements raft.LogStore.
func (s *Log) LastIndex() (uint64, error) { return s.below.LastIndex() }

// IsMonotonic implements raft.MonotonicLogStore.
func (s *Log) IsMonotonic() bool { return s.below.follows() }

// StoreLog implements raft.LogStore.
func (s *Log) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It returns only after a sync if the entries include a
// membership change, because the library acts on such a change immediately.
func (s *Log) StoreLogs(logs []*raft.Log) error {
	s.waitMu.Lock()
	err := s.broken
	s.waitMu.Unlock()
	if err != nil {
		return err
	}
	done := s.begin(!s.below.syncs())
	err = s.below.write(logs)
	done()
	if err != nil {
		return s.failUnlessFull(fmt.Errorf("append to the log: %w", err))
	}
	s.toSync(logs)
	atOnce := false
	s.mu.Lock()
	for _, l := range logs {
		s.keepLocked(l)
		s.written += uint64(len(l.Data) + entryCost)
		s.entries++
		atOnce = atOnce || l.Type == raft.LogConfiguration
	}
	s.mu.Unlock()
	if atOnce {
		return s.waitAll()
	}
	return nil
}

// toSync records entries that have to be synced, and wakes the sync loop.
func (s *Log) toSync(logs []*raft.Log) {
	s.waitMu.Lock()
	s.writes++
	counted := s.Leads != nil && s.Leads()
	s.pending = append(s.pending, pendingWrite{logs[0].Index, s.writes, counted})
	for i := range s.pending {
		s.pending[i].counted = s.pending[i].counted || counted // the leader counts all earlier entries as well
	}
	s.waitMu.Unlock()
	s.kick.Send() // the pending sync covers this write too
}

func (s *Log) keepLocked(l *raft.Log) {
	if l.Index != s.next {
		s.dropLocked()
		s.first = l.Index
		s.next = l.Index
	}
	s.cache[l.Index] = l
	s.next++
	s.bytes += len(l.Data) + entryCost
	for s.cacheFullLocked() && s.first < s.next-1 { // the newest entry stays, however large
		s.bytes -= len(s.cache[s.first].Data) + entryCost
		delete(s.cache, s.first)
		s.first++
	}
}

func (s *Log) cacheFullLocked() bool { return s.bytes > cacheBytes || len(s.cache) > cacheLogs }

func (s *Log) dropLocked() {
	clear(s.cache)
	s.first = 0
	s.next = 0
	s.bytes = 0
}

// GetLog implements raft.LogStore.
func (s *Log) GetLog(index uint64, l *raft.Log) error {
	s.mu.Lock()
	cached := s.cache[index]
	s.mu.Unlock()
	if cached != nil {
		*l = *cached
		return nil
	}
	err := s.below.GetLog(index, l)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || s.Failed == nil {
		return err
	}
	// The library panics if it cannot read an entry that must exist. Return an empty entry instead,
	// which has no effect: after fail, nothing is applied or sent.
	s.fail(fmt.Errorf("log storage failed: %w", err))
	*l = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// DeleteRange implements raft.LogStore.
func (s *Log) DeleteRange(first, last uint64) error {
	s.mu.Lock()
	if last >= s.first {
		s.dropLocked() // a conflicting suffix, or the whole log
	}
	s.mu.Unlock()
	if err := s.below.DeleteRange(first, last); err != nil {
		return s.failUnlessFull(fmt.Errorf("truncate the log: %w", err))
	}
	return nil
}

// failUnlessFull stops this replica on an error after which the log accepts no entries or its
// content is uncertain. It does not stop on a full disk, which is temporary, or on a gap, which is
// not a disk error.
func (s *Log) failUnlessFull(err error) error {
	if !raftlog.DiskFull(err) && !errors.Is(err, raftlog.ErrGap) {
		s.fail(fmt.Errorf("log storage failed: %w", err))
	}
	return err
}

// SinceSnapshot returns how much was written since the last call of Snapshotted.
func (s *Log) SinceSnapshot() (bytes, entries uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.written, s.entries
}

// Snapshotted records that a snapshot was made.
func (s *Log) Snapshotted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written = 0
	s.entries = 0
}
