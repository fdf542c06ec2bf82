package server

import (
	"net/http"
	"net/netip"
	"sync"
)

// Above busyStreams, a client gets at most fairStreams. Above maxStreams, no client gets a stream. These apply
// to each Socket, and to all Ports together. maxAllStreams applies to the server.
const (
	busyStreams   = 2048
	fairStreams   = 16
	maxStreams    = 4096
	maxAllStreams = 8192
	// reservedStreams of the server are left to clients below fairStreams. They exceed busyStreams, or one client could close a busy
	// socket to all others by filling further sockets.
	reservedStreams = 3072
)

// streams bounds the open HTTP/2 requests. The limit of connections bounds those of HTTP/1.
type streams struct {
	mu      sync.Mutex
	total   int
	clients map[netip.Prefix]int
}

// clientOf returns the IPv4 address or the IPv6 /64 of a request's peer.
func clientOf(r *http.Request) netip.Prefix {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr) // peers without an address count as one client
	ip := peer.Addr().Unmap()
	return netip.PrefixFrom(ip, min(ip.BitLen(), 64)).Masked()
}

// acquire takes no more streams than the server has free, so that other sockets always find some.
func (s *streams) acquire(client netip.Prefix, free int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.total >= min(maxStreams, free) {
		return false
	}
	busy := s.total >= min(busyStreams, free-reservedStreams)
	if busy && s.clients[client] >= fairStreams { // one client must not take the streams that remain
		return false
	}
	if s.clients == nil {
		s.clients = map[netip.Prefix]int{}
	}
	s.total++
	s.clients[client]++
	return true
}

func (s *streams) release(client netip.Prefix) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total--
	decrement(s.clients, client)
}

// Above busyNamespace, a client gets at most fairStreams to a namespace's routes. maxNamespace is below busyStreams, so that one
// namespace whose backends never answer makes no socket busy.
const (
	busyNamespace = 1024
	maxNamespace  = 1792
)

// NamespaceStreams bounds the open HTTP/2 requests to each namespace's routes. The limits by client do not suffice, because a tenant's
// pods have many addresses. The zero value is ready to use.
type NamespaceStreams struct {
	mu      sync.Mutex
	totals  map[string]int
	clients map[namespaceClient]int
}

type namespaceClient struct {
	namespace string
	client    netip.Prefix
}

// Acquire reports whether a request may go on. If so, the caller must call Release when the request has ended.
func (n *NamespaceStreams) Acquire(namespace string, r *http.Request) bool {
	if r.ProtoMajor != 2 {
		return true
	}
	key := namespaceClient{namespace, clientOf(r)}
	n.mu.Lock()
	defer n.mu.Unlock()
	total := n.totals[namespace]
	if total >= maxNamespace || total >= busyNamespace && n.clients[key] >= fairStreams {
		return false
	}
	if n.totals == nil {
		n.totals = map[string]int{}
		n.clients = map[namespaceClient]int{}
	}
	n.totals[namespace]++
	n.clients[key]++
	return true
}

// Release undoes Acquire.
func (n *NamespaceStreams) Release(namespace string, r *http.Request) {
	if r.ProtoMajor != 2 {
		return
	}
	key := namespaceClient{namespace, clientOf(r)}
	n.mu.Lock()
	defer n.mu.Unlock()
	decrement(n.totals, namespace)
	decrement(n.clients, key)
}

// decrement deletes a count that reaches zero.
func decrement[K comparable](counts map[K]int, key K) {
	counts[key]--
	if counts[key] == 0 {
		delete(counts, key)
	}
}
