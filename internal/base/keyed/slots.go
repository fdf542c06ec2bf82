package keyed

import "sync"

// Slots is one semaphore per key. It stores only the semaphores that are in use. The zero value is ready to use.
type Slots[K comparable] struct {
	// MaxUsers limits the callers that hold a slot of a key or wait for one; further calls fail at once. Zero means no limit.
	MaxUsers int

	mu    sync.Mutex
	inUse map[K]*semaphore
}

type semaphore struct {
	taken chan struct{}
	users int // that hold a slot or wait; guarded by Slots.mu
}

// Acquire waits for a slot of key, in the order of the calls. All calls must pass the same limit. Acquire reports false if done
// is closed first, or if the key has MaxUsers. Otherwise the caller must call release once.
func (s *Slots[K]) Acquire(done <-chan struct{}, key K, limit int) (release func(), ok bool) {
	sem := s.join(key, limit)
	if sem == nil {
		return nil, false
	}
	select {
	case sem.taken <- struct{}{}:
		return func() {
			<-sem.taken
			s.leave(key)
		}, true
	case <-done:
		s.leave(key)
		return nil, false
	}
}

// join returns nil if the key has MaxUsers.
func (s *Slots[K]) join(key K, limit int) *semaphore {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inUse == nil {
		s.inUse = map[K]*semaphore{}
	}
	if s.inUse[key] == nil {
		s.inUse[key] = &semaphore{taken: make(chan struct{}, limit)}
	}
	if s.MaxUsers > 0 && s.inUse[key].users == s.MaxUsers {
		return nil
	}
	s.inUse[key].users++
	return s.inUse[key]
}

func (s *Slots[K]) leave(key K) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inUse[key].users--
	if s.inUse[key].users == 0 {
		delete(s.inUse, key)
	}
}
