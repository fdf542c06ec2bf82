package raftdisk

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// The keys that the library uses in the stable store.
const (
	KeyTerm     = "CurrentTerm"
	KeyVoteTerm = "LastVoteTerm"
	KeyVoteFor  = "LastVoteCand"
)

// errNoKey means that a key has no value. The library recognizes it by its text.
var errNoKey = errors.New("not found")

// Stable is a stable store that also records when the last vote was stored.
type Stable interface {
	raft.StableStore
	// VotedAt returns when the last vote was stored, or the zero time.
	VotedAt() time.Time
}

// voteClock records when the last vote was stored.
type voteClock struct{ at atomic.Pointer[time.Time] }

func (c *voteClock) voted() {
	now := time.Now()
	c.at.Store(&now)
}

// VotedAt implements Stable.
func (c *voteClock) VotedAt() time.Time {
	if at := c.at.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// stableStore implements raft.StableStore. The library panics if a value cannot be stored, so Set
// does not return the error. Instead, this replica stops sending to the other members.
//
// The library stores a vote in two steps, first the term and then the candidate, and reveals the
// vote only after the second. Set therefore buffers the term until the candidate, or any other
// value, is stored, and writes both with one sync, to keep voting fast. After a power failure in
// between, the previous vote is still valid, because the new vote was never sent.
type stableStore struct {
	voteClock
	s   *raftlog.Stable
	log *Log

	mu   sync.Mutex
	held []byte // the buffered term of a vote, or nil
}

var _, _ Stable = (*stableStore)(nil), (*boltStable)(nil)

// Set implements raft.StableStore.
func (s *stableStore) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if string(key) == KeyVoteTerm {
		s.held = append([]byte{}, value...)
		return nil
	}
	values := map[string][]byte{string(key): value}
	if s.held != nil {
		values[KeyVoteTerm] = s.held
	}
	done := s.log.begin(true)
	err := s.s.SetAll(values)
	done()
	if err != nil {
		s.log.fail(fmt.Errorf("storage of the term and vote failed: %w", err))
		return nil
	}
	if s.held != nil {
		s.held = nil
		s.voted()
	}
	return nil
}

// Get implements raft.StableStore.
func (s *stableStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	held := s.held
	s.mu.Unlock()
	if held != nil && string(key) == KeyVoteTerm {
		return held, nil
	}
	if v := s.s.Get(string(key)); v != nil {
		return v, nil
	}
	return nil, errNoKey
}

// SetUint64 implements raft.StableStore.
func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("stable value %s has %d bytes", key, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

// boltStable is a stable store in a bolt file that also measures the disk's latency.
type boltStable struct {
	voteClock
	raft.StableStore
	log *Log
}

// Set implements raft.StableStore.
func (s *boltStable) Set(key, value []byte) error {
	defer s.log.begin(true)()
	err := s.StableStore.Set(key, value)
	if string(key) == KeyVoteFor {
		s.voted()
	}
	return err
}

// SetUint64 implements raft.StableStore.
func (s *boltStable) SetUint64(key []byte, value uint64) error {
	defer s.log.begin(true)()
	return s.StableStore.SetUint64(key, value)
}
