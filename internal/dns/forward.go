package dns

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/outbound"
)

// downFor is how long an upstream that failed to answer is tried last.
const downFor = 10 * time.Second

var (
	errBusy     = errors.New("too many questions are being forwarded")
	errInternal = errors.New("the client may not ask upstream servers")
	errNobody   = errors.New("no upstream server responded")
	errLoop     = errors.New("forwarding loop: an upstream server forwards its queries to this server")
	errForeign  = errors.New("the response does not match the query")
	errExpands  = errors.New("the compressed names of the response are too large")
)

// forwarder asks upstream resolvers. Identical concurrent questions share one query. This also
// stops forwarding loops: a question that returns through another resolver waits for itself instead
// of multiplying.
type forwarder struct {
	cfg       Config
	cache     *cache
	send      func(ctx context.Context, network string, u *upstream, m *dns.Msg) (*dns.Msg, error) // once, except in tests
	upstreams atomic.Pointer[[]*upstream]
	// domains has the upstreams that replace the others below a domain, by its lower-case name with a final dot.
	domains atomic.Pointer[map[string][]*upstream]

	mu      sync.Mutex
	flights map[question]*flight
	free    int           // how many more questions may be forwarded
	waiting map[asker]int // the questions being forwarded, by client and, without an address, by namespace

	probes sync.WaitGroup // each ends within cfg.Attempt

	forwarded, hits, failures atomic.Uint64
}

// asker is a client whose questions are forwarded.
type asker struct {
	namespace string
	addr      netip.Addr
}

type upstream struct {
	addr    netip.AddrPort
	down    atomic.Int64 // considered unresponsive until then, in Unix nanoseconds; 0 once it has answered
	probing atomic.Bool
}

// question is the key that an answer depends on. The name is in lower case.
type question struct {
	name       string
	qtype      uint16
	qclass     uint16
	do, cd, rd bool
}

// flight is a question in progress.
type flight struct {
	asking int           // number of waiting callers; guarded by the forwarder's mu
	done   chan struct{} // closed when msg and err are set
	msg    *dns.Msg
	err    error
}

func newForwarder(cfg Config) *forwarder {
	return &forwarder{
		cfg: cfg, free: max(1, cfg.Forwards), waiting: map[asker]int{},
		cache: newCache(cfg.Cache), flights: map[question]*flight{}, send: once,
	}
}

// set replaces the upstreams.
func (f *forwarder) set(addrs []netip.AddrPort) {
	var old []*upstream
	if p := f.upstreams.Load(); p != nil {
		old = *p
	}
	next := renew(old, addrs)
	f.upstreams.Store(&next)
}

// setDomains replaces the upstreams of domains.
func (f *forwarder) setDomains(addrs map[string][]netip.AddrPort) {
	var old map[string][]*upstream
	if p := f.domains.Load(); p != nil {
		old = *p
	}
	next := map[string][]*upstream{}
	for domain, list := range addrs {
		name := dns.CanonicalName(domain)
		next[name] = renew(old[name], list)
	}
	f.domains.Store(&next)
}

// renew returns the upstreams at addrs. An upstream that remains keeps its state.
func renew(old []*upstream, addrs []netip.AddrPort) []*upstream {
	known := map[netip.AddrPort]*upstream{}
	for _, u := range old {
		known[u.addr] = u
	}
	var next []*upstream
	for _, a := range addrs {
		u := known[a]
		if u == nil {
			u = &upstream{addr: a}
		}
		next = append(next, u)
	}
	return next
}

// upstreamsOf returns the upstreams of the longest domain that contains a lower-case name, and otherwise the general
// upstreams. It reports whether the name is forwarded at all.
func (f *forwarder) upstreamsOf(name string) ([]*upstream, bool) {
	if domains := f.domains.Load(); domains != nil && len(*domains) > 0 {
		for _, label := range dns.Split(name) {
			if list, ok := (*domains)[name[label:]]; ok {
				return list, true
			}
		}
	}
	return *f.upstreams.Load(), f.available()
}

// forwards reports whether questions about a name are forwarded.
func (f *forwarder) forwards(name string) bool {
	_, ok := f.upstreamsOf(strings.ToLower(name))
	return ok
}

// available reports whether there is a general upstream.
func (f *forwarder) available() bool { return len(*f.upstreams.Load()) > 0 }

func (f *forwarder) stats() Stats {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	return Stats{Cached: uint64(len(f.cache.m)), Forwarded: f.forwarded.Load(), CacheHits: f.hits.Load(), Failures: f.failures.Load()}
}

// ask returns the upstreams' answer to q, asked with the flags of req. The caller owns the message.
func (f *forwarder) ask(ctx context.Context, req *dns.Msg, q dns.Question, from netip.Addr) (*dns.Msg, error) {
	if f.cfg.Internal != nil && f.cfg.Internal(from) {
		return nil, errInternal
	}
	opt := req.IsEdns0()
	key := question{
		name: strings.ToLower(q.Name), qtype: q.Qtype, qclass: q.Qclass,
		do: opt != nil && opt.Do(), cd: req.CheckingDisabled, rd: req.RecursionDesired,
	}
	if m := f.cache.get(key, time.Now()); m != nil {
		f.hits.Add(1)
		return m, nil
	}
	client := asker{addr: from}
	if f.cfg.Namespace != nil {
		client.namespace = f.cfg.Namespace(from)
	}
	if !f.acquire(client) {
		f.failures.Add(1)
		return nil, errBusy
	}
	defer f.release(client)
	ctx, cancel := context.WithTimeout(ctx, f.cfg.Timeout)
	defer cancel()
	upstreams, _ := f.upstreamsOf(key.name)
	fl, first := f.join(key)
	if !first && isAmong(upstreams, from) {
		f.failures.Add(1)
		return nil, errLoop
	}
	if first {
		f.forwarded.Add(1)
		fl.msg, fl.err = f.resolve(ctx, upstreams, key, q)
		f.mu.Lock()
		delete(f.flights, key)
		f.mu.Unlock()
		close(fl.done)
	}
	select {
	case <-fl.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if fl.err != nil {
		f.failures.Add(1)
		return nil, fl.err
	}
	return fl.msg.Copy(), nil
}

// acquire reports whether a question of a client may be forwarded. One pod gets at most half of the free slots, and all pods of a
// namespace get at most two thirds.
func (f *forwarder) acquire(client asker) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	// For a single pod, both terms are equal, which gives the half. For many pods, the first term is small, which gives two thirds.
	if f.waiting[client]+f.waiting[asker{namespace: client.namespace}] >= 2*f.free {
		return false
	}
	f.countLocked(client, 1)
	return true
}

func (f *forwarder) release(client asker) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.countLocked(client, -1)
}

func (f *forwarder) countLocked(client asker, n int) {
	f.free -= n
	for _, key := range []asker{client, {namespace: client.namespace}} {
		f.waiting[key] += n
		if f.waiting[key] == 0 {
			delete(f.waiting, key)
		}
	}
}

// join returns the flight for key and reports whether the caller has started it.
func (f *forwarder) join(key question) (*flight, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if fl := f.flights[key]; fl != nil {
		fl.asking++
		return fl, false
	}
	fl := &flight{asking: 1, done: make(chan struct{})}
	f.flights[key] = fl
	return fl, true
}

func isAmong(upstreams []*upstream, a netip.Addr) bool {
	for _, u := range upstreams {
		if u.addr.Addr() == a && !a.IsLoopback() {
			return true
		}
	}
	return false
}

// resolve asks the upstreams in order, recently failed upstreams last, for at most two rounds,
// until one answers or ctx ends. A failure answer such as SERVFAIL is used only if no upstream has
// a better answer.
func (f *forwarder) resolve(ctx context.Context, upstreams []*upstream, key question, q dns.Question) (*dns.Msg, error) {
	var poor *dns.Msg
	var errs []error
	for range 2 {
		for _, u := range order(upstreams, time.Now()) {
			m, err := f.exchange(ctx, u, key, q)
			if ctx.Err() != nil && err != nil {
				errs = append(errs, err)
				break
			}
			if err != nil {
				if len(upstreams) > 1 {
					f.suspect(ctx, u)
				}
				errs = append(errs, err)
				continue
			}
			u.down.Store(0)
			if m.Rcode == dns.RcodeServerFailure || m.Rcode == dns.RcodeRefused {
				poor = &dns.Msg{MsgHdr: m.MsgHdr} // its records could take a megabyte while the next upstream stalls
				continue
			}
			f.cache.put(key, m, time.Now())
			return m, nil
		}
		if poor != nil || ctx.Err() != nil {
			break
		}
	}
	if poor != nil {
		return poor, nil
	}
	return nil, errors.Join(append(errs, errNobody)...)
}

// suspect asks an upstream that has failed a neutral question, and marks the upstream as down if that fails too. A healthy upstream can
// fail for one name, and any pod can ask for that name. The other upstreams may lack the local names, or a filter.
func (f *forwarder) suspect(ctx context.Context, u *upstream) {
	markDown := func() { u.down.Store(time.Now().Add(downFor).UnixNano()) }
	if u.down.Load() != 0 { // it has not answered since its last outage, so other queries should not wait for the probe
		markDown()
	}
	if u.probing.Swap(true) {
		return
	}
	f.probes.Go(func() {
		defer u.probing.Store(false)
		root := dns.Question{Name: ".", Qtype: dns.TypeNS, Qclass: dns.ClassINET}
		if _, err := f.exchange(context.WithoutCancel(ctx), u, question{rd: true}, root); err != nil {
			markDown()
		} else {
			u.down.Store(0)
		}
	})
}

// order returns the upstreams in the order in which to ask them.
func order(upstreams []*upstream, now time.Time) []*upstream {
	var up, down []*upstream
	for _, u := range upstreams {
		if u.down.Load() > now.UnixNano() {
			down = append(down, u)
		} else {
			up = append(up, u)
		}
	}
	return append(up, down...)
}

// exchange asks one upstream over UDP. It retries over TCP if the answer is truncated, and without
// EDNS if the upstream does not support it.
func (f *forwarder) exchange(ctx context.Context, u *upstream, key question, q dns.Question) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, f.cfg.Attempt)
	defer cancel()
	m := new(dns.Msg)
	m.Id = dns.Id()
	m.RecursionDesired = key.rd
	m.CheckingDisabled = key.cd
	m.Question = []dns.Question{q}
	m.SetEdns0(ednsUDP, key.do)
	got, err := f.send(ctx, "udp", u, m)
	if err == nil && rejectsEDNS(got) {
		m.Extra = nil
		got, err = f.send(ctx, "udp", u, m)
	}
	if err != nil || !got.Truncated {
		return got, err
	}
	if full, err := f.send(ctx, "tcp", u, m); err == nil {
		return full, nil
	}
	return got, nil
}

// once sends m and checks that the reply answers it. Every question uses its own socket, and so its
// own port, which makes answers hard to forge.
func once(ctx context.Context, network string, u *upstream, m *dns.Msg) (*dns.Msg, error) {
	conn, err := outbound.Dialer().DialContext(ctx, network, u.addr.String())
	if err != nil {
		return nil, err
	}
	return exchangeOn(ctx, conn, m)
}

// exchangeOn is once for a connection, which it closes.
func exchangeOn(ctx context.Context, conn net.Conn, m *dns.Msg) (*dns.Msg, error) {
	defer conn.Close()
	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	c := &dns.Conn{Conn: conn, UDPSize: maxUDP}
	if err := c.WriteMsg(m); err != nil {
		return nil, err
	}
	raw, err := readResponse(c, m.Id)
	if err != nil {
		return nil, err
	}
	if expandsTooFar(raw) {
		return nil, errExpands
	}
	got := new(dns.Msg)
	if err := got.Unpack(raw); err != nil {
		return nil, err
	}
	if !isReplyTo(got, m) {
		return nil, errForeign
	}
	return got, nil
}

// readResponse returns the next message with an ID, in wire format.
func readResponse(c *dns.Conn, id uint16) ([]byte, error) {
	for {
		var header dns.Header
		raw, err := c.ReadMsgHeader(&header)
		if err != nil || header.Id == id {
			return raw, err
		}
	}
}

// isReplyTo reports whether reply has the ID and the question of query. Any other message may be forged, and must not
// reach the cache.
func isReplyTo(reply, query *dns.Msg) bool {
	if !reply.Response || reply.Id != query.Id || len(reply.Question) != 1 {
		return false
	}
	return reply.Question[0].Qtype == query.Question[0].Qtype && strings.EqualFold(reply.Question[0].Name, query.Question[0].Name)
}

// rejectsEDNS reports whether a reply comes from a server that does not support EDNS.
func rejectsEDNS(reply *dns.Msg) bool {
	notUnderstood := reply.Rcode == dns.RcodeFormatError || reply.Rcode == dns.RcodeNotImplemented
	return notUnderstood && reply.IsEdns0() == nil
}
