package raftlog

import (
	"encoding/binary"
	"hash/crc32"
)

// A record consists of a header, its data, and zeros up to a multiple of 8 bytes. The header:
//
//	 0 checksum (CRC32C) of everything after it, including the data
//	 4 the segment's mark
//	 8 length of the data
//	12 how much of the segment was synced when the record was written
//	16 index
//	24 term
//	32 kind of record, type of entry, and zeros
const (
	recordHead  = 40
	recordAlign = 8
)

// The kinds of records.
const (
	// kindEntry is an entry of the log.
	kindEntry = 1
	// kindCut removes all entries from its index on.
	kindCut = 2
	// kindClosed is written when the log is closed. All data before it was synced.
	kindClosed = 3
	// kindFront makes its index the first index of the log.
	kindFront = 4
)

// record is a decoded record.
type record struct {
	kind   uint8
	synced uint32
	entry  Entry
	size   int64 // including header and padding
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func recordSize(data int) int64 {
	return int64(recordHead+data+recordAlign-1) &^ (recordAlign - 1)
}

// appendRecord appends a record to b.
func appendRecord(b []byte, mark, synced uint32, kind uint8, e Entry) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint32(b, mark)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
	b = binary.LittleEndian.AppendUint32(b, synced)
	b = binary.LittleEndian.AppendUint64(b, e.Index)
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	b = append(b, kind, e.Type, 0, 0, 0, 0, 0, 0)
	b = append(b, e.Data...)
	sum := crc32.Checksum(b[start+4:], castagnoli)
	binary.LittleEndian.PutUint32(b[start:], sum)
	for len(b)-start < int(recordSize(len(e.Data))) {
		b = append(b, 0)
	}
	return b
}

// readRecord decodes the record at the beginning of b. The entry's data aliases b. It returns false
// if there is no complete record of this segment.
func readRecord(b []byte, mark uint32) (r record, ok bool) {
	if len(b) < recordHead || binary.LittleEndian.Uint32(b[4:]) != mark {
		return r, false
	}
	size := int64(binary.LittleEndian.Uint32(b[8:]))
	if recordHead+size > int64(len(b)) {
		return r, false
	}
	if crc32.Checksum(b[4:recordHead+size], castagnoli) != binary.LittleEndian.Uint32(b) {
		return r, false
	}
	r = record{
		kind: b[32], synced: binary.LittleEndian.Uint32(b[12:]),
		entry: Entry{
			Index: binary.LittleEndian.Uint64(b[16:]), Term: binary.LittleEndian.Uint64(b[24:]), Type: b[33],
			Data: b[recordHead : recordHead+size : recordHead+size],
		},
		size: recordSize(int(size)),
	}
	return r, r.kind >= kindEntry && r.kind <= kindFront
}
