package checkpoint

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// ErrJournalFull means that the next write must be a Save: the journal would be larger than the checkpoint,
// or this Store has not saved a checkpoint since it was opened or since a write failed.
var ErrJournalFull = errors.New("the checkpoint's journal is full")

// An entry of the journal is its length, a nonce and the encrypted data. The encryption also authenticates the
// checkpoint's id and the entry's offset, so an entry is valid only at its position and for its own checkpoint.
// The checkpoint's Format also applies to the journal.
const lengthSize = 4

func (s *Store) journalPath() string { return s.path + ".journal" }

func (s *Store) position(offset int) []byte {
	return binary.AppendVarint(slices.Clone(s.id), int64(offset))
}

// Append adds an entry to the journal. It is on disk when Append returns.
func (s *Store) Append(data []byte) error {
	size := s.seal.NonceSize() + len(data) + s.seal.Overhead()
	if s.written+lengthSize+size > s.limit {
		return ErrJournalFull
	}
	nonce := make([]byte, s.seal.NonceSize())
	if _, err := rand.Read(nonce); err != nil {
		return fmt.Errorf("seal journal entry: %w", err)
	}
	entry := binary.BigEndian.AppendUint32(nil, uint32(size))
	entry = s.seal.Seal(append(entry, nonce...), nonce, data, s.position(s.written))
	var err error
	if s.written > 0 {
		err = writeSynced(s.journalPath(), os.O_APPEND, entry)
	} else if err = writeSynced(s.journalPath(), os.O_CREATE|os.O_TRUNC, entry); err == nil {
		err = atomicfile.Sync(filepath.Dir(s.path))
	}
	s.written += len(entry)
	if err != nil {
		s.limit = 0 // entries after an incomplete one would not be read
		return fmt.Errorf("write the checkpoint's journal: %w", err)
	}
	return nil
}

// Journal returns the entries that were appended to the checkpoint that Load has returned, oldest first. It stops
// at an entry that is incomplete, as after a power failure, or that belongs to another checkpoint.
func (s *Store) Journal() (entries [][]byte, err error) {
	b, err := os.ReadFile(s.journalPath())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the checkpoint's journal: %w", err)
	}
	for s.written = 0; len(b) >= s.written+lengthSize; {
		size := int64(binary.BigEndian.Uint32(b[s.written:]))
		rest := b[s.written+lengthSize:]
		if size < int64(s.seal.NonceSize()) || size > int64(len(rest)) {
			break
		}
		data, err := s.seal.Open(nil, rest[:s.seal.NonceSize()], rest[s.seal.NonceSize():size], s.position(s.written))
		if err != nil {
			break
		}
		entries = append(entries, data)
		s.written = s.written + lengthSize + int(size)
	}
	return entries, nil //nolint:nilerr // a crash may leave an incomplete entry
}
