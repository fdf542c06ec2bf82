package dns

import (
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/telemetry"
)

// The values of the labels. All other types and codes count as the last value, so that clients cannot create series.
var (
	protocols = [...]string{"udp", "tcp"}
	families  = [...]string{"1", "2"} // IPv4, IPv6
	types     = [...]uint16{
		dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeHTTPS, dns.TypeMX, dns.TypeNS, dns.TypePTR, dns.TypeSOA, dns.TypeSRV, dns.TypeTXT,
		dns.TypeNone,
	}
)

const (
	rcodes = dns.RcodeRefused + 2
	// The server and the zone of a CoreDNS with the usual configuration.
	serverLabel, zoneLabel = "dns://:53", "."
)

// Metrics holds the metrics of a server, under the names of CoreDNS.
type Metrics struct {
	requests  [len(protocols)][len(families)][len(types)]atomic.Uint64
	responses [rcodes]atomic.Uint64
	dnssec    atomic.Uint64
	duration  prometheus.Observer
	in, out   [len(protocols)]prometheus.Observer
	server    atomic.Pointer[Server] // the newest
}

// NewMetrics adds the metrics to r, which may be nil.
func NewMetrics(r *prometheus.Registry) *Metrics {
	m := &Metrics{duration: telemetry.Histogram("coredns_dns_request_duration_seconds", "server zone", "Time to answer a query.").
		Histograms(r, prometheus.ExponentialBuckets(0.00025, 4, 9)).WithLabelValues(serverLabel, zoneLabel)}
	sizes := []float64{64, 128, 256, 512, ednsUDP, maxUDP, dns.MaxMsgSize}
	in := telemetry.Histogram("coredns_dns_request_size_bytes", "server zone proto", "Size of queries.").Histograms(r, sizes)
	out := telemetry.Histogram("coredns_dns_response_size_bytes", "server zone proto", "Size of responses.").Histograms(r, sizes)
	for i, p := range protocols {
		m.in[i] = in.WithLabelValues(serverLabel, zoneLabel, p)
		m.out[i] = out.WithLabelValues(serverLabel, zoneLabel, p)
	}
	telemetry.Counter("coredns_dns_requests_total", "server zone proto family type", "DNS queries.").Read(r, m.readRequests)
	telemetry.Counter("coredns_dns_responses_total", "server zone rcode", "DNS responses.").Read(r, func(emit telemetry.Emit) {
		for code := range rcodes - 1 {
			emit(float64(m.responses[code].Load()), serverLabel, zoneLabel, dns.RcodeToString[code])
		}
		emit(float64(m.responses[rcodes-1].Load()), serverLabel, zoneLabel, "other")
	})
	telemetry.Counter("coredns_dns_do_requests_total", "server zone", "Queries that ask for DNSSEC records.").
		Read(r, func(emit telemetry.Emit) { emit(float64(m.dnssec.Load()), serverLabel, zoneLabel) })
	stat := func(value func(Stats) uint64, labels ...string) func(telemetry.Emit) {
		return func(emit telemetry.Emit) {
			if s := m.server.Load(); s != nil {
				emit(float64(value(s.Stats())), labels...)
			}
		}
	}
	telemetry.Gauge("coredns_cache_entries", "server", "Cached answers of the upstream resolvers.").
		Read(r, stat(func(s Stats) uint64 { return s.Cached }, serverLabel))
	telemetry.Counter("coredns_cache_hits_total", "server", "Queries for names outside the cluster that the cache answered.").
		Read(r, stat(func(s Stats) uint64 { return s.CacheHits }, serverLabel))
	telemetry.Counter("coredns_cache_misses_total", "server", "Queries that went to an upstream resolver.").
		Read(r, stat(func(s Stats) uint64 { return s.Forwarded }, serverLabel))
	telemetry.Counter("wherry_dns_forward_failures_total", "", "Queries that no upstream resolver answered.").
		Read(r, stat(func(s Stats) uint64 { return s.Failures }))
	return m
}

func (m *Metrics) readRequests(emit telemetry.Emit) {
	for p, protocol := range protocols {
		for f, family := range families {
			for t, qtype := range types {
				name := dns.TypeToString[qtype]
				if qtype == dns.TypeNone {
					name = "other"
				}
				if n := m.requests[p][f][t].Load(); n > 0 || p+f+t == 0 {
					emit(float64(n), serverLabel, zoneLabel, protocol, family, name)
				}
			}
		}
	}
}

// answered is a query with its response.
type answered struct {
	began          time.Time
	from           netip.Addr
	tcp, dnssec    bool
	qtype          uint16
	rcode, in, out int
}

// observe records a query. It does not allocate.
func (m *Metrics) observe(e answered) {
	t := 0
	for t < len(types)-1 && types[t] != e.qtype {
		t++
	}
	p := oneIf(e.tcp)
	m.requests[p][oneIf(e.from.Unmap().Is6())][t].Add(1)
	m.responses[min(e.rcode, rcodes-1)].Add(1)
	if e.dnssec {
		m.dnssec.Add(1)
	}
	m.in[p].Observe(float64(e.in))
	m.out[p].Observe(float64(e.out))
	m.duration.Observe(time.Since(e.began).Seconds())
}
