package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Stable stores a few small values in one file: the term and the vote. The file holds two copies,
// and each change overwrites the older copy, so that one copy is always intact after a power
// failure. Storing a value takes one sync.
type Stable struct {
	mu     sync.Mutex
	file   File
	number uint64 // of the newest copy
	values map[string][]byte
}

const (
	stableMagic = "whstable"
	stableHead  = 24
	// slotBytes is the size of a page, so that the copies share no sector.
	slotBytes = 4096
)

// ErrTooLarge means that the values do not fit into the file.
var ErrTooLarge = errors.New("too large to be stored")

// OpenStable opens the file. If it is missing, OpenStable creates it, or fails if must is set.
func OpenStable(fs FS, path string, must bool) (*Stable, error) {
	s := &Stable{values: map[string][]byte{}}
	if err := s.open(fs, path, must); err != nil {
		err = fmt.Errorf("%s: %w", path, err)
		if s.file != nil {
			err = errors.Join(err, s.file.Close())
		}
		return nil, err
	}
	return s, nil
}

func (s *Stable) open(fs FS, path string, must bool) (err error) {
	s.file, err = fs.Open(path, 0)
	if errors.Is(err, os.ErrNotExist) && must {
		return fmt.Errorf("%w: it is missing", ErrDamaged)
	}
	if errors.Is(err, os.ErrNotExist) {
		return s.create(fs, path)
	} else if err != nil {
		return err
	}
	b := make([]byte, 2*slotBytes)
	if n, err := s.file.ReadAt(b, 0); n < len(b) {
		return fmt.Errorf("%w: it has %d bytes of %d (%w)", ErrDamaged, n, len(b), err)
	}
	var reason error
	for i := range 2 {
		number, values, err := decodeSlot(b[i*slotBytes : (i+1)*slotBytes])
		if errors.Is(err, ErrNewer) {
			return err
		}
		if err != nil {
			reason = err
		} else if number >= s.number {
			s.number = number
			s.values = values
		}
	}
	if s.number == 0 {
		return reason
	}
	// A killed process may have left writes that are visible but not durable yet.
	if err := s.file.Sync(); err != nil {
		return err
	}
	return fs.SyncDir(filepath.Dir(path))
}

// create writes the file under a temporary name and renames it, so that it is never visible
// incomplete.
func (s *Stable) create(fs FS, path string) error {
	var err error
	if s.file, err = fs.Open(path+".tmp", os.O_CREATE|os.O_TRUNC); err != nil {
		return err
	}
	if err := s.file.Allocate(2 * slotBytes); err != nil {
		return full(err)
	}
	if err := s.store(s.values); err != nil {
		return err
	}
	if err := fs.Rename(path+".tmp", path); err != nil {
		return err
	}
	return fs.SyncDir(filepath.Dir(path))
}

// Get returns a value, or nil if there is none.
func (s *Stable) Get(key string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values[key]
}

// Set stores a value durably.
func (s *Stable) Set(key string, value []byte) error {
	return s.SetAll(map[string][]byte{key: value})
}

// SetAll stores several values atomically, with one sync.
func (s *Stable) SetAll(values map[string][]byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := maps.Clone(s.values)
	for k, v := range values {
		next[k] = append([]byte{}, v...)
	}
	if err := s.store(next); err != nil {
		return fmt.Errorf("store %s: %w", strings.Join(slices.Sorted(maps.Keys(values)), " and "), err)
	}
	s.values = next
	return nil
}

// store overwrites the older copy. After a failure, the next call overwrites the same copy, so the
// newer copy stays intact.
func (s *Stable) store(values map[string][]byte) error {
	number := s.number + 1
	b, err := encodeSlot(number, values)
	if err != nil {
		return err
	}
	if _, err := s.file.WriteAt(b, int64(number%2)*slotBytes); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	s.number = number
	return nil
}

// Close closes the file.
func (s *Stable) Close() error { return s.file.Close() }

func encodeSlot(number uint64, values map[string][]byte) ([]byte, error) {
	b := append(make([]byte, 0, slotBytes), stableMagic...)
	b = binary.LittleEndian.AppendUint32(b, format)
	b = binary.LittleEndian.AppendUint64(b, number)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(values)))
	for _, k := range slices.Sorted(maps.Keys(values)) {
		b = binary.AppendUvarint(b, uint64(len(k)))
		b = append(b, k...)
		b = binary.AppendUvarint(b, uint64(len(values[k])))
		b = append(b, values[k]...)
	}
	if len(b) > slotBytes-4 {
		return nil, fmt.Errorf("%d bytes: %w", len(b), ErrTooLarge)
	}
	b = b[:slotBytes-4]
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), nil
}

func decodeSlot(b []byte) (number uint64, values map[string][]byte, err error) {
	intact := binary.LittleEndian.Uint32(b[slotBytes-4:]) == crc32.Checksum(b[:slotBytes-4], castagnoli)
	if !intact || string(b[:len(stableMagic)]) != stableMagic {
		return 0, nil, fmt.Errorf("%w: its checksum is wrong", ErrDamaged)
	}
	if f := binary.LittleEndian.Uint32(b[8:]); f > format {
		return 0, nil, fmt.Errorf("%w: it has format %d, but this version supports only up to %d", ErrNewer, f, format)
	}
	number = binary.LittleEndian.Uint64(b[12:])
	count := binary.LittleEndian.Uint32(b[20:])
	values = map[string][]byte{}
	rest := b[stableHead : slotBytes-4]
	text := func() ([]byte, bool) {
		size, n := binary.Uvarint(rest)
		if n <= 0 || size > uint64(len(rest)-n) {
			return nil, false
		}
		v := rest[n : n+int(size)]
		rest = rest[n+int(size):]
		return v, true
	}
	for range count {
		k, ok := text()
		v, also := text()
		if !ok || !also {
			return 0, nil, fmt.Errorf("%w: its values are truncated", ErrDamaged)
		}
		values[string(k)] = v
	}
	return number, values, nil
}
