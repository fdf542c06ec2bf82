package server

import (
	"cmp"
	"log/slog"
	"net/netip"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

const (
	heapCheckEvery = 20 * time.Millisecond
	// teardown is the time that net/http gets to drop the memory of closed connections.
	teardown = 50 * time.Millisecond
)

// heapGuard closes connections while the heap is too large. The limits on connections and requests alone allow gigabytes: net/http
// holds unread bodies, and parsed headers take many times their size.
type heapGuard struct {
	log  *slog.Logger
	size func() int64 // replaces liveHeap in tests

	checked atomic.Int64 // Unix nanoseconds
	// floor is added to the limit. It is the size of the heap without connections, once that has exceeded the limit.
	floor atomic.Int64
	// reclaimed is closed when reclaim ends. It is nil unless reclaim runs.
	reclaimed atomic.Pointer[chan struct{}]
}

// liveHeap returns the bytes of the stacks, and of the objects that survived the last collection.
func liveHeap() int64 {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() + s[1].Value.Uint64())
}

func (g *heapGuard) heap() int64 {
	if g.size != nil {
		return g.size()
	}
	return liveHeap()
}

func (s *Server) heapIsFull() bool {
	heap := s.guard.heap()
	floor := min(s.guard.floor.Load(), heap)
	s.guard.floor.Store(floor)
	return heap > floor+s.MaxHeap
}

// awaitMemory starts reclaim if the heap is full, and pauses a connection until reclaim has ended or has closed the connection.
// New connections pause too, before reclaim can see them, so that it ends.
func (s *Server) awaitMemory(c *conn) {
	if s.MaxHeap == 0 {
		return
	}
	g := &s.guard
	now := time.Now().UnixNano()
	last := g.checked.Load()
	isDue := now-last > int64(heapCheckEvery) || now < last
	checks := isDue && g.checked.CompareAndSwap(last, now)
	if checks && g.reclaimed.Load() == nil && s.heapIsFull() {
		if done := make(chan struct{}); g.reclaimed.CompareAndSwap(nil, &done) {
			go s.reclaim(done) // the caller's goroutine would keep its own connection's memory alive
		}
	}
	if done := g.reclaimed.Load(); done != nil {
		select {
		case <-*done:
		case <-c.evicted:
		}
	}
}

// reclaim closes more and more connections until the heap is within its limit. What outlasts all connections has another cause.
func (s *Server) reclaim(done chan struct{}) {
	g := &s.guard
	closed := 0
	for {
		runtime.GC() // a sync.Pool holds its buffers for two collections
		time.Sleep(teardown)
		runtime.GC()
		if !s.heapIsFull() {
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
		closed += len(victims)
	}
	if closed > 0 {
		g.log.Warn("memory is short; closed the connections of the busiest clients", "connections", closed)
	}
	g.reclaimed.Store(nil)
	close(done)
}

// heaviestConns returns the connections that make up a third of all connections and HTTP/2 requests. The clients with the most
// come first, and of their connections those with the most requests.
func (s *Server) heaviestConns() []*conn {
	type weighted struct {
		*conn
		client netip.Prefix
		weight int
	}
	var all []weighted
	s.mu.Lock()
	for c := range s.conns {
		if !c.isEvicted {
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
	for taken := 0; 3*taken < total; {
		next := all[len(victims)]
		victims = append(victims, next.conn)
		taken += next.weight
	}
	return victims
}

// evict closes the socket, and ends the pause of the connection.
func (c *conn) evict() {
	c.isEvicted = true
	_ = c.socket.Close() // the connection's goroutine sees the error
	close(c.evicted)
}
