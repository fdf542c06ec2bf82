package images

import (
	"context"
	"sync"
)

// keyed provides one lock per key.
type keyed struct {
	mu     sync.Mutex
	locked map[string]chan struct{} // closed by unlock
}

// lock acquires the lock of key, or fails when ctx ends.
func (k *keyed) lock(ctx context.Context, key string) (unlock func(), err error) {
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

// tryLock acquires the lock of key if it is free.
func (k *keyed) tryLock(key string) (unlock func(), ok bool) {
	unlock, _ = k.acquire(key)
	return unlock, unlock != nil
}

// acquire returns either the function that releases the lock, or a channel that is closed when its holder releases it.
func (k *keyed) acquire(key string) (unlock func(), released <-chan struct{}) {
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
