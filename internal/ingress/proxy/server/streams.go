package server

import (
	"net/http"
	"net/netip"
	"sync"
)

// The limits of open HTTP/2 requests.
const (
	maxClientStreams = 2048
	maxStreams       = 4096
	maxAllStreams    = 8192 // includes the requests of evicted connections, which take a moment to end
)

// streams bounds the open HTTP/2 requests. The limit of connections bounds those of HTTP/1, by the same rule: at the limit, the client
// with the most loses a connection. Refusing the newcomer instead would let requests that never end lock everybody out.
type streams struct {
	mu      sync.Mutex
	all     int
	total   int // without evicted connections, like the maps
	clients map[netip.Prefix]int
	conns   map[streamOwner]int
}

// streamOwner is a connection and its client.
type streamOwner struct {
	client netip.Prefix
	conn   interface{ evict() }
}

// clientOf returns the IPv4 address or the IPv6 /64 of a request's peer.
func clientOf(r *http.Request) netip.Prefix {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr) // peers without an address count as one client
	ip := peer.Addr().Unmap()
	return netip.PrefixFrom(ip, min(ip.BitLen(), 64)).Masked()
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
	if s.all >= maxAllStreams || s.clients[owner.client] >= maxClientStreams {
		return streamOwner{}, false
	}
	if s.total >= maxStreams {
		victim = s.largestLocked()
		if s.clients[victim.client] <= s.clients[owner.client] {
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
	var ofClient, ofConn int
	for owner, n := range s.conns {
		if total := s.clients[owner.client]; total > ofClient || total == ofClient && n > ofConn {
			largest = owner
			ofClient = total
			ofConn = n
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
		s.clients = map[netip.Prefix]int{}
		s.conns = map[streamOwner]int{}
	}
	s.total += n
	s.clients[owner.client] += n
	s.conns[owner] += n
	if s.clients[owner.client] == 0 {
		delete(s.clients, owner.client)
	}
	if s.conns[owner] == 0 {
		delete(s.conns, owner)
	}
}
