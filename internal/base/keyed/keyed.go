// Package keyed provides one lock or semaphore per key.
package keyed

import (
	"context"
	"sync"
)

// Locks stores only the locks that are held. The zero value is ready to use.
type Locks struct {
	mu     sync.Mutex
	locked map[string]chan struct{} // closed by unlock
}

// Lock acquires the lock of key, or fails when ctx ends.
func (k *Locks) Lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		unlock, released := k.acquire(key)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// TryLock acquires the lock of key if it is free.
func (k *Locks) TryLock(key string) (unlock func(), ok bool) {
	unlock, _ = k.acquire(key)
	return unlock, unlock != nil
}

// acquire returns either the function that releases the lock, or a channel that is closed when its holder releases it.
func (k *Locks) acquire(key string) (unlock func(), released <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c, ok := k.locked[key]; ok {
		return nil, c
	}
	if k.locked == nil {
		k.locked = map[string]chan struct{}{}
	}
	c := make(chan struct{})
	k.locked[key] = c
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.locked, key)
		close(c)
	}, nil
}
