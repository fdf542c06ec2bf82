package server

import (
	"hash/maphash"
	"net/netip"
	"sync/atomic"
	"time"
)

// Connections take turns to decode large blocks of HTTP/2 headers, because net/http makes a megabyte out of 30 KB of the header Trailer.
// The heap guard alone does not stop them: while a collection stalls allocations, thousands of connections pass the guard before any
// of them has allocated.
const (
	// largeBlock is the compressed size from which a block needs a turn. Most requests are smaller, and never wait.
	largeBlock = 2 << 10
	// maxTurn ends the turn of a connection that net/http has stopped reading.
	maxTurn = 100 * time.Millisecond
)

// turnQueues has an element in a queue while a connection has the turn. A client always uses the same queue, so that it delays few
// other clients.
type turnQueues struct {
	seed   maphash.Seed
	queues [16]chan struct{}
}

func newTurnQueues() *turnQueues {
	q := &turnQueues{seed: maphash.MakeSeed()}
	for i := range q.queues {
		q.queues[i] = make(chan struct{}, 1)
	}
	return q
}

func (q *turnQueues) of(client netip.Prefix) chan struct{} {
	return q.queues[maphash.Comparable(q.seed, client)%uint64(len(q.queues))]
}

// turn is a connection's permission to decode a large block. Only the connection's reader calls take.
type turn struct {
	queue  chan struct{}
	isHeld atomic.Bool
	expiry *time.Timer
}

// take waits for a turn, or until closed is closed.
func (t *turn) take(closed <-chan struct{}) {
	select {
	case t.queue <- struct{}{}:
	case <-closed:
		return
	}
	t.isHeld.Store(true)
	if t.expiry == nil {
		t.expiry = time.AfterFunc(maxTurn, t.end)
	} else {
		t.expiry.Reset(maxTurn)
	}
}

// end does nothing unless the turn is held. It leaves the timer running, which can at worst end the next turn early.
func (t *turn) end() {
	if t.isHeld.Swap(false) {
		<-t.queue
	}
}

// awaitTurn returns when the connection has a turn and memory is not short, or when the connection is closed.
func (c *conn) awaitTurn() {
	for !c.isClosed() {
		c.turn.take(c.closed)
		if !c.server.checkPause() {
			return
		}
		c.turn.end() // turns would expire during the pause, and all connections would continue at once
		c.server.awaitMemory(c.closed)
	}
}
