package dns

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/base/liveheap"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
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

// hipRecord returns a record with a number of compressed names, each of which repeats the name of the question.
func hipRecord(names int) dns.RR {
	return &dns.RFC3597{
		Hdr:   dns.RR_Header{Name: ".", Rrtype: dns.TypeHIP, Class: dns.ClassINET},
		Rdata: "00000000" + strings.Repeat("c00c", names),
	}
}

func TestCompressedNamesDoNotMultiplyAResponse(t *testing.T) {
	var addresses []dns.RR
	const ordinary = "many-addresses.of-one-service.eu-central-1.example.org."
	for i := range 4000 {
		header := dns.RR_Header{Name: ordinary, Rrtype: dns.TypeA, Class: dns.ClassINET}
		addresses = append(addresses, &dns.A{Hdr: header, A: []byte{192, 12, byte(i >> 8), byte(i)}})
	}
	longest := strings.Repeat(strings.Repeat(`\001`, 62)+".", 4)
	for _, c := range []struct {
		name, question string
		records        []dns.RR
		want           int
	}{
		{name: "4,000 addresses", question: ordinary, records: addresses, want: 4000},
		{name: "one compressed name", question: longest, records: []dns.RR{hipRecord(1)}, want: 1},
		{name: "32,000 compressed names", question: longest, records: []dns.RR{hipRecord(32_000)}, want: 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			up := newUpstream(t, func(req *dns.Msg, tcp bool) *dns.Msg {
				m := new(dns.Msg).SetReply(req)
				m.Compress = true
				m.Truncated = !tcp
				if tcp {
					m.Answer = c.records
				}
				return m
			})
			s := forwarding(t, Config{}, up)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			got := s.respond(t.Context(), new(dns.Msg).SetQuestion(c.question, dns.TypeANY), netip.Addr{})
			runtime.ReadMemStats(&after)
			if len(got.Answer) != c.want {
				t.Errorf("got %d records, want %d", len(got.Answer), c.want)
			}
			if took := after.TotalAlloc - before.TotalAlloc; took > 4<<20 {
				t.Errorf("one response took %d bytes, want at most 4 MiB", took)
			}
		})
	}
}

func TestInvalidNamesCountAgainstAResponse(t *testing.T) {
	pointers := bytes.Repeat([]byte{0xc0}, 60_000) // each leads to the offset 192
	long := bytes.Repeat(append([]byte{63}, make([]byte, 63)...), 4)
	noise := make([]byte, 60_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	for _, c := range []struct {
		name    string
		raw     []byte
		refused bool
	}{
		{"a name that is too long", slices.Concat(make([]byte, 192), long, []byte{0}, pointers[:10_000]), true},
		{"a loop", pointers, true},
		{"random data, such as signatures", noise, false},
	} {
		if got := expandsTooFar(c.raw); got != c.refused {
			t.Errorf("%s: refused is %t, want %t", c.name, got, c.refused)
		}
	}
}

// emptyTexts returns a reply with a record that takes 16 bytes in memory for each of its n bytes.
func emptyTexts(req *dns.Msg, n int) *dns.Msg {
	m := new(dns.Msg).SetReply(req)
	header := dns.RR_Header{Name: req.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: 30}
	m.Answer = []dns.RR{&dns.TXT{Hdr: header, Txt: make([]string, n)}}
	return m
}

func TestFailureRetainsNoRecords(t *testing.T) {
	up := newUpstream(t, func(req *dns.Msg, _ bool) *dns.Msg {
		m := emptyTexts(req, 100)
		m.Rcode = dns.RcodeRefused
		return m
	})
	got := forwarding(t, Config{}, up).respond(t.Context(), new(dns.Msg).SetQuestion("a.test.", dns.TypeTXT), netip.Addr{})
	if got.Rcode != dns.RcodeRefused || len(got.Answer) > 0 {
		t.Errorf("got %s, want REFUSED without records", words(got))
	}
}

func TestCacheHoldsNoUnpackedAnswers(t *testing.T) {
	const entries = 1000
	c := newCache(entries)
	liveheap.Collect()
	before := liveheap.Size()
	for i := range entries {
		name := fmt.Sprint(i, ".test.")
		c.put(question{name: name}, emptyTexts(new(dns.Msg).SetQuestion(name, dns.TypeTXT), maxCacheSize-100), time.Now())
	}
	liveheap.Collect()
	if each := (liveheap.Size() - before) / entries; len(c.m) != entries || each > 4*maxCacheSize {
		t.Errorf("%d answers take %d bytes each, want %d of about %d", len(c.m), each, entries, maxCacheSize)
	}
}

func TestQueriesAboutPortsWaitOnlyForTheirNamespace(t *testing.T) {
	s := unstarted(t)
	s.SetRecords(cluster())
	eve := netip.MustParseAddr("10.244.0.2")
	s.cfg.Namespace = func(a netip.Addr) string { return map[netip.Addr]string{eve: "eve", eve.Next(): "shop"}[a] }
	faketime.Test(t, func(t *testing.T) {
		isAnswered := func(from netip.Addr, name string, qtype uint16) bool {
			return s.respondInTurn(t.Context(), new(dns.Msg).SetQuestion(name+".svc.cluster.local.", qtype), from, false) != nil
		}
		release, _ := s.portQueries.Acquire(nil, "eve", 1) // a slow answer
		var waiting sync.WaitGroup
		for range maxPortQueries - 1 {
			waiting.Go(func() {
				if !isAnswered(eve, "web.default", dns.TypeSRV) {
					t.Error("a query that has waited is dropped")
				}
			})
		}
		synctest.Wait()
		if isAnswered(eve, "web.default", dns.TypeANY) || isAnswered(eve, "_tcp.web.default", dns.TypeA) {
			t.Error("a query beyond the limit is answered")
		}
		if !isAnswered(eve, "web.default", dns.TypeA) || !isAnswered(eve.Next(), "web.default", dns.TypeSRV) {
			t.Error("a query for an address, or from another namespace, is dropped")
		}
		embedded := NewEmbedded(EmbeddedConfig{Client: eve, Node: func() *Server { return s }})
		if embedded.respond(t.Context(), new(dns.Msg).SetQuestion("web.default.svc.cluster.local.", dns.TypeSRV), false) != nil {
			t.Error("a Compose container's query beyond the limit is answered")
		}
		release()
		waiting.Wait()
	})
}
