package client

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
)

const (
	// lookupTimeout limits the DNS queries for the members' names.
	lookupTimeout = 5 * time.Second
	// lookupInterval is the minimum time between the queries.
	lookupInterval = 5 * time.Second
)

// members is the gRPC resolver of one connection. gRPC's default policy, pick_first, connects to the first of
// the addresses that answers.
type members struct {
	names   []string // HOST:PORT
	proxied bool     // the environment names a proxy, which resolves the names itself

	mu         sync.Mutex
	conn       resolver.ClientConn
	addresses  []resolver.Address // in the order of preference
	departures int                // counts the calls of leave
}

func newMembers(names []string) *members {
	proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: names[0]}})
	return &members{names: slices.Clone(names), proxied: proxy != nil || err != nil}
}

// Scheme implements resolver.Builder.
func (m *members) Scheme() string { return "wherry" }

// Build implements resolver.Builder. gRPC calls it again when a connection has been idle.
func (m *members) Build(_ resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	ctx, cancel := context.WithCancel(context.Background())
	l := &lookups{wanted: make(chan struct{}, 1), cancel: cancel}
	l.running.Go(func() {
		for ctx.Err() == nil {
			m.update(conn, m.lookUpAll(ctx))
			l.wait(ctx)
		}
	})
	return l, nil
}

func (m *members) lookUpAll(ctx context.Context) []string {
	if m.proxied {
		return slices.Clone(m.names)
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]string, len(m.names))
	var queries sync.WaitGroup
	for i, name := range m.names {
		queries.Go(func() { found[i] = lookUp(ctx, name) })
	}
	queries.Wait()
	return slices.Concat(found...)
}

// lookUp returns the IP addresses of HOST:PORT, with the port. After a failure it returns the name, so
// that the dialer reports the error.
func lookUp(ctx context.Context, name string) []string {
	host, port, err := net.SplitHostPort(name)
	if err != nil {
		return []string{name}
	}
	addresses, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return []string{name}
	}
	for i, ip := range addresses {
		addresses[i] = net.JoinHostPort(ip, port)
	}
	return addresses
}

// update replaces the addresses. The known addresses keep their order.
func (m *members) update(conn resolver.ClientConn, found []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conn = conn
	m.addresses = slices.DeleteFunc(m.addresses, func(a resolver.Address) bool { return !slices.Contains(found, a.Addr) })
	for _, address := range found {
		if m.indexLocked(address) < 0 {
			m.addresses = append(m.addresses, resolver.Address{Addr: address})
		}
	}
	m.publishLocked()
}

// leave makes later calls prefer all other members to the member at an address. Open calls continue.
// It reports whether there is another member.
func (m *members) leave(address string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := m.indexLocked(address)
	if i < 0 || len(m.addresses) == 1 {
		return len(m.addresses) > 1
	}
	// pick_first keeps a connection as long as its address is in the list, and a new attribute makes it a new address. If the
	// address were missing for a moment while the other members are down, calls would fail until gRPC has connected again.
	m.departures++
	last := resolver.Address{Addr: address, Attributes: attributes.New(departureKey{}, m.departures)}
	m.addresses = append(slices.Delete(m.addresses, i, i+1), last)
	m.publishLocked()
	return true
}

type departureKey struct{}

func (m *members) indexLocked(address string) int {
	return slices.IndexFunc(m.addresses, func(a resolver.Address) bool { return a.Addr == address })
}

func (m *members) publishLocked() {
	_ = m.conn.UpdateState(resolver.State{Addresses: slices.Clone(m.addresses)}) // fails only for an empty list
}

// lookups paces the queries of a resolver, and ends them.
type lookups struct {
	wanted  chan struct{}
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// wait returns when the next lookup is due, or ctx has ended.
func (l *lookups) wait(ctx context.Context) {
	select {
	case <-time.After(lookupInterval):
	case <-ctx.Done():
	}
	select {
	case <-l.wanted:
	case <-ctx.Done():
	}
}

// ResolveNow implements resolver.Resolver. gRPC calls it when a connection has failed.
func (l *lookups) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case l.wanted <- struct{}{}:
	default:
	}
}

// Close implements resolver.Resolver.
func (l *lookups) Close() {
	l.cancel()
	l.running.Wait()
}
