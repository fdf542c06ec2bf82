package raftlog

import (
	"fmt"
	"path/filepath"
)

// truncateIndex removes the entries from index on from the in-memory index.
func (l *Log) truncateIndex(index uint64) {
	if index <= l.first {
		index = 0 // entries before the first are already removed; clear all segments
		l.first = 0
		l.last = 0
	} else {
		l.last = min(l.last, index-1)
	}
	for _, s := range l.segments {
		s.cut(index)
	}
}

// TruncateBack removes the entries from index on. If it returns nil, the removal is durable. After an
// error other than ErrFull, the entries may be missing when the log is opened again.
func (l *Log) TruncateBack(index uint64) error {
	l.removing.Lock()
	defer l.removing.Unlock()
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.truncateBack(index)
}

func (l *Log) truncateBack(index uint64) error {
	if err := l.check(); err != nil {
		return err
	}
	if l.Last() < index || l.Last() == 0 {
		return nil
	}
	err := l.put(recordSize(0), func(s *segment, synced uint32) {
		l.buffer = appendRecord(l.buffer, s.mark, synced, kindCut, Entry{Index: index})
	}, func(*segment, int64) { l.truncateIndex(index) })
	if err != nil {
		return err
	}
	if err := l.sync(); err != nil {
		// The entries are removed from memory, but maybe not from the disk.
		l.broken = fmt.Errorf("cut the log: %w", err)
		return l.broken
	}
	if l.First() == 0 {
		return l.removeFront()
	}
	return nil
}

// TruncateFront removes the entries up to index. It frees disk space only in whole segments. Some of the
// entries may reappear after a power failure.
func (l *Log) TruncateFront(index uint64) error {
	l.removing.Lock()
	defer l.removing.Unlock()
	if all, err := l.advanceFront(index); all || err != nil {
		return err
	}
	return l.removeFront() // without the write lock, so that appends can continue
}

func (l *Log) advanceFront(index uint64) (all bool, err error) {
	l.writing.Lock()
	defer l.writing.Unlock()
	if err := l.check(); err != nil {
		return false, err
	}
	if index >= l.Last() {
		// The next entry may have any index. The log on disk must record that for the next start.
		return true, l.truncateBack(l.First())
	}
	if index < l.First() {
		return false, nil
	}
	err = l.put(recordSize(0), func(s *segment, synced uint32) {
		l.buffer = appendRecord(l.buffer, s.mark, synced, kindFront, Entry{Index: index + 1})
	}, func(*segment, int64) { l.first = index + 1 })
	if DiskFull(err) { // a full disk must not prevent removals that free space
		l.mu.Lock()
		l.first = index + 1
		l.mu.Unlock()
		err = nil
	}
	return false, err
}

// removeFront removes segments without entries one by one, oldest first, so that a power failure
// never leaves a gap between segments.
func (l *Log) removeFront() error {
	for {
		l.mu.RLock()
		s := l.segments[0]
		hasEntries := len(s.offs) > 0 && s.next() > l.first
		keep := hasEntries || len(l.segments) == 1 // the last segment takes the next write
		l.mu.RUnlock()
		if keep {
			return nil
		}
		if err := l.fs.Remove(filepath.Join(l.dir, s.name)); err != nil {
			return fmt.Errorf("remove a segment of the log: %w", err)
		}
		if err := l.fs.SyncDir(l.dir); err != nil {
			return fmt.Errorf("remove a segment of the log: %w", err)
		}
		l.syncing.Lock() // a sync may be in progress
		l.mu.Lock()
		l.segments = l.segments[1:]
		err := s.file.Close()
		l.mu.Unlock()
		l.syncing.Unlock()
		if err != nil {
			return err
		}
	}
}
