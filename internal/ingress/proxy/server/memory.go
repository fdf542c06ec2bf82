package server

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/liveheap"
)

const (
	heapCheckEvery = 20 * time.Millisecond
	// maxClosing limits the wait for the handlers of evicted connections.
	maxClosing = time.Second
)

// heapGuard closes connections while the heap is too large. The limits on connections and requests alone allow gigabytes: net/http
// holds unread bodies, and parsed headers take many times their size.
type heapGuard struct {
	log  *slog.Logger
	size func() int64 // replaces liveheap.Size in tests

	checked atomic.Int64 // Unix nanoseconds
	// floor is added to the limit. It is the size of the heap without connections, once that has exceeded the limit.
	floor atomic.Int64
	// reclaimed is closed when reclaim ends. It is nil unless reclaim runs.
	reclaimed atomic.Pointer[chan struct{}]
}

func (g *heapGuard) heap() int64 {
	if g.size != nil {
		return g.size()
	}
	return liveheap.Size()
}

// checkHeap reports whether the heap exceeds its limit. It lowers the floor if the heap has shrunk below it.
func (s *Server) checkHeap() (full bool) {
	floor := s.guard.floor.Load()
	heap := s.guard.heap()
	if heap < floor {
		s.guard.floor.CompareAndSwap(floor, heap)
	}
	return heap > floor+s.MaxHeap
}

// claimCheck reports whether the caller must check the heap. It returns true at most once in heapCheckEvery.
func (g *heapGuard) claimCheck() bool {
	now := time.Now().UnixNano()
	last := g.checked.Load()
	isDue := now-last > int64(heapCheckEvery) || now < last
	return isDue && g.checked.CompareAndSwap(last, now)
}

// startReclaim starts reclaim if the heap is full.
func (s *Server) startReclaim() {
	g := &s.guard
	if g.reclaimed.Load() == nil && s.checkHeap() {
		if done := make(chan struct{}); g.reclaimed.CompareAndSwap(nil, &done) {
			go s.reclaim(done) // the caller's goroutine would keep its own connection's memory alive
		}
	}
}

// awaitMemory pauses a connection until reclaim has ended, or until closed is closed. It also checks the heap, because thousands of
// busy connections can keep watchHeap from running. A new connection pauses before it is tracked, so reclaim runs out of connections
// in the end.
func (s *Server) awaitMemory(closed <-chan struct{}) {
	if !s.checkPause() {
		return
	}
	if done := s.guard.reclaimed.Load(); done != nil {
		select {
		case <-*done:
		case <-closed:
		}
	}
}

// checkPause starts reclaim if that is due, and reports whether reclaim runs.
func (s *Server) checkPause() bool {
	if s.MaxHeap == 0 {
		return false
	}
	if s.guard.claimCheck() {
		s.startReclaim()
	}
	return s.guard.reclaimed.Load() != nil
}

// watchHeap checks the heap after each collection, whatever has filled the heap, until ctx ends.
func (s *Server) watchHeap(ctx context.Context) {
	collected := make(chan struct{}, 1)
	for {
		liveheap.AfterCollection(collected)
		s.startReclaim()
		select {
		case <-collected:
		case <-ctx.Done():
			return
		}
	}
}

// belowTLS returns the socket, whose reads pause like those of c. A handshake runs within one read of c, and a parsed ClientHello can
// take sixteen times its size.
func (c *conn) belowTLS() net.Conn { return pausingSocket{c.socket, c} }

type pausingSocket struct {
	net.Conn
	owner *conn
}

// Read implements net.Conn.
func (s pausingSocket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if n > 0 {
		s.owner.server.awaitMemory(s.owner.closed)
	}
	if s.owner.isClosed() {
		return 0, net.ErrClosed
	}
	return n, err
}

// NetConn returns the socket, so that a tunnel can half-close it.
func (s pausingSocket) NetConn() net.Conn { return s.Conn }

// reclaim closes more and more connections until the heap is within its limit. What outlasts all connections has another cause.
func (s *Server) reclaim(done chan struct{}) {
	g := &s.guard
	closed := 0
	for {
		if s.FreeMemory != nil {
			s.FreeMemory()
		}
		liveheap.Collect()
		if !s.checkHeap() {
			break
		}
		victims := s.heaviestConns()
		if len(victims) == 0 {
			g.floor.Store(g.heap())
			break
		}
		for _, c := range victims {
			c.evict()
		}
		waitUntil(time.Now().Add(maxClosing), func() bool { return !slices.ContainsFunc(victims, s.isTracked) })
		closed += len(victims)
	}
	if closed > 0 {
		g.log.Warn("memory is short; closed the connections of the busiest clients", "connections", closed)
	}
	g.reclaimed.Store(nil)
	close(done)
}

// heaviestConns returns the connections to close next. Each connection and each HTTP/2 request has the weight 1. The heaviest clients
// come first, each with its heaviest connections. The first client loses at most a third of all weight. Further clients lose
// connections only until an eighth of all weight is reached.
func (s *Server) heaviestConns() []*conn {
	type weighted struct {
		*conn
		client netip.Addr
		weight int
	}
	var all []weighted
	s.mu.Lock()
	for c := range s.conns {
		if !c.isClosed() {
			all = append(all, weighted{conn: c, client: connlimit.AddressOf(c.socket.RemoteAddr())})
		}
	}
	s.mu.Unlock()
	total := 0
	var clients connlimit.Tally
	for i := range all {
		w := &all[i]
		w.weight = 1 + s.unfinished.count(w.conn)
		clients.Add(w.client, w.weight)
		total += w.weight
	}
	slices.SortFunc(all, func(a, b weighted) int {
		return cmp.Or(clients.Of(b.client).Compare(clients.Of(a.client)), cmp.Compare(b.weight, a.weight))
	})
	var victims []*conn
	taken := 0
	for _, next := range all {
		enough := 3*taken >= total || 8*taken >= total && next.client != all[0].client
		if enough {
			break
		}
		victims = append(victims, next.conn)
		taken += next.weight
	}
	return victims
}

func (s *Server) isTracked(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conns[c]
}

// evict closes the socket, and ends the pause of the connection.
func (c *conn) evict() {
	_ = c.socket.Close() // the connection's goroutine sees the error
	c.markClosed()
}
