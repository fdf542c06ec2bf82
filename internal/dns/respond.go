package dns

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// maxChain bounds the aliases followed for one question.
const maxChain = 8

// serve answers one message.
func (s *Server) serve(ctx context.Context, w dns.ResponseWriter, req *dns.Msg, tcp bool) {
	e := answered{began: time.Now(), from: remote(w.RemoteAddr()), tcp: tcp, in: req.Len()}
	m := s.respondInTurn(ctx, req, e.from, tcp)
	if m == nil {
		return
	}
	if len(req.Question) > 0 {
		e.qtype = req.Question[0].Qtype
	}
	opt := req.IsEdns0()
	e.dnssec = opt != nil && opt.Do()
	e.rcode = m.Rcode
	e.out = m.Len()
	s.cfg.Metrics.observe(e)
	// If the client has gone, there is no one to report the error to.
	_ = w.WriteMsg(m)
}

// respondInTurn returns the answer in the size that the client accepts, or nil if req is dropped.
func (s *Server) respondInTurn(ctx context.Context, req *dns.Msg, from netip.Addr, tcp bool) *dns.Msg {
	release, ok := s.awaitTurn(ctx, req, from)
	if !ok {
		return nil
	}
	defer release()
	m := s.respond(ctx, req, from)
	if m != nil {
		fit(m, req, tcp)
	}
	return m
}

// awaitTurn reports whether req is to be answered; the caller must then call release. A namespace gets one answer about ports at a time,
// so that its queries cannot occupy all processors.
func (s *Server) awaitTurn(ctx context.Context, req *dns.Msg, from netip.Addr) (release func(), ok bool) {
	if !s.asksAboutPorts(req) {
		return func() {}, true
	}
	return s.portQueries.Acquire(ctx.Done(), s.accountOf(from), 1)
}

// asksAboutPorts reports whether the answer depends on the ports of a service, of which there can be thousands. No such answer waits
// for an upstream.
func (s *Server) asksAboutPorts(req *dns.Msg) bool {
	if len(req.Question) != 1 {
		return false
	}
	q := req.Question[0]
	if !asksFor(q.Qtype, dns.TypeSRV) && !strings.HasPrefix(q.Name, "_") {
		return false
	}
	_, _, inCluster := cut(q.Name, s.domain)
	return inCluster
}

// accountOf returns the namespace of a pod, or the address of any other client.
func (s *Server) accountOf(client netip.Addr) string {
	if s.cfg.Namespace == nil {
		return client.String()
	}
	return cmp.Or(s.cfg.Namespace(client), client.String())
}

func remote(a net.Addr) netip.Addr {
	p, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.Addr{}
	}
	return p.Addr().Unmap()
}

// fit cuts m to the size that the client accepts. It first drops additional records, without
// setting the TC flag, and then answers, with TC set so that the client retries over TCP.
func fit(m, req *dns.Msg, tcp bool) {
	size := dns.MaxMsgSize
	if !tcp {
		size = dns.MinMsgSize
		if opt := req.IsEdns0(); opt != nil {
			size = min(max(size, int(opt.UDPSize())), maxUDP)
		}
	}
	if m.Len() > size {
		m.Compress = true
		if m.Len() > size {
			opt := m.IsEdns0()
			m.Extra = nil
			if opt != nil {
				m.Extra = []dns.RR{opt}
			}
		}
	}
	m.Truncate(size)
}

// respond returns the answer to req, or nil if req must not be answered.
func (s *Server) respond(ctx context.Context, req *dns.Msg, from netip.Addr) *dns.Msg {
	return reply(req, s.forward.available(), func(m *dns.Msg) { s.question(ctx, m, req, from) })
}

// reply returns the answer to req, or nil if req must not be answered. It calls fill if req is a query with one question.
func reply(req *dns.Msg, recursive bool, fill func(m *dns.Msg)) *dns.Msg {
	if req.Response {
		return nil
	}
	m := new(dns.Msg)
	m.SetReply(req)
	m.RecursionAvailable = recursive
	opt := req.IsEdns0()
	if opt != nil {
		m.SetEdns0(ednsUDP, opt.Do())
	}
	switch {
	case req.Opcode != dns.OpcodeQuery:
		m.Rcode = dns.RcodeNotImplemented
	case len(req.Question) != 1:
		m.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		m.Rcode = dns.RcodeBadVers
	default:
		fill(m)
	}
	return m
}

// question fills m with the answer to the only question of req.
func (s *Server) question(ctx context.Context, m, req *dns.Msg, from netip.Addr) {
	q := req.Question[0]
	internetClass := q.Qclass == dns.ClassINET || q.Qclass == dns.ClassANY
	zoneTransfer := q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR
	if !internetClass || zoneTransfer {
		m.Rcode = dns.RcodeRefused
		return
	}
	if labels, spelt, ok := cut(q.Name, s.domain); ok {
		s.cluster(ctx, m, req, labels, spelt, from)
		return
	}
	if a, ok := fromReverse(q.Name); ok && asksFor(q.Qtype, dns.TypePTR) {
		z := s.zone(q.Name, s.domain, q.Qtype)
		if z == nil {
			m.Rcode = dns.RcodeServerFailure
			return
		}
		if answer, ok := z.reverse(a); ok {
			m.Authoritative = true
			m.Answer = answer
			return
		}
		if !s.forward.forwards(q.Name) {
			m.Rcode = dns.RcodeNameError
			return
		}
	}
	if !s.forward.forwards(q.Name) {
		m.Rcode = dns.RcodeRefused
		return
	}
	s.forward.answer(ctx, m, req, from)
}

// answer fills m with the upstreams' answer to the only question of req.
func (f *forwarder) answer(ctx context.Context, m, req *dns.Msg, from netip.Addr) {
	got, err := f.ask(ctx, req, req.Question[0], from)
	if err != nil {
		m.Rcode = dns.RcodeServerFailure
		return
	}
	adopt(m, got)
}

// adopt copies an upstream's answer into m.
func adopt(m, got *dns.Msg) {
	m.Rcode = got.Rcode
	m.RecursionAvailable = got.RecursionAvailable
	m.AuthenticatedData = got.AuthenticatedData
	m.Answer = got.Answer
	m.Ns = got.Ns
	own := m.Extra
	m.Extra = nil
	for _, rr := range got.Extra {
		if rr.Header().Rrtype != dns.TypeOPT {
			m.Extra = append(m.Extra, rr)
		}
	}
	m.Extra = append(m.Extra, own...)
}

// zone returns a zone that answers a question from the current records, or nil before the first
// SetRecords.
func (s *Server) zone(name, spelt string, qtype uint16) *zone {
	c := s.current.Load()
	if c == nil {
		return nil
	}
	return &zone{
		r: c.records, cfg: &s.cfg, self: s.self, name: name, domain: spelt, qtype: qtype,
		ttl: uint32(s.cfg.TTL.Seconds()), serial: c.serial, turn: s.nextTurn(),
	}
}

// nextTurn returns how far to rotate the records of the next answer.
func (s *Server) nextTurn() int { return int(s.turn.Add(1) & 0xffff) }

// cluster answers a name below the cluster domain.
func (s *Server) cluster(ctx context.Context, m, req *dns.Msg, labels []string, spelt string, from netip.Addr) {
	q := req.Question[0]
	z := s.zone(q.Name, spelt, q.Qtype)
	if z == nil {
		m.Rcode = dns.RcodeServerFailure
		return
	}
	m.Authoritative = true
	z.from = from
	r := z.answer(labels)
	m.Rcode = r.rcode
	m.Answer = r.answer
	extra := r.extra
	for n := 0; r.chase != ""; n++ {
		if n == maxChain {
			// The aliases form a loop.
			m.Rcode = dns.RcodeServerFailure
			m.Answer = nil
			return
		}
		target := r.chase
		if labels, spelt, ok := cut(target, s.domain); ok {
			next := *z
			next.name = target
			next.chased = true
			next.domain = spelt
			r = next.answer(labels)
			m.Rcode = r.rcode
			m.Answer = append(m.Answer, r.answer...)
			continue
		}
		if !s.chaseOutside(ctx, m, req, target, from) {
			return
		}
		break
	}
	if len(m.Answer) == 0 || m.Rcode == dns.RcodeNameError {
		m.Ns = []dns.RR{z.soa()}
	}
	m.Extra = append(extra, m.Extra...)
}

// chaseOutside completes an answer with the upstreams' records for target. It reports whether m
// still needs the cluster zone's authority section.
func (s *Server) chaseOutside(ctx context.Context, m, req *dns.Msg, target string, from netip.Addr) bool {
	if !s.forward.forwards(target) {
		return true
	}
	q := req.Question[0]
	q.Name = target
	got, err := s.forward.ask(ctx, req, q, from)
	if err != nil {
		m.Rcode = dns.RcodeServerFailure
		m.Answer = nil
		return false
	}
	m.Rcode = got.Rcode
	m.Answer = append(m.Answer, got.Answer...)
	m.Ns = got.Ns
	return false
}

// fromReverse returns the address that a name below in-addr.arpa or ip6.arpa encodes.
func fromReverse(name string) (netip.Addr, bool) {
	name = strings.ToLower(name)
	if rest, ok := strings.CutSuffix(name, ".in-addr.arpa."); ok {
		parts := strings.Split(rest, ".")
		var b [4]byte
		if len(parts) != len(b) {
			return netip.Addr{}, false
		}
		for i, p := range parts {
			n, err := strconv.ParseUint(p, 10, 8)
			if err != nil {
				return netip.Addr{}, false
			}
			b[3-i] = byte(n)
		}
		return netip.AddrFrom4(b), true
	}
	rest, ok := strings.CutSuffix(name, ".ip6.arpa.")
	parts := strings.Split(rest, ".")
	var b [16]byte
	if !ok || len(parts) != 2*len(b) {
		return netip.Addr{}, false
	}
	for i, p := range parts {
		n, err := strconv.ParseUint(p, 16, 4)
		if err != nil || len(p) != 1 {
			return netip.Addr{}, false
		}
		b[15-i/2] |= byte(n) << (4 * (i % 2))
	}
	return netip.AddrFrom16(b), true
}
