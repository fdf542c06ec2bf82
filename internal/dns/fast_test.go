package dns

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// unstarted returns a server without sockets. It has the records of cluster, and a service whose answer needs EDNS.
func unstarted(t testing.TB) *Server {
	t.Helper()
	s, err := Open(Config{Listen: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:0")}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	big := Service{Namespace: "default", Name: "big", Headless: true}
	for i := range 40 {
		big.Endpoints = append(big.Endpoints, endpoint(fmt.Sprint("10.244.2.", i), "", true))
	}
	e := cluster().Edit()
	e.PutService(big)
	s.SetRecords(e.Records())
	return s
}

// queries returns the queries for the addresses of a name, without and with EDNS.
func queries(t testing.TB, name string) (out [][]byte) {
	t.Helper()
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		m := new(dns.Msg).SetQuestion(name, qtype)
		for _, m := range []*dns.Msg{m, m.Copy().SetEdns0(ednsUDP, true)} {
			b, err := m.Pack()
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, b)
		}
	}
	return out
}

// FuzzFastPath checks that every reply of the fast path is the one that the slow path gives.
func FuzzFastPath(f *testing.F) {
	names := []string{"big.default.svc" + z, `web\.default.svc` + z, strings.Repeat("a.", 120) + z[1:]}
	for _, c := range table {
		names = append(names, c.name)
	}
	for _, name := range names {
		for _, b := range queries(f, name) {
			f.Add(b)
		}
	}
	s := unstarted(f)
	s.SetUpstreams([]netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:1")}) // for the RA flag; never asked
	f.Fuzz(func(t *testing.T, b []byte) {
		s.turn.Store(0)
		reply := s.fastReply(nil, b)
		if reply == nil {
			return
		}
		var req, got dns.Msg
		if err := req.Unpack(b); err != nil {
			t.Fatalf("a malformed query was answered: %v", err)
		}
		if err := got.Unpack(reply); err != nil {
			t.Fatal(err)
		}
		s.turn.Store(0)
		want := s.respond(t.Context(), &req, netip.Addr{})
		fit(want, &req, false)
		if got.String() != want.String() {
			t.Errorf("fast path:\n%v\nslow path:\n%v", &got, want)
		}
	})
}

func TestCommonQueriesTakeTheFastPath(t *testing.T) {
	s := unstarted(t)
	for _, name := range []string{
		"Web.default.svc", "v4.default.svc", "db.default.svc", "db-1.db.default.svc",
		"example.org.default.svc", "example.org.svc", "example.org", "web.default.svc.cluster.local.default.svc",
	} {
		for _, b := range queries(t, name+z) {
			if s.fastReply(nil, b) == nil {
				t.Errorf("%q takes the slow path", b)
			}
		}
	}
}

func TestMemoryOfManyServices(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	r := manyServices()
	if used := heap() - before; used > 5<<20 {
		t.Errorf("10,000 services take %d bytes, want at most 5 MiB", used)
	}
	runtime.KeepAlive(r)
}

func TestExamplesOfThePackageComment(t *testing.T) {
	text, err := os.ReadFile("dns.go")
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile(`(?m)^//\t(\S+\.) +([A-Z]+) +(.+)$`).FindAllStringSubmatch(string(text), -1)
	if len(examples) == 0 {
		t.Fatal("found no examples")
	}
	s := serve(t, Config{Pods: Verified}, cluster())
	for _, e := range examples {
		if got := words(ask(t, s, e[1], dns.StringToType[e[2]])); !strings.Contains(got+",", e[2]+" "+e[3]+",") {
			t.Errorf("%s: got %s", e[0], got)
		}
	}
}

func TestOverIPv6(t *testing.T) {
	listen := []netip.AddrPort{netip.MustParseAddrPort("[::1]:0")}
	upstream := serve(t, Config{Listen: listen, Domain: "other.test"}, cluster())
	s := serve(t, Config{Listen: listen, Upstreams: upstream.Addresses()}, cluster())
	reverse, _ := dns.ReverseAddr("fd01::11")
	for name, want := range map[string]string{
		"web.default.svc" + z:         "AAAA fd00::1:1",
		"ns.dns" + z:                  "AAAA ::1",
		"web.default.svc.other.test.": "AAAA fd00::1:1",
		reverse:                       "PTR db-1.db.default.svc" + z,
	} {
		for _, network := range []string{"udp", "tcp"} {
			got := exchange(t, s, network, new(dns.Msg).SetQuestion(name, dns.StringToType[strings.Fields(want)[0]]))
			if words(got) != "NOERROR: 5 IN "+want {
				t.Errorf("%s over %s: got %v, want %s", name, network, got, want)
			}
		}
	}
	if own := s.SetUpstreams(s.Addresses()); len(own) != 1 {
		t.Error("the server accepts itself as an upstream")
	}
}
