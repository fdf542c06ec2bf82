package zone

import (
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// ttl is the life of all answers in caches, in seconds, also of negative ones.
	ttl = 30
	// maxAddresses limits the addresses in an answer.
	maxAddresses = 8
)

// records is the content of the zone. Names are in lower case and end with a dot.
type records struct {
	origin string
	// names has the hosts and wildcards, and nil for the other names above them.
	names map[string]*host
}

// host is a name or wildcard that an Ingress or a Gateway serves.
type host struct {
	addresses []netip.Addr
	// anyDepth means that a wildcard stands for one or more labels, as in a Gateway. In an Ingress it stands for one.
	anyDepth bool
}

// newRecords returns the records of a configuration, or nil if it has no zone.
func newRecords(c routing.Config) *records {
	if c.Options.Zone == "" {
		return nil
	}
	r := &records{origin: c.Options.Zone + ".", names: map[string]*host{}}
	ingress := &host{addresses: c.Options.Addresses}
	for key := range c.Hosts {
		if name, _ := routing.HostOf(key); name == key { // the other hosts are in Names
			r.add(key+".", ingress)
		}
	}
	for name, n := range c.Names {
		r.add(name+".", &host{addresses: n.Addresses, anyDepth: true})
	}
	r.add(r.server(), ingress) // a Gateway's addresses do not lead to this server
	return r
}

// server returns the name of the zone's name server.
func (r *records) server() string { return "ns." + r.origin }

// add ignores a name outside the zone.
func (r *records) add(name string, h *host) {
	if name != r.origin && !strings.HasSuffix(name, "."+r.origin) {
		return
	}
	r.names[name] = h
	for len(name) > len(r.origin) {
		name = parent(name)
		if _, exists := r.names[name]; !exists {
			r.names[name] = nil
		}
	}
}

// find returns the most specific host for a name in the zone, or nil.
func (r *records) find(name string) *host {
	if h := r.names[name]; h != nil || routing.IsReserved(name) {
		return h
	}
	for depth := 1; len(name) > len(r.origin); depth++ {
		name = parent(name)
		h := r.names["*."+name]
		if h == nil {
			continue
		}
		if depth == 1 || h.anyDepth {
			return h
		}
	}
	return nil
}

// parent returns a name without its first label.
func parent(name string) string {
	next, _ := dns.NextLabel(name, 0)
	return name[next:]
}

// answer fills m with the answer to q.
func (r *records) answer(m *dns.Msg, q dns.Question) {
	name := strings.ToLower(q.Name)
	isTransfer := q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR
	if q.Qclass != dns.ClassINET || isTransfer || !dns.IsSubDomain(r.origin, name) {
		m.Rcode = dns.RcodeRefused
		return
	}
	_, exists := r.names[name]
	h := r.find(name)
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: ttl}
	switch {
	case h == nil && !exists:
		m.Rcode = dns.RcodeNameError
	case q.Qtype == dns.TypeANY: // RFC 8482
		header.Rrtype = dns.TypeHINFO
		m.Answer = []dns.RR{&dns.HINFO{Hdr: header, Cpu: "RFC8482"}}
	case q.Qtype == dns.TypeSOA && name == r.origin:
		m.Answer = []dns.RR{r.soa()}
	case q.Qtype == dns.TypeNS && name == r.origin:
		m.Answer = []dns.RR{&dns.NS{Hdr: header, Ns: r.server()}}
	case h != nil && (q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA):
		// A host's address is not known yet, and an empty answer would be cached. The server's name has no address for
		// as long as Gateways have them all, and a lasting SERVFAIL would make resolvers avoid the server.
		if len(h.addresses) == 0 && name != r.server() {
			m.Rcode = dns.RcodeServerFailure
			return
		}
		m.Answer = h.addressRecords(header)
	}
	m.Authoritative = true
	if len(m.Answer) == 0 {
		m.Ns = []dns.RR{r.soa()}
	}
}

func (h *host) addressRecords(header dns.RR_Header) (out []dns.RR) {
	for _, a := range h.addresses {
		if header.Rrtype == dns.TypeA && a.Is4() {
			out = append(out, &dns.A{Hdr: header, A: a.AsSlice()})
		} else if header.Rrtype == dns.TypeAAAA && a.Is6() {
			out = append(out, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
		}
	}
	return out[:min(len(out), maxAddresses)]
}

// soa returns the zone's SOA record. The serial never changes, since no server transfers the zone.
func (r *records) soa() dns.RR {
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: r.origin, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: ttl},
		Ns:  r.server(), Mbox: "hostmaster." + r.origin, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: ttl,
	}
}
