package connbudget

import "github.com/wherry-project/wherry/internal/base/liveheap"

// Costs are estimates, and a client can make them wrong by a factor of hundreds: for example, net/http and gRPC expand compressed
// headers and queue a refusal without calling a handler. So the budget also watches the real heap.
const (
	// maxGrowth is how far the heap may exceed its baseline. A large heap may grow by half.
	maxGrowth = 128 << 20
	// spared is the total cost that a growing heap leaves undisturbed: a few handshakes.
	spared = 1 << 20
)

func (b *Budget) hasGrownLocked(heap int64) bool {
	return heap-b.baseline > max(maxGrowth, b.baseline/2)
}

// awaitHeap starts reclaim if the heap has grown, and pauses the connection until reclaim has ended or closed it.
func (c *conn) awaitHeap() {
	b := c.budget
	heap := b.heap()
	b.mu.Lock()
	b.baseline = min(b.baseline, heap)
	if b.reclaimed == nil && b.hasGrownLocked(heap) {
		b.reclaimed = make(chan struct{})
		go b.reclaim(b.used) // the caller's goroutine would keep its own connection's memory alive
	}
	reclaimed := b.reclaimed
	pause := reclaimed != nil && b.used > spared
	b.mu.Unlock()
	if pause {
		select {
		case <-reclaimed:
		case <-c.done:
		}
	}
}

// reclaim closes more and more connections until the heap has shrunk. Growth that outlasts them has another cause, and raises the
// baseline. used is the cost of all connections.
func (b *Budget) reclaim(used int64) {
	for {
		before := b.heap()
		liveheap.Collect()
		heap := b.heap()
		isShrinking := heap < before-before/16 // the servers are still dropping closed connections
		b.mu.Lock()
		if used <= spared && !isShrinking {
			b.baseline = heap
		}
		if !b.hasGrownLocked(heap) {
			close(b.reclaimed)
			b.reclaimed = nil
			b.mu.Unlock()
			return
		}
		var victims []*conn
		if used > spared {
			used = max(used/4, spared)
			victims = b.shrinkLocked(used)
		}
		b.mu.Unlock()
		for _, victim := range victims {
			victim.evict()
		}
	}
}
