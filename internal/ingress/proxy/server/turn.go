package server

import (
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// Connections take turns to decode large blocks of HTTP/2 headers, because net/http makes a megabyte out of 30 KB of the header Trailer.
// The heap guard alone does not stop them: while a collection stalls allocations, thousands of connections pass the guard before any
// of them has allocated.
const (
	// largeBlock is the compressed size from which a block needs a turn. Most requests are smaller, and never wait.
	largeBlock = 2 << 10
	// maxTurns is the number of connections that decode at the same time.
	maxTurns = 16
	// maxTurn ends the turn of a connection that net/http has stopped reading.
	maxTurn = 100 * time.Millisecond
)

// turnQueue admits one connection of each client to a common queue. So a client that wastes its turns delays the others by one turn
// at most, however many connections it has.
type turnQueue struct {
	clients keyed.Slots[netip.Prefix]
	common  keyed.Slots[struct{}]
}

// acquire waits for a turn. It reports false if closed is closed first.
func (q *turnQueue) acquire(closed <-chan struct{}, client netip.Prefix) (release func(), ok bool) {
	releaseClient, ok := q.clients.Acquire(closed, client, 1)
	if !ok {
		return nil, false
	}
	releaseCommon, ok := q.common.Acquire(closed, struct{}{}, maxTurns)
	if !ok {
		releaseClient()
		return nil, false
	}
	return func() {
		releaseCommon()
		releaseClient()
	}, true
}

// turn is a connection's permission to decode a large block. Only the connection's reader calls begin.
type turn struct {
	release atomic.Pointer[func()] // nil unless the turn is held
	expiry  *time.Timer
}

// begin arranges for release to be called by end, or after maxTurn.
func (t *turn) begin(release func()) {
	t.release.Store(&release)
	if t.expiry == nil {
		t.expiry = time.AfterFunc(maxTurn, t.end)
	} else {
		t.expiry.Reset(maxTurn)
	}
}

// end does nothing unless the turn is held. It leaves the timer running, which can at worst end the next turn early.
func (t *turn) end() {
	if release := t.release.Swap(nil); release != nil {
		(*release)()
	}
}

// awaitTurn returns when the connection has a turn and memory is not short, or when the connection is closed.
func (c *conn) awaitTurn() {
	for !c.isClosed() {
		release, ok := c.server.turns.acquire(c.closed, connlimit.ClientOf(c.socket.RemoteAddr()))
		if !ok {
			return
		}
		if !c.server.checkPause() {
			c.turn.begin(release)
			return
		}
		release() // turns would expire during the pause, and all connections would continue at once
		c.server.awaitMemory(c.closed)
	}
}
