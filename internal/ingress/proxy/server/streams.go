package server

import (
	"cmp"
	"net/http"
	"net/netip"
	"sync"

	"github.com/wherry-project/wherry/internal/base/connlimit"
)

// The limits of open HTTP/2 requests.
const (
	maxClientStreams = 2048 // of one address
	maxStreams       = 4096
	maxAllStreams    = 8192 // includes the requests of evicted connections, which take a moment to end
)

// streams bounds the open HTTP/2 requests. The limit of connections bounds those of HTTP/1, by the same rule: at the limit, the client
// with the most loses a connection. Refusing the newcomer instead would let requests that never end lock everybody out.
type streams struct {
	mu      sync.Mutex
	all     int
	total   int // without evicted connections, like clients and conns
	clients connlimit.Tally
	conns   map[streamOwner]int
}

// streamOwner is a connection and its client.
type streamOwner struct {
	client netip.Addr
	conn   interface{ evict() }
}

// clientOf returns the address of a request's peer.
func clientOf(r *http.Request) netip.Addr {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr) // peers without an address count as one client
	return peer.Addr().Unmap()
}

// acquire reports whether a request may be served. If so, the caller must call release.
func (s *streams) acquire(owner streamOwner) bool {
	victim, ok := s.admit(owner)
	if victim.conn != nil {
		victim.conn.evict()
	}
	return ok
}

// admit counts a request if there is room. It returns the connection that must be evicted for that, if any.
func (s *streams) admit(owner streamOwner) (victim streamOwner, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all >= maxAllStreams || s.clients.Of(owner.client).Address >= maxClientStreams {
		return streamOwner{}, false
	}
	if s.total >= maxStreams {
		victim = s.largestLocked()
		if s.clients.Of(victim.client).Compare(s.clients.Of(owner.client)) <= 0 {
			return streamOwner{}, false
		}
		s.addLocked(victim, -s.conns[victim])
	}
	s.all++
	s.addLocked(owner, 1)
	return victim, true
}

// largestLocked returns the busiest connection of the client with the most requests.
func (s *streams) largestLocked() (largest streamOwner) {
	var most connlimit.Load
	for owner, n := range s.conns {
		load := s.clients.Of(owner.client)
		if cmp.Or(load.Compare(most), cmp.Compare(n, s.conns[largest])) > 0 {
			most = load
			largest = owner
		}
	}
	return largest
}

// isBlocked reports whether the requests of evicted connections leave no room.
func (s *streams) isBlocked() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all >= maxAllStreams
}

func (s *streams) release(owner streamOwner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all--
	if s.conns[owner] > 0 { // otherwise the connection was evicted
		s.addLocked(owner, -1)
	}
}

func (s *streams) addLocked(owner streamOwner, n int) {
	if s.conns == nil {
		s.conns = map[streamOwner]int{}
	}
	s.total += n
	s.clients.Add(owner.client, n)
	s.conns[owner] += n
	if s.conns[owner] == 0 {
		delete(s.conns, owner)
	}
}
