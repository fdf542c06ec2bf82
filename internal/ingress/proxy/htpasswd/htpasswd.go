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
	"time"
)

const (
	maxPassword = 255 // htpasswd's limit; the cost of $apr1$ grows with the length
	maxVerified = 1024
	maxWait     = 30 * time.Second
	maxPause    = time.Second
)

// ErrBusy means that too many passwords are waiting for their check.
var ErrBusy = errors.New("too many passwords are waiting to be checked")

// Checker remembers correct passwords, and checks the others one at a time. Clients take turns, so a client that guesses
// passwords delays mostly itself.
type Checker struct {
	matches func(hash, password string) bool
	salt    string
	seed    maphash.Seed
	queues  [64]chan struct{} // a client always waits in the same queue
	cpu     chan struct{}     // the head of each queue waits here

	mu       sync.Mutex
	verified map[[sha256.Size]byte]bool
}

// NewChecker returns a Checker.
func NewChecker() *Checker {
	c := &Checker{
		matches: matches, salt: rand.Text(), seed: maphash.MakeSeed(), cpu: make(chan struct{}, 1), verified: map[[sha256.Size]byte]bool{},
	}
	for i := range c.queues {
		c.queues[i] = make(chan struct{}, 1)
	}
	return c
}

// Check reports whether a password is the user's. users maps names to hashes.
func (c *Checker) Check(ctx context.Context, client netip.Addr, users map[string]string, user, password string) (bool, error) {
	if len(users) == 0 || len(password) > maxPassword {
		return false, nil
	}
	hash, known := users[user]
	if !known {
		hash = slices.Min(slices.Collect(maps.Values(users))) // so that the time of the answer does not reveal the names
	}
	id := sha256.Sum256([]byte(c.salt + hash + "\x00" + password))
	if known && c.isVerified(id) {
		return true, nil
	}

	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	network := netip.PrefixFrom(client, min(client.BitLen(), 64)).Masked()
	queue := c.queues[maphash.Comparable(c.seed, network)%uint64(len(c.queues))]
	if !acquire(ctx, queue) {
		return false, ErrBusy
	}
	defer func() { <-queue }()
	if known && c.isVerified(id) { // by a parallel request of the same client
		return true, nil
	}
	if !acquire(ctx, c.cpu) {
		return false, ErrBusy
	}
	start := time.Now()
	if !c.matches(hash, password) || !known {
		time.AfterFunc(min(3*time.Since(start), maxPause), func() { <-c.cpu }) // wrong passwords get a quarter of a core
		return false, nil
	}
	c.remember(id)
	<-c.cpu
	return true, nil
}

func acquire(ctx context.Context, lock chan struct{}) bool {
	select {
	case lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (c *Checker) isVerified(id [sha256.Size]byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.verified[id]
}

func (c *Checker) remember(id [sha256.Size]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.verified) >= maxVerified {
		clear(c.verified)
	}
	c.verified[id] = true
}
