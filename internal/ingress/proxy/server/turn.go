package server

import (
	"sync/atomic"
	"time"
)

const (
	// maxTurns is the number of connections on which net/http may decode HTTP/2 headers at a time. A few bytes of a header Trailer can
	// take a megabyte. The heap guard alone does not stop them: while a collection stalls allocations, thousands of connections pass
	// the guard before any of them has allocated.
	maxTurns = 16
	// maxTurn ends the turn of a connection that net/http has stopped reading.
	maxTurn = 100 * time.Millisecond
)

// turn is a connection's permission to decode headers. Only the connection's reader calls take.
type turn struct {
	turns  chan struct{} // has an element for each turn that is held
	isHeld atomic.Bool
	expiry *time.Timer
}

// take waits for a turn, or until evicted is closed.
func (t *turn) take(evicted <-chan struct{}) {
	select {
	case t.turns <- struct{}{}:
	case <-evicted:
		return
	}
	t.isHeld.Store(true)
	if t.expiry == nil {
		t.expiry = time.AfterFunc(maxTurn, t.end)
	} else {
		t.expiry.Reset(maxTurn)
	}
}

// end does nothing unless the turn is held.
func (t *turn) end() {
	if t.isHeld.Swap(false) {
		<-t.turns
	}
}

// awaitTurn returns when the connection has a turn and memory is not short, or when the connection is evicted.
func (c *conn) awaitTurn() {
	for !c.isEvicted() {
		c.turn.take(c.evicted)
		if !c.server.checkPause() {
			return
		}
		c.turn.end() // turns would expire during the pause, and all connections would continue at once
		c.server.awaitMemory(c.evicted)
	}
}
