package keyed

import "sync"

// Slots is one semaphore per key. It stores only the semaphores that are in use. The zero value is ready to use.
type Slots[K comparable] struct {
	mu    sync.Mutex
	inUse map[K]*semaphore
}

type semaphore struct {
	taken chan struct{}
	users int // that hold a slot or wait; guarded by Slots.mu
}

// Acquire waits for a slot of key, in the order of the calls. All calls must pass the same limit. Acquire reports false if done
// is closed first. Otherwise the caller must call release once.
func (s *Slots[K]) Acquire(done <-chan struct{}, key K, limit int) (release func(), ok bool) {
	sem := s.join(key, limit)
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

func (s *Slots[K]) join(key K, limit int) *semaphore {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inUse == nil {
		s.inUse = map[K]*semaphore{}
	}
	if s.inUse[key] == nil {
		s.inUse[key] = &semaphore{taken: make(chan struct{}, limit)}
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
