package reconcile

import "sync"

// Trigger queues keys that do not follow from a change in the store, such as work that another controller has
// planned. The zero value is ready, and safe for concurrent use.
type Trigger struct {
	mu    sync.Mutex
	queue *queue
	early map[Key]bool // added before the controller has started
}

// Add queues a key for the controller that has the trigger. It does not block.
func (t *Trigger) Add(k Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queue != nil {
		t.queue.addAll([]Key{k})
		return
	}
	if t.early == nil {
		t.early = map[Key]bool{}
	}
	t.early[k] = true
}

func (t *Trigger) attach(q *queue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue = q
	for k := range t.early {
		q.addAll([]Key{k})
	}
	t.early = nil
}
