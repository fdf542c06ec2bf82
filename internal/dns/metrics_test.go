package dns

import (
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestMetrics(t *testing.T) {
	r := prometheus.NewRegistry()
	m, from := NewMetrics(r), netip.MustParseAddr("::ffff:10.0.0.1")
	reply := []byte{0, 0, 0, dns.RcodeNameError}
	signed := new(dns.Msg).SetQuestion("a.", dns.TypeAAAA).SetEdns0(512, true)
	for _, q := range []*dns.Msg{new(dns.Msg).SetQuestion("a.", dns.TypeA), signed} {
		msg, err := q.Pack()
		if err != nil {
			t.Fatal(err)
		}
		if n := testing.AllocsPerRun(99, func() { m.observe(fastAnswered(time.Now(), from, msg, reply)) }); n > 0 {
			t.Errorf("counting the query %v allocates %v times, want 0", q, n)
		}
	}
	m.observe(answered{from: netip.IPv6Loopback(), tcp: true, qtype: 4711, rcode: dns.RcodeBadVers})
	testkit.Scrape(r).Check(t, map[string]float64{
		"coredns_dns_requests_total type=A proto=udp family=1": 100, "coredns_dns_requests_total type=AAAA": 100,
		"coredns_dns_requests_total type=other proto=tcp family=2": 1, "coredns_dns_do_requests_total": 100,
		"coredns_dns_responses_total rcode=NXDOMAIN": 200, "coredns_dns_responses_total rcode=other": 1,
	})
}
