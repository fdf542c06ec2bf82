package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"strconv"
	"strings"
)

// segment is one file of the log: a header followed by records.
type segment struct {
	head
	name string
	file File

	size int64    // size of the file when it was opened
	base uint64   // index of the entry at offs[0]
	offs []uint32 // offset of each entry
	// end is the offset of the next record; the data before synced is durable.
	end, synced int64
}

// head is the header of a segment.
type head struct {
	seq uint64
	// mark is a random number repeated in each record of the segment, so that old data is never
	// mistaken for a record.
	mark uint32
	// follows is the required index of the first entry, or 0 if it may have any.
	follows uint64
	// before is the end of the previous segment, which was synced completely before this segment
	// was created.
	before int64
	// room is the allocated size. The file keeps it until the next segment exists.
	room int64
}

const (
	// format is the version of the segment format.
	format    = 1
	headBytes = 64
	magic     = "wherlog\n"
	suffix    = ".seg"
	spare     = "spare.tmp"
	fresh     = "fresh.tmp"
)

func (h head) encode() []byte {
	b := append(make([]byte, 0, headBytes), magic...)
	b = binary.LittleEndian.AppendUint32(b, format)
	b = binary.LittleEndian.AppendUint32(b, h.mark)
	b = binary.LittleEndian.AppendUint64(b, h.seq)
	b = binary.LittleEndian.AppendUint64(b, h.follows)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.before))
	b = binary.LittleEndian.AppendUint64(b, uint64(h.room))
	b = append(b, make([]byte, headBytes-4-len(b))...)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func decodeHead(b []byte) (h head, err error) {
	if len(b) < headBytes || string(b[:len(magic)]) != magic {
		return h, fmt.Errorf("%w: it has no segment header", ErrDamaged)
	}
	if f := binary.LittleEndian.Uint32(b[8:]); f > format {
		return h, fmt.Errorf("%w: it has format %d, but this version supports only up to %d", ErrNewer, f, format)
	}
	if binary.LittleEndian.Uint32(b[headBytes-4:]) != crc32.Checksum(b[:headBytes-4], castagnoli) {
		return h, fmt.Errorf("%w: the checksum of its header is wrong", ErrDamaged)
	}
	return head{
		mark: binary.LittleEndian.Uint32(b[12:]), seq: binary.LittleEndian.Uint64(b[16:]),
		follows: binary.LittleEndian.Uint64(b[24:]), before: int64(binary.LittleEndian.Uint64(b[32:])),
		room: int64(binary.LittleEndian.Uint64(b[40:])),
	}, nil
}

func segmentName(seq uint64) string { return fmt.Sprintf("%016x%s", seq, suffix) }

func segmentSeq(name string) (uint64, bool) {
	hex, ok := strings.CutSuffix(name, suffix)
	if !ok || len(hex) != 16 {
		return 0, false
	}
	seq, err := strconv.ParseUint(hex, 16, 64)
	return seq, err == nil
}

// openSegment opens a segment and reads its header.
func openSegment(fs FS, dir, name string, seq uint64) (s *segment, err error) {
	f, err := fs.Open(filepath.Join(dir, name), 0)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
		}
	}()
	b := make([]byte, headBytes)
	s = &segment{name: name, file: f}
	if s.size, err = f.Size(); err != nil {
		return nil, err
	}
	if s.size < headBytes {
		return nil, fmt.Errorf("%w: it has %d bytes, less than a segment header", ErrDamaged, s.size)
	}
	if _, err = f.ReadAt(b, 0); err != nil {
		return nil, err
	}
	if s.head, err = decodeHead(b); err != nil {
		return nil, err
	}
	if s.seq != seq {
		return nil, fmt.Errorf("%w: its header names segment %s", ErrDamaged, segmentName(s.seq))
	}
	s.end = headBytes
	s.synced = headBytes
	return s, nil
}

// scan calls f with each record up to limit or, if limit is negative, up to the first incomplete
// record. It reports whether an incomplete record follows. scratch is a reusable buffer.
func (s *segment) scan(scratch *[]byte, limit int64, f func(at int64, r record) error) (torn bool, err error) {
	upTo := s.room
	if limit >= 0 {
		upTo = limit
	}
	if upTo > s.size {
		return false, fmt.Errorf("%s: %w: it has %d bytes of %d", s.name, ErrDamaged, s.size, upTo)
	}
	size := max(0, upTo-headBytes)
	if int64(cap(*scratch)) < size {
		*scratch = make([]byte, size)
	}
	b := (*scratch)[:size]
	if _, err := s.file.ReadAt(b, headBytes); err != nil {
		return false, fmt.Errorf("%s: %w", s.name, err)
	}
	at := int64(0)
	for at < int64(len(b)) {
		r, ok := readRecord(b[at:], s.mark)
		if !ok {
			break
		}
		if err := f(headBytes+at, r); err != nil {
			return false, fmt.Errorf("%s at byte %d: %w", s.name, headBytes+at, err)
		}
		at += r.size
	}
	s.end = headBytes + at
	s.synced = s.end
	rest := b[min(at, int64(len(b))):]
	if limit >= 0 {
		if s.end != limit {
			return false, fmt.Errorf("%s: %w: the record at byte %d is incomplete, but %d bytes were synced",
				s.name, ErrDamaged, s.end, limit)
		}
		return false, nil
	}
	if until := syncedUntil(rest, s.mark); until > s.end {
		return false, fmt.Errorf("%s: %w: the record at byte %d is incomplete, but %d bytes were synced", s.name, ErrDamaged, s.end, until)
	}
	return len(bytes.TrimLeft(rest, "\x00")) > 0, nil
}

// syncedUntil searches for complete records after an incomplete record, and returns how much of the
// segment was synced when they were written. After a power failure, later records of the last
// writes may be complete while an earlier record is not. That is not damage, because those writes
// were never acknowledged.
func syncedUntil(b []byte, mark uint32) (until int64) {
	for at := 0; at+recordHead <= len(b); at += recordAlign {
		if binary.LittleEndian.Uint32(b[at+4:]) != mark {
			continue
		}
		if r, ok := readRecord(b[at:], mark); ok {
			until = max(until, int64(r.synced))
			at += int(r.size) - recordAlign
		}
	}
	return until
}

// find returns the position of an entry.
func (s *segment) find(index uint64) (at, until int64, ok bool) {
	if index < s.base || index >= s.base+uint64(len(s.offs)) {
		return 0, 0, false
	}
	i := index - s.base
	until = s.end
	if i+1 < uint64(len(s.offs)) {
		until = int64(s.offs[i+1])
	}
	return int64(s.offs[i]), until, true
}

// next returns the index after the last entry of the segment, or base if the segment is empty.
func (s *segment) next() uint64 { return s.base + uint64(len(s.offs)) }

// add records the position of an entry.
func (s *segment) add(index uint64, at int64) {
	if len(s.offs) == 0 {
		s.base = index
	}
	s.offs = append(s.offs, uint32(at))
}

// cut removes the entries from index on.
func (s *segment) cut(index uint64) {
	if len(s.offs) > 0 && index < s.next() {
		s.offs = s.offs[:max(index, s.base)-s.base]
	}
}
