package server

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/liveheap"
)

const (
	heapCheckEvery = 20 * time.Millisecond
	// From watchFrom connections on, the heap is also checked without traffic.
	watchFrom  = 32
	watchEvery = 200 * time.Millisecond
	// maxClosing limits the wait for the handlers of evicted connections.
	maxClosing = time.Second
)

// heapGuard closes connections while the heap is too large. The limits on connections and requests alone allow gigabytes: net/http
// holds unread bodies, and parsed headers take many times their size.
type heapGuard struct {
	log  *slog.Logger
	size func() int64 // replaces liveheap.Size in tests

	watching bool         // guarded by Server.mu
	checked  atomic.Int64 // Unix nanoseconds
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

// startReclaim starts reclaim if the heap is full. It looks at the heap at most once in heapCheckEvery.
func (s *Server) startReclaim() {
	g := &s.guard
	now := time.Now().UnixNano()
	last := g.checked.Load()
	isDue := now-last > int64(heapCheckEvery) || now < last
	checks := isDue && g.checked.CompareAndSwap(last, now)
	if checks && g.reclaimed.Load() == nil && s.checkHeap() {
		if done := make(chan struct{}); g.reclaimed.CompareAndSwap(nil, &done) {
			go s.reclaim(done) // the caller's goroutine would keep its own connection's memory alive
		}
	}
}

// awaitMemory starts reclaim if the heap is full, and pauses a connection until reclaim has ended or has closed the connection.
// A new connection pauses before it is tracked, so reclaim runs out of connections in the end.
func (s *Server) awaitMemory(c *conn) {
	if s.MaxHeap == 0 {
		return
	}
	s.startReclaim()
	if done := s.guard.reclaimed.Load(); done != nil {
		select {
		case <-*done:
		case <-c.evicted:
		}
	}
}

// watchHeapLocked checks the heap regularly while there are many connections. TLS and streams take memory without a read of a conn.
func (s *Server) watchHeapLocked() {
	if s.MaxHeap == 0 || s.guard.watching || len(s.conns) < watchFrom {
		return
	}
	s.guard.watching = true
	s.workers.Go(func() {
		for s.keepsWatching() {
			time.Sleep(watchEvery)
			s.startReclaim()
		}
	})
}

func (s *Server) keepsWatching() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.guard.watching = len(s.conns) >= watchFrom && !s.Draining()
	return s.guard.watching
}

// reclaim closes more and more connections until the heap is within its limit. What outlasts all connections has another cause.
func (s *Server) reclaim(done chan struct{}) {
	g := &s.guard
	closed := 0
	for {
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
// come first, each with its heaviest connections. The result has up to a third of all weight from the first client, and is then
// filled up to an eighth.
func (s *Server) heaviestConns() []*conn {
	type weighted struct {
		*conn
		client netip.Prefix
		weight int
	}
	var all []weighted
	s.mu.Lock()
	for c := range s.conns {
		if !c.isEvicted() {
			all = append(all, weighted{conn: c, client: connlimit.ClientOf(c.socket.RemoteAddr())})
		}
	}
	s.mu.Unlock()
	total := 0
	ofClient := map[netip.Prefix]int{}
	for i := range all {
		w := &all[i]
		w.weight = 1 + s.unfinished.count(w.conn)
		ofClient[w.client] += w.weight
		total += w.weight
	}
	slices.SortFunc(all, func(a, b weighted) int {
		return cmp.Or(cmp.Compare(ofClient[b.client], ofClient[a.client]), cmp.Compare(b.weight, a.weight))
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
	close(c.evicted)
}

func (c *conn) isEvicted() bool {
	select {
	case <-c.evicted:
		return true
	default:
		return false
	}
}
