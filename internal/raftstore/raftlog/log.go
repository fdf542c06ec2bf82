package raftlog

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/wherry-project/wherry/internal/base/writable"
)

// Entry is one entry of the log.
type Entry struct {
	Index, Term uint64
	Type        uint8
	Data        []byte
}

var (
	// ErrNotFound means that the log does not contain an entry.
	ErrNotFound = errors.New("not in the log")
	// ErrDamaged means that synced data is no longer intact.
	ErrDamaged = errors.New("the log is damaged")
	// ErrNewer means that a newer version wrote the log.
	ErrNewer = errors.New("the log was written by a newer version")
	// ErrGap means that an entry does not directly follow the last entry.
	ErrGap = errors.New("the entry does not follow the last one")
	// ErrClosed means that the log has been closed.
	ErrClosed = errors.New("the log is closed")
	// ErrFull means that the disk is full. Nothing was written.
	ErrFull = errors.New("no room on the disk for the log")
)

// Options configure a log; zero fields have defaults.
type Options struct {
	// SegmentBytes is the size of a segment: 8 MiB. A batch that would not fit gets a larger
	// segment.
	SegmentBytes int64
	// Must makes Open fail if the log does not exist, so that a lost log is not mistaken for a new
	// log.
	Must bool
}

// Log is an open log. Entries may be read while other entries are written. An entry never moves on
// disk; its offset takes four bytes of memory.
type Log struct {
	fs      FS
	dir     string
	options Options
	lock    io.Closer

	// removing is held while segments are removed. Lock it before writing.
	removing sync.Mutex
	// writing is held while the log is changed.
	writing sync.Mutex
	buffer  []byte
	spare   File // preallocated file for the next segment; it stays on the disk when the log is closed
	// dirty is set if there may be data after the end of the current segment; the next write then
	// starts a new segment.
	dirty  bool
	broken error
	closed bool
	full   atomic.Bool

	// syncing is held during a sync.
	syncing sync.Mutex

	mu          sync.RWMutex // guards the fields below; not held during disk operations other than reads
	segments    []*segment
	first, last uint64 // 0 if there are no entries
}

// DiskFull reports whether an error means that the disk is full.
func DiskFull(err error) bool { return writable.Full(err) }

// full wraps an error in ErrFull if it means that the disk is full. The caller guarantees that
// nothing was written.
func full(err error) error {
	if DiskFull(err) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// current returns the segment to which entries are written. The caller holds l.mu.
func (l *Log) current() *segment { return l.segments[len(l.segments)-1] }

// target returns the current segment and how much of it is synced, or nil if there is no segment.
// It takes l.mu, because the removal of old segments and the end of a sync change these fields
// without holding l.writing.
func (l *Log) target() (s *segment, synced int64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.segments) == 0 {
		return nil, 0
	}
	s = l.current()
	return s, s.synced
}

// First returns the index of the first entry, or 0 if there is none.
func (l *Log) First() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first
}

// Last returns the index of the last entry, or 0 if there is none.
func (l *Log) Last() uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last
}

// Full reports whether there is no room for the next segment. Entries that fit into the current
// segment can still be appended.
func (l *Log) Full() bool { return l.full.Load() }

// Room returns the bytes that are left in the current segment, and the size of a segment.
func (l *Log) Room() (left, segment int64) {
	l.writing.Lock()
	defer l.writing.Unlock()
	if s, _ := l.target(); !l.dirty {
		left = s.room - s.end
	}
	return left, l.options.SegmentBytes
}

// Get reads an entry.
func (l *Log) Get(index uint64) (Entry, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if index < l.first || index > l.last || index == 0 {
		return Entry{}, fmt.Errorf("entry %d: %w", index, ErrNotFound)
	}
	for i := len(l.segments) - 1; i >= 0; i-- {
		s := l.segments[i]
		at, until, ok := s.find(index)
		if !ok {
			continue
		}
		b := make([]byte, until-at)
		if _, err := s.file.ReadAt(b, at); err != nil {
			return Entry{}, fmt.Errorf("read entry %d: %w", index, err)
		}
		r, ok := readRecord(b, s.mark)
		if !ok || r.entry.Index != index || r.kind != kindEntry {
			return Entry{}, fmt.Errorf("%s: %w: entry %d at byte %d is incomplete", s.name, ErrDamaged, index, at)
		}
		return r.entry, nil
	}
	return Entry{}, fmt.Errorf("entry %d: %w", index, ErrNotFound)
}

// Close syncs all writes and closes the files.
func (l *Log) Close() error {
	l.removing.Lock()
	defer l.removing.Unlock()
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.closed {
		return nil
	}
	var err error
	if l.broken == nil {
		if err = l.sync(); err == nil {
			err = l.closeRecord()
		}
	}
	l.closed = true
	return errors.Join(err, l.release())
}

// closeRecord records that all data before it was synced, so that damage to it can be detected.
func (l *Log) closeRecord() error {
	s, _ := l.target()
	if l.dirty || s.end+recordSize(0) > s.room || s.end == headBytes {
		return nil // not worth a new segment
	}
	err := l.put(recordSize(0), func(s *segment, synced uint32) {
		l.buffer = appendRecord(l.buffer, s.mark, synced, kindClosed, Entry{})
	}, func(*segment, int64) {})
	if err != nil {
		return err
	}
	return l.sync()
}

// release closes all files.
func (l *Log) release() error {
	var err error
	for _, s := range l.segments {
		err = errors.Join(err, s.file.Close())
	}
	if l.spare != nil {
		err = errors.Join(err, l.spare.Close())
		l.spare = nil
	}
	if l.lock != nil {
		err = errors.Join(err, l.lock.Close())
	}
	return err
}
