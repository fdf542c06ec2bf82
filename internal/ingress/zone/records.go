package zone

import (
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/api/routing"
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
	// names has true for the names with addresses, and false for the other names above them.
	names     map[string]bool
	addresses []netip.Addr
}

// newRecords returns the records of a configuration, or nil if it has no zone.
func newRecords(c routing.Config) *records {
	if c.Options.Zone == "" {
		return nil
	}
	r := &records{origin: c.Options.Zone + ".", names: map[string]bool{}, addresses: c.Options.Addresses}
	r.add(r.server())
	for host := range c.Hosts {
		if name := host + "."; name == r.origin || strings.HasSuffix(name, "."+r.origin) {
			r.add(name)
		}
	}
	return r
}

// server returns the name of the zone's name server.
func (r *records) server() string { return "ns." + r.origin }

func (r *records) add(name string) {
	r.names[name] = true
	for name != r.origin {
		name = parent(name)
		if _, exists := r.names[name]; !exists {
			r.names[name] = false
		}
	}
}

// parent returns a name without its first label.
func parent(name string) string {
	next, _ := dns.NextLabel(name, 0)
	return name[next:]
}

// answer fills m with the answer to q.
func (r *records) answer(m *dns.Msg, q dns.Question) {
	name := strings.ToLower(q.Name)
	if q.Qclass != dns.ClassINET || q.Qtype == dns.TypeAXFR || q.Qtype == dns.TypeIXFR || !dns.IsSubDomain(r.origin, name) {
		m.Rcode = dns.RcodeRefused
		return
	}
	served, exists := r.names[name]
	// As in an Ingress, and unlike in a zone file, a wildcard stands for exactly one label.
	served = served || r.names["*."+parent(name)] && !routing.IsReserved(name)
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: dns.ClassINET, Ttl: ttl}
	switch {
	case !served && !exists:
		m.Rcode = dns.RcodeNameError
	case q.Qtype == dns.TypeANY: // RFC 8482
		header.Rrtype = dns.TypeHINFO
		m.Answer = []dns.RR{&dns.HINFO{Hdr: header, Cpu: "RFC8482"}}
	case q.Qtype == dns.TypeSOA && name == r.origin:
		m.Answer = []dns.RR{r.soa()}
	case q.Qtype == dns.TypeNS && name == r.origin:
		m.Answer = []dns.RR{&dns.NS{Hdr: header, Ns: r.server()}}
	case served && (q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA):
		if len(r.addresses) == 0 { // not known yet; an empty answer would be cached
			m.Rcode = dns.RcodeServerFailure
			return
		}
		m.Answer = r.addressRecords(header)
	}
	m.Authoritative = true
	if len(m.Answer) == 0 {
		m.Ns = []dns.RR{r.soa()}
	}
}

func (r *records) addressRecords(header dns.RR_Header) (out []dns.RR) {
	for _, a := range r.addresses {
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
