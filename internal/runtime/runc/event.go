package runc

import (
	"context"
	"sync"

	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime"
)

// eventQueue holds the events that have not been received yet, in the order in which they
// happened: at most one per container and sandbox.
type eventQueue struct {
	out  chan runtime.Event
	wake wake.Signal

	mu      sync.Mutex
	waiting []runtime.Event
}

func newEventQueue() *eventQueue {
	return &eventQueue{out: make(chan runtime.Event), wake: wake.New()}
}

// push adds an event. Each container ends once and each sandbox is lost once, so the number of
// containers and sandboxes limits the queue.
func (q *eventQueue) push(e runtime.Event) {
	q.mu.Lock()
	q.waiting = append(q.waiting, e)
	q.mu.Unlock()
	q.wake.Send()
}

// run delivers the events until ctx ends.
func (q *eventQueue) run(ctx context.Context) {
	defer close(q.out)
	for {
		q.mu.Lock()
		batch := q.waiting
		q.waiting = nil
		q.mu.Unlock()
		for _, e := range batch {
			select {
			case q.out <- e:
			case <-ctx.Done():
				return
			}
		}
		if len(batch) > 0 {
			continue
		}
		if !wake.Wait(ctx, q.wake, nil) {
			return
		}
	}
}
