// Package htpasswd checks passwords against the hashes that Apache's htpasswd writes, with a bounded share of the CPU.
package htpasswd

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

const (
	maxPassword = 255  // htpasswd's limit; the cost of $apr1$ grows with the length
	maxVerified = 1024 // of each namespace
	maxWait     = 30 * time.Second
	maxPause    = time.Second
	// maxParallel is the number of namespaces whose passwords are checked at a time. One namespace cannot delay another.
	maxParallel = 2
)

// ErrBusy means that too many passwords are waiting for their check.
var ErrBusy = errors.New("too many passwords are waiting to be checked")

// Checker remembers correct passwords, and checks the others one at a time for each namespace. Namespaces take turns, and
// so do the clients of a namespace. A namespace with costly hashes, or a client that guesses, delays mostly itself.
type Checker struct {
	matches func(hash, password string) bool
	salt    string
	seed    maphash.Seed
	cpu     chan struct{} // the head of each namespace waits here

	mu     sync.Mutex
	shares map[string]*share // by namespace
}

// share is the state of one namespace.
type share struct {
	queues [64]chan struct{} // a client always waits in the same queue
	turn   chan struct{}     // the head of each queue waits here
	active atomic.Int32      // counts the checks and pauses in progress; leaves zero only under Checker.mu

	mu       sync.Mutex
	verified map[[sha256.Size]byte]bool
}

// NewChecker returns a Checker.
func NewChecker() *Checker {
	return &Checker{
		matches: matches,
		salt:    rand.Text(),
		seed:    maphash.MakeSeed(),
		cpu:     make(chan struct{}, maxParallel),
		shares:  map[string]*share{},
	}
}

// Retain forgets all other namespaces. An active share stays until a later call: a second share would give its namespace a second slot.
func (c *Checker) Retain(namespaces map[string]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.shares, func(namespace string, s *share) bool { return !namespaces[namespace] && s.active.Load() == 0 })
}

// join returns the share of a namespace, which it creates at the first call. The caller must leave the share.
func (c *Checker) join(namespace string) *share {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.shares[namespace]
	if s == nil {
		s = &share{turn: make(chan struct{}, 1), verified: map[[sha256.Size]byte]bool{}}
		for i := range s.queues {
			s.queues[i] = make(chan struct{}, 1)
		}
		c.shares[namespace] = s
	}
	s.active.Add(1)
	return s
}

func (s *share) leave() { s.active.Add(-1) }

// Check reports whether a password is the user's. users maps names to hashes, and belongs to the namespace.
func (c *Checker) Check(
	ctx context.Context, namespace string, client netip.Addr, users map[string]string, user, password string,
) (bool, error) {
	if len(users) == 0 || len(password) > maxPassword {
		return false, nil
	}
	s := c.join(namespace)
	defer s.leave()
	hash, known := users[user]
	id := sha256.Sum256([]byte(c.salt + hash + "\x00" + password))
	if known && s.isVerified(id) {
		return true, nil
	}

	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	network := connlimit.NetworkOf(client)
	queue := s.queues[maphash.Comparable(c.seed, network)%uint64(len(s.queues))]
	if !acquire(ctx, queue) {
		return false, ErrBusy
	}
	defer func() { <-queue }()
	if known && s.isVerified(id) { // by a parallel request of the same client
		return true, nil
	}
	if !acquire(ctx, s.turn) {
		return false, ErrBusy
	}
	if !acquire(ctx, c.cpu) {
		<-s.turn
		return false, ErrBusy
	}
	start := time.Now()
	if !known {
		hash = slices.Min(slices.Collect(maps.Values(users))) // so that the time of the answer does not reveal the names
	}
	correct := c.matches(hash, password) && known
	if correct {
		s.remember(id)
	}
	// Correct passwords pause too, since a namespace can have more of them than are remembered.
	s.active.Add(1)
	time.AfterFunc(min(3*time.Since(start), maxPause), func() {
		<-c.cpu
		<-s.turn
		s.leave()
	})
	return correct, nil
}

func acquire(ctx context.Context, lock chan struct{}) bool {
	select {
	case lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *share) isVerified(id [sha256.Size]byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.verified[id]
}

func (s *share) remember(id [sha256.Size]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.verified) >= maxVerified {
		clear(s.verified)
	}
	s.verified[id] = true
}
