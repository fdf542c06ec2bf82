package raftlog

import (
	"errors"
	"fmt"
)

// Write appends entries. The first entry must follow the log's last entry, unless the log is empty.
// The entries survive a power failure only after Sync. An error leaves the log unchanged, but
// unless it is ErrFull or ErrGap, the entries may be present when the log is opened again.
func (l *Log) Write(entries []Entry) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.write(entries)
}

// Sync makes all entries written before the call durable. If it fails, the log accepts no more
// entries, because the content of the disk is then unknown.
func (l *Log) Sync() error {
	err := l.sync()
	if err == nil {
		return nil
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.broken == nil {
		l.broken = fmt.Errorf("sync the log: %w", err)
	}
	return l.broken
}

func (l *Log) sync() error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	l.mu.RLock()
	s := l.current()
	end := l.current().end
	done := s.synced >= end
	l.mu.RUnlock()
	if done {
		return nil
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	l.setSynced(s, end)
	return nil
}

func (l *Log) setSynced(s *segment, end int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	s.synced = max(s.synced, end)
}

func (l *Log) check() error {
	if l.closed {
		return ErrClosed
	}
	return l.broken
}

// write appends entries. The caller holds l.writing.
func (l *Log) write(entries []Entry) error {
	if err := l.check(); err != nil {
		return err
	}
	if len(entries) == 0 {
		return nil
	}
	next := l.Last() + 1
	if next == 1 {
		next = entries[0].Index
	}
	need := int64(0)
	for _, e := range entries {
		if e.Index != next || e.Index == 0 {
			return fmt.Errorf("entry %d after entry %d: %w", e.Index, next-1, ErrGap)
		}
		next++
		need += recordSize(len(e.Data))
	}
	return l.put(need, func(s *segment, synced uint32) {
		for _, e := range entries {
			l.buffer = appendRecord(l.buffer, s.mark, synced, kindEntry, e)
		}
	}, func(s *segment, at int64) {
		for _, e := range entries {
			if l.last == 0 {
				l.first = e.Index
			}
			l.last = e.Index
			s.add(e.Index, at)
			at += recordSize(len(e.Data))
		}
	})
}

// maxBuffer is the largest buffer that is kept for the next batch.
const maxBuffer = 1 << 20

// put writes records to the current segment or a new segment, and then calls note, under l.mu, to
// update the index.
func (l *Log) put(need int64, encode func(*segment, uint32), note func(*segment, int64)) error {
	s, synced := l.target()
	if l.dirty || s.end+need > s.room {
		if err := l.rotate(need); err != nil {
			return fmt.Errorf("begin a segment of the log: %w", err)
		}
		s, synced = l.target()
	}
	at := s.end
	l.buffer = l.buffer[:0]
	encode(s, uint32(synced))
	_, err := s.file.WriteAt(l.buffer, at)
	if cap(l.buffer) > maxBuffer {
		l.buffer = nil
	}
	if err != nil {
		// Complete records may be on the disk. They would be valid at the next start unless a new
		// segment has been started before.
		l.dirty = true
		if DiskFull(err) {
			l.prepare()
		}
		return fmt.Errorf("write to the log: %w", err)
	}
	l.mu.Lock()
	note(s, at)
	s.end = at + need
	l.mu.Unlock()
	return nil
}

// prepare preallocates the next segment and updates l.full.
func (l *Log) prepare() {
	l.full.Store(errors.Is(l.prepareSpare(), ErrFull))
}

// Prepare checks again whether there is room for the next segment.
func (l *Log) Prepare() {
	l.writing.Lock()
	defer l.writing.Unlock()
	if l.check() == nil && l.full.Load() {
		l.prepare()
	}
}
