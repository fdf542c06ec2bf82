package dns

import (
	"fmt"
	"net/netip"
	"runtime"
	"testing"

	"github.com/miekg/dns"
)

func TestLongQueryIsNotUnpacked(t *testing.T) {
	s := serve(t, Config{}, cluster())
	m := new(dns.Msg).SetQuestion("web.default.svc.cluster.local.", dns.TypeA).SetEdns0(ednsUDP, false)
	m.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_PADDING{Padding: make([]byte, 2000)}}
	for _, network := range []string{"udp", "tcp"} {
		if got := exchange(t, s, network, m); got.Rcode != dns.RcodeFormatError {
			t.Errorf("%s: got %s, want FORMERR", network, words(got))
		}
	}
}

func TestEndpointsMultiplyNoPorts(t *testing.T) {
	var ports []Port
	for i := range uint16(1000) {
		ports = append(ports, Port{Name: fmt.Sprint("p", i), Protocol: "TCP", Port: i + 1})
	}
	wide := Service{Namespace: "n", Name: "s", Headless: true}
	for i := range 100 {
		wide.Endpoints = append(wide.Endpoints, endpoint(fmt.Sprint("10.244.2.", i), "", true, ports...))
	}
	s := unstarted(t)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s.SetRecords(NewRecords(nil, []Service{wide}, nil))
	req := new(dns.Msg).SetQuestion("s.n.svc.cluster.local.", dns.TypeSRV)
	all := s.respond(t.Context(), req, netip.Addr{})
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; got > 3<<20 {
		t.Errorf("the records and one answer took %d bytes, want at most 3 MiB", got)
	}
	fit(all, req, true)
	if !all.Truncated {
		t.Errorf("an answer with %d of 100,000 records is not marked as truncated", len(all.Answer))
	}
	req.SetQuestion("_p999._tcp.s.n.svc.cluster.local.", dns.TypeSRV)
	if got := len(s.respond(t.Context(), req, netip.Addr{}).Answer); got != 100 {
		t.Errorf("the last port has %d records, want 100", got)
	}
}
