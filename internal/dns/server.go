package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// Bounds on one server.
const (
	maxTTL      = time.Hour
	maxUDP      = 4096 // largest answer accepted or sent over UDP
	ednsUDP     = 1232 // size that this server advertises
	maxTCPConns = 512
	// maxPortQueries is how many queries about ports may wait for each namespace. Further ones are dropped.
	maxPortQueries = 256
	// maxQuery is how much of a query is unpacked; the longest question needs about half. The compressed names in other records can
	// take 500 times their size in memory.
	maxQuery = 512
)

// The defaults of Config.
const (
	defaultTTL     = 5 * time.Second
	defaultTimeout = 5 * time.Second
	defaultAttempt = 2 * time.Second
)

// Server answers DNS questions.
type Server struct {
	cfg     Config
	domain  string // with a dot at its end
	suffix  string // the domain in the form of query.name
	listens []listener
	self    []netip.Addr
	current atomic.Pointer[current]
	turn    atomic.Uint32
	forward *forwarder

	portQueries keyed.Slots[string] // by accountOf
}

// current is the active version of the records and the time at which it was set.
type current struct {
	records *Records
	serial  uint32
}

// listener is one address, opened for both transports.
type listener struct {
	udp *net.UDPConn
	tcp net.Listener
}

// Open opens the listeners of cfg. Until the first SetRecords, names of the cluster are answered
// with SERVFAIL.
func Open(cfg Config) (*Server, error) {
	cfg, err := cfg.complete()
	if err != nil {
		return nil, fmt.Errorf("open DNS server: %w", err)
	}
	s := &Server{cfg: cfg, domain: dns.Fqdn(cfg.Domain), forward: newForwarder(cfg)}
	s.portQueries.MaxUsers = maxPortQueries
	s.suffix = "." + strings.ToLower(s.domain)
	for _, a := range cfg.Listen {
		l, err := listen(a)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open DNS server: %w", err), s.Close())
		}
		s.listens = append(s.listens, l)
		if ip := a.Addr(); !ip.IsUnspecified() {
			s.self = append(s.self, ip.Unmap())
		}
	}
	s.SetUpstreams(cfg.Upstreams)
	cfg.Metrics.server.Store(s)
	return s, nil
}

func (c Config) complete() (Config, error) {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&c.TTL, defaultTTL)
	set(&c.Timeout, defaultTimeout)
	set(&c.Attempt, defaultAttempt)
	if c.Domain == "" {
		c.Domain = "cluster.local"
	}
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	if c.Forwards == 0 {
		c.Forwards = 512
	}
	if c.Cache == 0 {
		c.Cache = 2048
	}
	if _, ok := dns.IsDomainName(c.Domain); !ok || strings.Trim(c.Domain, ".") == "" {
		return c, fmt.Errorf("domain %q is not a domain name", c.Domain)
	}
	if c.TTL < 0 || c.TTL > maxTTL {
		return c, fmt.Errorf("TTL %v is not between 0 and %v", c.TTL, maxTTL)
	}
	if len(c.Listen) == 0 {
		return c, errors.New("no address to listen on")
	}
	return c, nil
}

// listen opens an address for UDP and TCP. Port 0 selects one port that is free for both.
func listen(a netip.AddrPort) (listener, error) {
	for try := 0; ; try++ {
		udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(a))
		if err != nil {
			return listener{}, explainListen(a, "udp", err)
		}
		at := udp.LocalAddr().(*net.UDPAddr).AddrPort()
		tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(a.Addr(), at.Port())))
		if err == nil {
			return listener{udp, connlimit.Listener(tcp, maxTCPConns)}, nil
		}
		udp.Close()
		if a.Port() != 0 || try == 10 {
			return listener{}, explainListen(a, "tcp", err)
		}
	}
}

// explainListen adds advice to the error of an address that cannot be used.
func explainListen(a netip.AddrPort, network string, err error) error {
	switch {
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("listen on %s/%s: no interface of this machine has the address %s: %w", a, network, a.Addr(), err)
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listen on %s/%s: another program has the port: %w", a, network, err)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listen on %s/%s: a port below 1024 needs root or CAP_NET_BIND_SERVICE: %w", a, network, err)
	}
	return fmt.Errorf("listen on %s/%s: %w", a, network, err)
}

// Addresses returns where the server listens.
func (s *Server) Addresses() []netip.AddrPort {
	var out []netip.AddrPort
	for _, l := range s.listens {
		out = append(out, l.udp.LocalAddr().(*net.UDPAddr).AddrPort())
	}
	return out
}

// Close closes the listeners. It is needed only if Run is never called.
func (s *Server) Close() error {
	var errs []error
	for _, l := range s.listens {
		errs = append(errs, l.udp.Close(), l.tcp.Close())
	}
	return errors.Join(errs...)
}

// Run serves until ctx ends, then closes the listeners. It must be called only once.
func (s *Server) Run(ctx context.Context) error {
	handler := func(tcp bool) dns.HandlerFunc {
		return func(w dns.ResponseWriter, req *dns.Msg) { s.serve(ctx, w, req, tcp) }
	}
	var servers []*dns.Server
	for _, l := range s.listens {
		servers = append(servers, transports(s.withFastPath(l.udp), l.tcp, handler)...)
	}
	defer s.forward.probes.Wait()
	return runAll(ctx, servers)
}

// transports returns the servers for the two sockets of an address.
func transports(udp net.PacketConn, tcp net.Listener, handler func(tcp bool) dns.HandlerFunc) []*dns.Server {
	return []*dns.Server{
		{PacketConn: udp, Handler: handler(false), UDPSize: maxQuery},
		{
			Listener:       timedListener{tcp},
			Handler:        handler(true),
			IdleTimeout:    func() time.Duration { return 10 * time.Second },
			DecorateReader: func(r dns.Reader) dns.Reader { return queryReader{r} },
		},
	}
}

// runAll serves until ctx ends or a server fails.
func runAll(ctx context.Context, servers []*dns.Server) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	failed := make(chan error, len(servers))
	for _, srv := range servers {
		all.Go(func() { failed <- runOne(ctx, srv) })
	}
	var err error
	for range cap(failed) {
		if e := <-failed; e != nil {
			err = errors.Join(err, e)
		}
		cancel() // if one listener fails, stop the others
	}
	all.Wait()
	return err
}

// withFastPath puts the fast path in front of a socket, unless the socket listens on all addresses:
// only the library then chooses the right source address for a reply.
func (s *Server) withFastPath(c *net.UDPConn) net.PacketConn {
	if c.LocalAddr().(*net.UDPAddr).IP.IsUnspecified() {
		return c
	}
	return &fastConn{UDPConn: c, server: s}
}

// runOne serves one transport until ctx ends and all its questions are answered.
func runOne(ctx context.Context, srv *dns.Server) error {
	started := make(chan struct{})
	srv.NotifyStartedFunc = func() { close(started) }
	done := make(chan error, 1)
	go func() { done <- srv.ActivateAndServe() }()
	select {
	case err := <-done:
		return fmt.Errorf("serve DNS: %w", err)
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return err
	case <-started:
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	err := srv.ShutdownContext(end)
	return errors.Join(err, <-done)
}

// SetRecords replaces the records that the server answers from. It is cheap.
func (s *Server) SetRecords(r *Records) {
	if r == nil {
		r = emptyRecords()
	}
	s.current.Store(&current{records: r, serial: uint32(time.Now().Unix())})
}

// SetUpstreams replaces the upstream resolvers. It omits addresses of this server itself and
// returns them.
func (s *Server) SetUpstreams(upstreams []netip.AddrPort) []netip.AddrPort {
	use, own := s.withoutSelf(upstreams)
	s.forward.set(use)
	return own
}

// SetDomains replaces the resolvers that are asked about a domain and the names below it, instead of the upstream resolvers.
// The longest domain applies, and the cluster's own names are never forwarded. It omits addresses of this server itself; a
// domain that is left without a resolver gets SERVFAIL.
func (s *Server) SetDomains(resolvers map[string][]netip.AddrPort) {
	use := map[string][]netip.AddrPort{}
	for domain, list := range resolvers {
		use[domain], _ = s.withoutSelf(list)
	}
	s.forward.setDomains(use)
}

// withoutSelf separates the addresses of this server from the other resolvers.
func (s *Server) withoutSelf(upstreams []netip.AddrPort) (use, own []netip.AddrPort) {
	for _, u := range upstreams {
		if s.listensOn(u) {
			own = append(own, u)
			continue
		}
		use = append(use, netip.AddrPortFrom(u.Addr().Unmap(), u.Port()))
	}
	return use, own
}

// listensOn reports whether this server listens on a.
func (s *Server) listensOn(a netip.AddrPort) bool {
	for _, l := range s.Addresses() {
		if l.Port() != a.Port() {
			continue
		}
		if l.Addr().Unmap() == a.Addr().Unmap() {
			return true
		}
		if l.Addr().IsUnspecified() && isLocal(a.Addr().Unmap()) { // a wildcard socket listens on all of the node's addresses
			return true
		}
	}
	return false
}

// isLocal reports whether the address belongs to this machine.
func isLocal(a netip.Addr) bool {
	if a.IsLoopback() || a.IsUnspecified() {
		return true
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	for _, n := range all {
		if p, err := netip.ParsePrefix(n.String()); err == nil && p.Addr().Unmap() == a {
			return true
		}
	}
	return false
}

// Stats returns the server's counters.
func (s *Server) Stats() Stats { return s.forward.stats() }
