// Package connbudget bounds the memory that untrusted clients can occupy in the API's servers.
//
// TLS, HTTP/2 and gRPC allocate memory before a handler runs, and hold some after it has returned. They do not report when they free
// it. So a connection is charged for all that its client has ever caused, until the client is trusted or the connection closes.
package connbudget

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/liveheap"
)

// Estimates of memory, in bytes.
const (
	// connectionCost and requestCost cover goroutines and buffers.
	connectionCost = 32 << 10
	requestCost    = 32 << 10
	// Certificates and compressed headers grow when they are parsed. The first denseBytes of a connection, and denseBytesPerRequest
	// more for each request, therefore cost denseCost each.
	denseBytes           = 128 << 10
	denseBytesPerRequest = 8 << 10
	denseCost            = 16
)

// An untrusted connection that costs more than one of retireShares of the budget is closed as soon as it is idle for retirePause. A
// monitor that uses one connection for years thus reconnects between two checks, and does not exhaust the budget during a check.
const (
	retireShares = 8
	retirePause  = 500 * time.Millisecond
)

// Budget is the memory that the untrusted connections of its listeners share. When it is exhausted, a costly and old connection
// is closed. A Budget is safe for concurrent use.
type Budget struct {
	limit int64
	heap  func() int64
	// untrusted maps local addresses to *conn. Each connection has its own *net.TCPAddr, which net/http and gRPC pass to handlers.
	untrusted sync.Map

	mu      sync.Mutex
	used    int64
	clock   int64 // the sum of all charges so far, which measures the age of connections
	clients map[netip.Prefix]*client
	// baseline is the size of the heap that untrusted connections do not explain.
	baseline int64
	// reclaimed is closed when reclaim ends. It is nil unless reclaim runs.
	reclaimed chan struct{}
}

// client holds the untrusted connections from one IPv4 address or IPv6 /64.
type client struct {
	cost  int64
	conns map[*conn]bool
}

// New returns a Budget of limit bytes.
func New(limit int64) *Budget {
	return &Budget{limit: limit, heap: liveheap.Size, clients: map[netip.Prefix]*client{}}
}

// Listener returns a listener whose connections are charged to b. l must accept TCP connections.
func (b *Budget) Listener(l net.Listener) net.Listener { return listener{l, b} }

// Trust ends the charges for the connection of a request, if trusted returns true. It calls trusted only for an untrusted connection.
func (b *Budget) Trust(ctx context.Context, trusted func() bool) {
	if c := b.connOf(ctx); c != nil && trusted() {
		c.release()
	}
}

// TrustMachine ends the charges for the connection of a node or a member, and protects that connection from the limit on connections.
func (b *Budget) TrustMachine(ctx context.Context) {
	if c := b.connOf(ctx); c != nil {
		connlimit.Favor(c.Conn)
		c.release()
	}
}

// Request charges a request with its headers. The request must be refused if Request returns false: its connection was closed.
func (b *Budget) Request(ctx context.Context, header map[string][]string) bool {
	c := b.connOf(ctx)
	if c == nil { // the connection is trusted, or else its server has closed it and canceled its queued requests
		return !errors.Is(ctx.Err(), context.Canceled)
	}
	cost := requestCost
	for name, values := range header {
		for _, v := range values {
			cost += len(name) + len(v) + 32 // the size of a field in RFC 7541, section 4.1
		}
	}
	b.mu.Lock()
	c.dense += denseBytesPerRequest
	if c.retirement == nil && c.cost > b.limit/retireShares && !c.released.Load() {
		c.retirement = time.AfterFunc(retirePause, c.evict)
	}
	b.mu.Unlock()
	c.charge(cost, 0)
	return !c.closed.Load()
}

// connOf returns the connection of a request over gRPC or HTTP, or nil if it is not charged.
func (b *Budget) connOf(ctx context.Context) *conn {
	local := ctx.Value(http.LocalAddrContextKey)
	if p, ok := peer.FromContext(ctx); ok {
		local = p.LocalAddr
	}
	value, _ := b.untrusted.Load(local)
	c, _ := value.(*conn)
	return c
}

// victimLocked returns the connection with the highest product of its client's cost, its own cost and its age. Each factor protects
// a handshake from one kind of flood: from another address, from its own address, and from many addresses.
func (b *Budget) victimLocked() (victim *conn) {
	highest := -1.0
	for _, owner := range b.clients {
		for c := range owner.conns {
			if weight := float64(owner.cost) * float64(c.cost) * float64(b.clock-c.accepted); weight > highest {
				highest = weight
				victim = c
			}
		}
	}
	return victim
}

type listener struct {
	net.Listener
	budget *Budget
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	b := l.budget
	from := connlimit.NetworkOf(connlimit.AddressOf(raw.RemoteAddr()))
	c := &conn{Conn: raw, budget: b, from: from, dense: denseBytes, done: make(chan struct{})}
	b.untrusted.Store(c.LocalAddr(), c)
	b.mu.Lock()
	c.accepted = b.clock
	if b.clients[c.from] == nil {
		b.clients[c.from] = &client{conns: map[*conn]bool{}}
	}
	b.clients[c.from].conns[c] = true
	b.mu.Unlock()
	c.charge(connectionCost, 0)
	return c, nil
}

type conn struct {
	net.Conn
	budget *Budget
	from   netip.Prefix
	// released means that the connection no longer counts, and closed that the budget or the server has closed it.
	released, closed atomic.Bool
	done             chan struct{} // closed on release

	// These are guarded by budget.mu.
	accepted, cost int64
	dense          int // the bytes that will still cost denseCost
	retirement     *time.Timer
}

// charge adds memory and transferred bytes to the connection's cost, and closes connections until the budget suffices.
func (c *conn) charge(memory, transferred int) {
	if c.released.Load() {
		return
	}
	for _, victim := range c.add(memory, transferred) {
		victim.evict()
	}
	c.awaitHeap() // only now, because a paused request holds its headers
}

func (c *conn) add(memory, transferred int) (victims []*conn) {
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.released.Load() {
		return nil
	}
	if c.retirement != nil {
		c.retirement.Reset(retirePause)
	}
	dense := min(c.dense, transferred)
	c.dense -= dense
	cost := int64(memory + dense*denseCost)
	c.cost += cost
	b.clients[c.from].cost += cost
	b.used += cost
	b.clock += cost
	return b.shrinkLocked(b.limit)
}

// shrinkLocked releases connections until the others cost at most limit. The caller must evict the victims.
func (b *Budget) shrinkLocked(limit int64) (victims []*conn) {
	for b.used > limit {
		victim := b.victimLocked()
		victim.closed.Store(true) // before its paused goroutines continue
		victim.releaseLocked()
		victims = append(victims, victim)
	}
	return victims
}

// evict closes the socket. Request still finds the connection, to refuse the requests that its server has buffered.
func (c *conn) evict() {
	c.closed.Store(true)
	_ = c.Conn.Close() // the connection's server sees the error, and calls Close
}

// isTrusted reports whether the charges have ended for an open connection. Closing a connection sets closed before released.
func (c *conn) isTrusted() bool { return c.released.Load() && !c.closed.Load() }

func (c *conn) release() {
	c.budget.untrusted.Delete(c.LocalAddr())
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.releaseLocked()
}

func (c *conn) releaseLocked() {
	if c.released.Swap(true) {
		return
	}
	close(c.done)
	if c.retirement != nil {
		c.retirement.Stop()
	}
	b := c.budget
	b.used -= c.cost
	owner := b.clients[c.from]
	owner.cost -= c.cost
	delete(owner.conns, c)
	if len(owner.conns) == 0 {
		delete(b.clients, c.from)
	}
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.charge(n, n)
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// Write implements net.Conn. Written bytes stand for the refusals that a server queues behind them without calling a handler.
func (c *conn) Write(p []byte) (int, error) {
	c.charge(0, len(p))
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.closed.Store(true)
	c.release()
	return c.Conn.Close()
}
