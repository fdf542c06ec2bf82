package raftlog

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Found describes the content of a log when it was opened.
type Found struct {
	// Cut is set if the process or the machine stopped during a write that is incomplete. It
	// describes where the log was truncated.
	Cut string
	// Entries and Bytes are the number of entries and their size.
	Entries, Bytes uint64
}

// Open opens the log in a directory, and creates it if needed. It reads the whole log, so that
// damage is found now and not when an entry is needed.
func Open(fs FS, dir string, options Options) (*Log, Found, error) {
	options.SegmentBytes = cmp.Or(options.SegmentBytes, 8<<20)
	l := &Log{fs: fs, dir: dir, options: options}
	found, err := l.open()
	if err != nil {
		return nil, found, errors.Join(fmt.Errorf("log in %s: %w", dir, err), l.release())
	}
	return l, found, nil
}

func (l *Log) open() (found Found, err error) {
	fs := l.fs
	dir := l.dir
	if err = fs.MkdirAll(dir); err != nil {
		return found, err
	}
	if err = fs.SyncDir(filepath.Dir(dir)); err != nil {
		return found, err
	}
	if l.lock, err = fs.Lock(dir); err != nil {
		return found, err
	}
	seqs, err := l.list()
	if err != nil {
		return found, err
	}
	// A killed process may have left directory entries that are visible but not durable yet.
	if err = fs.SyncDir(dir); err != nil {
		return found, err
	}
	for _, seq := range seqs {
		s, err := openSegment(fs, dir, segmentName(seq), seq)
		if err != nil {
			return found, err
		}
		l.segments = append(l.segments, s)
	}
	if l.options.Must && len(l.segments) == 0 {
		return found, fmt.Errorf("%w: its segments are missing", ErrDamaged)
	}
	torn, err := l.replay(&found)
	if err != nil {
		return found, err
	}
	if len(l.segments) == 0 {
		return found, l.rotate(0)
	}
	// The last writes of a killed process may not be durable either, and they are now part of the
	// log.
	now := l.current()
	if err = now.file.Sync(); err != nil {
		return found, err
	}
	l.prepare()
	if !torn {
		return found, nil
	}
	found.Cut = fmt.Sprintf("%s was truncated at byte %d, after entry %d", now.name, now.end, l.last)
	l.dirty = true
	if l.Full() {
		err = l.eraseTail(now)
	} else {
		err = l.rotate(0)
	}
	if DiskFull(err) {
		err = nil // the log can be read, and written once there is room
	}
	return found, err
}

// eraseTail overwrites what follows the last complete record, so that the segment can be used further.
func (l *Log) eraseTail(s *segment) error {
	if _, err := s.file.WriteAt(make([]byte, s.room-s.end), s.end); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	l.dirty = false
	return nil
}

// list returns the numbers of the existing segments, and removes temporary files.
func (l *Log) list() (seqs []uint64, err error) {
	names, err := l.fs.ReadDir(l.dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		seq, ok := segmentSeq(name)
		switch {
		case ok && len(seqs) > 0 && seq != seqs[len(seqs)-1]+1:
			return nil, fmt.Errorf("%w: %s is missing", ErrDamaged, segmentName(seqs[len(seqs)-1]+1))
		case ok:
			seqs = append(seqs, seq)
		case name == fresh:
			if err := l.fs.Remove(filepath.Join(l.dir, name)); err != nil {
				return nil, err
			}
		}
	}
	return seqs, nil
}

// replay reads all segments. It reports whether the last one ends with a partially written record.
func (l *Log) replay(found *Found) (torn bool, err error) {
	for i, s := range l.segments {
		continues := i > 0 && s.follows != 0 // its header says with which entry it must begin
		if continues && !l.mayComeNext(s.follows) {
			return false, fmt.Errorf("%s: %w: it continues after entry %d, but the log ends at %d", s.name, ErrDamaged, s.follows-1, l.last)
		}
		limit := int64(-1)
		if i+1 < len(l.segments) {
			limit = l.segments[i+1].before
		}
		torn, err = s.scan(&l.buffer, limit, func(at int64, r record) error { return l.replayed(s, at, r) })
		if err != nil {
			return false, err
		}
	}
	l.buffer = nil
	for _, s := range l.segments {
		from := max(s.base, l.first)
		if at, _, ok := s.find(from); ok {
			found.Entries += s.next() - from
			found.Bytes += uint64(s.end - at)
		}
	}
	return torn, nil
}

// mayComeNext reports whether an entry with this index leaves no gap. An empty log may begin with any index.
func (l *Log) mayComeNext(index uint64) bool { return l.last == 0 || index == l.last+1 }

func (l *Log) replayed(s *segment, at int64, r record) error {
	i := r.entry.Index
	switch r.kind {
	case kindEntry:
		if i == 0 || !l.mayComeNext(i) {
			return fmt.Errorf("%w: entry %d follows entry %d", ErrDamaged, i, l.last)
		}
		if l.last == 0 {
			l.first = i
		}
		l.last = i
		s.add(i, at)
	case kindCut:
		l.truncateIndex(i)
	case kindFront:
		if l.last != 0 && i <= l.last {
			l.first = max(l.first, i)
		}
	}
	return nil
}

// rotate starts a new segment with room for at least need bytes of records.
func (l *Log) rotate(need int64) (err error) {
	h := head{seq: 1}
	if err := binary.Read(rand.Reader, binary.LittleEndian, &h.mark); err != nil {
		return err
	}
	h.mark |= 1 // never zero
	old, synced := l.target()
	if old != nil {
		if old.end > synced {
			if err := old.file.Sync(); err != nil {
				return err
			}
			l.setSynced(old, old.end)
		}
		h.seq = old.seq + 1
		h.before = old.end
		if l.last != 0 {
			h.follows = l.last + 1
		}
	}
	h.room = max(l.options.SegmentBytes, headBytes+need)
	s, err := l.newSegment(h)
	if err != nil {
		err = full(err)
		l.full.Store(errors.Is(err, ErrFull))
		return err
	}
	l.mu.Lock()
	l.segments = append(l.segments, s)
	l.mu.Unlock()
	l.dirty = false
	if old != nil && old.room > old.end {
		// Free the unused space. It does not matter if this fails or is lost, because everything
		// after old.end is ignored.
		_ = old.file.Truncate(old.end)
	}
	l.prepare()
	return nil
}

// newSegment creates a segment that is complete and durable when it becomes visible.
func (l *Log) newSegment(h head) (s *segment, err error) {
	f := l.spare
	if f != nil && h.room > l.options.SegmentBytes {
		if err := f.Allocate(h.room); err != nil {
			return nil, err // the spare stays for smaller batches
		}
	}
	l.spare = nil
	from := filepath.Join(l.dir, spare)
	if f == nil {
		from = filepath.Join(l.dir, fresh)
		if f, err = l.fs.Open(from, os.O_CREATE|os.O_TRUNC); err != nil {
			return nil, err
		}
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close(), l.fs.Remove(from))
		}
	}()
	if err = f.Allocate(h.room); err != nil {
		return nil, err
	}
	if _, err = f.WriteAt(h.encode(), 0); err != nil {
		return nil, err
	}
	if err = f.Sync(); err != nil {
		return nil, err
	}
	// From here on, a segment may exist that records where the current segment ends, so the current
	// segment must not grow.
	l.dirty = true
	name := segmentName(h.seq)
	if err = l.fs.Rename(from, filepath.Join(l.dir, name)); err != nil {
		return nil, err
	}
	if err = l.fs.SyncDir(l.dir); err != nil {
		from = filepath.Join(l.dir, name)
		return nil, err
	}
	return &segment{head: h, name: name, file: f, end: headBytes, synced: headBytes}, nil
}

// prepareSpare preallocates the next segment, which is the reserve for a full disk. A spare that an earlier process has
// left contains at most a header. After a failure the empty file stays, so that retries change nothing on a full disk.
func (l *Log) prepareSpare() (err error) {
	if l.spare != nil {
		return nil
	}
	f, err := l.fs.Open(filepath.Join(l.dir, spare), os.O_CREATE)
	if err != nil {
		return full(err)
	}
	if err := f.Allocate(l.options.SegmentBytes); err != nil {
		if size, _ := f.Size(); size > 0 { // a part was allocated
			err = errors.Join(err, f.Truncate(0))
		}
		return full(errors.Join(err, f.Close()))
	}
	l.spare = f
	return nil
}
