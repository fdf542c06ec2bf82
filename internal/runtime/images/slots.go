package images

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// maxPulls limits the pulls that run for one owner. Apart from its documents, a registry can make a pull hold about 5 MB of response
// headers and buffers.
const maxPulls = 32

// pullSlots makes the further pulls of an owner wait. Its zero value is ready.
type pullSlots struct {
	mu     sync.Mutex
	owners map[string]*ownerSlots
}

type ownerSlots struct {
	free  *semaphore.Weighted
	pulls int // that run or wait; guarded by pullSlots.mu
}

// run calls pull as soon as the owner in ctx has a free slot.
func (s *pullSlots) run(ctx context.Context, pull func() (Image, error)) (Image, error) {
	owner := ownerOf(ctx)
	free := s.add(owner, 1)
	defer s.add(owner, -1)
	if err := free.Acquire(ctx, 1); err != nil {
		return Image{}, err
	}
	defer free.Release(1)
	return pull()
}

// add adds to the pulls of an owner, and returns its slots.
func (s *pullSlots) add(owner string, pulls int) *semaphore.Weighted {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.owners == nil {
		s.owners = map[string]*ownerSlots{}
	}
	if s.owners[owner] == nil {
		s.owners[owner] = &ownerSlots{free: semaphore.NewWeighted(maxPulls)}
	}
	slots := s.owners[owner]
	slots.pulls += pulls
	if slots.pulls == 0 {
		delete(s.owners, owner)
	}
	return slots.free
}
