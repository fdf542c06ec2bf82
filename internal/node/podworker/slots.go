package podworker

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// slowStart is how long a start may keep other namespaces waiting. A pod can make its own start hang, for
// example by stopping the new process in a shared process namespace.
const slowStart = 3 * time.Second

// Slots limits how many containers and sandboxes start at the same time. A start needs a slot of its
// namespace and, for at most slowStart, a slot of the node.
type Slots struct {
	node chan struct{}

	mu         sync.Mutex
	namespaces map[string]*namespaceSlots
}

type namespaceSlots struct {
	taken chan struct{}
	users int // the starts that hold or await a slot
}

// NewSlots returns n slots for the node, and n for each namespace.
func NewSlots(n int) *Slots {
	return &Slots{node: make(chan struct{}, n), namespaces: map[string]*namespaceSlots{}}
}

// addUsers changes the number of users of a namespace's slots, and returns the slots.
func (s *Slots) addUsers(namespace string, change int) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	own := s.namespaces[namespace]
	if own == nil {
		own = &namespaceSlots{taken: make(chan struct{}, cap(s.node))}
		s.namespaces[namespace] = own
	}
	own.users += change
	if own.users == 0 {
		delete(s.namespaces, namespace)
	}
	return own.taken
}

func (s *Slots) acquire(ctx context.Context, namespace string) (release func(), err error) {
	own := s.addUsers(namespace, 1)
	select {
	case own <- struct{}{}:
		select {
		case s.node <- struct{}{}:
			slow := time.AfterFunc(slowStart, func() { <-s.node })
			return func() {
				if slow.Stop() {
					<-s.node
				}
				<-own
				s.addUsers(namespace, -1)
			}, nil
		case <-ctx.Done():
			<-own
		}
	case <-ctx.Done():
	}
	s.addUsers(namespace, -1)
	return nil, fmt.Errorf("wait for other pods' starts: %w", ctx.Err())
}

// podSlots are the Slots as one worker uses them.
type podSlots struct {
	shared *Slots
	mail   *mailbox
}

// acquire gives up when the pod ends. An orphan would otherwise keep its volumes while it waits, and no quota counts their memory.
func (s podSlots) acquire(ctx context.Context, namespace string) (release func(), err error) {
	ctx, cancel := s.mail.untilEnd(ctx)
	defer cancel()
	return s.shared.acquire(ctx, namespace)
}
