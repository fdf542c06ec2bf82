package zone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

var (
	home   = netip.MustParseAddr("192.168.1.9")
	public = netip.MustParseAddr("203.0.113.9")
)

func config() routing.Config {
	c := routing.Config{Hosts: map[string]*routing.Host{}}
	c.Options.Zone = "home.arpa"
	c.Options.Addresses = []netip.Addr{netip.MustParseAddr("192.168.1.2"), netip.MustParseAddr("192.168.1.3")}
	for _, h := range []string{
		routing.AnyHost, "web.home.arpa", "a.b.home.arpa", "a.web.home.arpa", "*.apps.home.arpa", "x.y.apps.home.arpa",
		"example.com", "nothome.arpa", "*.arpa.example",
	} {
		c.Hosts[h] = &routing.Host{}
	}
	return c
}

func server(c routing.Config) *Server {
	s := New("", nil)
	s.Apply(c)
	return s
}

// ask returns the answer to a datagram, and the sizes of both.
func ask(t *testing.T, s *Server, req *dns.Msg, from netip.Addr) (m *dns.Msg, sent, got int) {
	t.Helper()
	query, err := req.Pack()
	if err != nil {
		t.Fatal(err)
	}
	answer, m := s.respond(query, from), new(dns.Msg)
	if err := m.Unpack(answer); err != nil {
		t.Fatalf("%v: %v", req.Question, err)
	}
	return m, len(query), len(answer)
}

// summary returns the code, the data of the answers, and "SOA" for a negative answer.
func summary(m *dns.Msg) string {
	out := dns.RcodeToString[m.Rcode]
	for _, rr := range m.Answer {
		out += " " + dns.Field(rr, 1)
	}
	for _, rr := range m.Ns {
		out += " " + dns.TypeToString[rr.Header().Rrtype]
	}
	return out
}

func TestAnswers(t *testing.T) {
	const found, noData, noName = "NOERROR 192.168.1.2 192.168.1.3", "NOERROR SOA", "NXDOMAIN SOA"
	s := server(config())
	for question, want := range map[string]string{
		"web.home.arpa A": found, "WeB.Home.ARPA A": found, "web.home.arpa AAAA": noData, "web.home.arpa HTTPS": noData,
		"web.home.arpa SOA": noData, "web.home.arpa ANY": "NOERROR RFC8482", "other.home.arpa A": noName, "other.home.arpa ANY": noName,
		"a.b.home.arpa A": found, "b.home.arpa A": noData, "c.b.home.arpa A": noName, `a\.b.home.arpa A`: noName,
		"any.apps.home.arpa A": found, "y.apps.home.arpa A": found, "apps.home.arpa A": noData, "two.labels.apps.home.arpa A": noName,
		"home.arpa A": noData, "home.arpa SOA": "NOERROR ns.home.arpa.", "home.arpa NS": "NOERROR ns.home.arpa.", "ns.home.arpa A": found,
		"home.arpa AXFR": "REFUSED", "example.com A": "REFUSED", "nothome.arpa A": "REFUSED", "arpa NS": "REFUSED", " NS": "REFUSED",
		`web\.home.arpa A`: "REFUSED",
	} {
		name, qtype, _ := strings.Cut(question, " ")
		m, _, _ := ask(t, s, new(dns.Msg).SetQuestion(name+".", dns.StringToType[qtype]), home)
		if got := summary(m); got != want || m.RecursionAvailable || m.Authoritative != (want != "REFUSED") {
			t.Errorf("%s: %s, want %s; %v", question, got, want, &m.MsgHdr)
		}
	}
}

func TestAddresses(t *testing.T) {
	c := config()
	for _, tt := range []struct {
		addresses []netip.Addr
		want      string
	}{{nil, "SERVFAIL"}, {[]netip.Addr{home, netip.MustParseAddr("fd00::2")}, "NOERROR fd00::2"}} {
		c.Options.Addresses = tt.addresses
		if m, _, _ := ask(t, server(c), new(dns.Msg).SetQuestion("web.home.arpa.", dns.TypeAAAA), home); summary(m) != tt.want {
			t.Errorf("with %v: %s, want %s", tt.addresses, summary(m), tt.want)
		}
	}
}

func TestUnusualQueries(t *testing.T) {
	s := server(config())
	for want, change := range map[int]func(*dns.Msg){
		dns.RcodeSuccess:        func(*dns.Msg) {},
		dns.RcodeBadVers:        func(m *dns.Msg) { m.IsEdns0().SetVersion(1) },
		dns.RcodeNotImplemented: func(m *dns.Msg) { m.Opcode = dns.OpcodeUpdate },
		dns.RcodeFormatError:    func(m *dns.Msg) { m.Question = nil },
		dns.RcodeRefused:        func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS },
	} {
		req := new(dns.Msg).SetQuestion("web.home.arpa.", dns.TypeA).SetEdns0(4096, false)
		change(req)
		if m, _, _ := ask(t, s, req, home); m.Rcode != want || m.IsEdns0() == nil || m.IsEdns0().UDPSize() != maxMessage {
			t.Errorf("want code %d with EDNS, got %v", want, m)
		}
	}
	response, err := new(dns.Msg).SetReply(new(dns.Msg).SetQuestion("web.home.arpa.", dns.TypeA)).Pack()
	if err != nil || s.respond(response, home) != nil || s.respond([]byte("junk"), home) != nil {
		t.Errorf("a response or junk was answered (%v)", err)
	}
}

func TestNoAmplifier(t *testing.T) {
	s := server(config())
	for _, name := range []string{"web.home.arpa.", "other.home.arpa."} {
		req := new(dns.Msg).SetQuestion(name, dns.TypeA).SetEdns0(4096, false)
		if m, sent, got := ask(t, s, req, public); got > sent || !m.Truncated {
			t.Errorf("%s: %d bytes were answered with %d: %v", name, sent, got, m)
		}
		if m, _, _ := ask(t, s, req, netip.Addr{}); m.Truncated {
			t.Errorf("%s: truncated over TCP", name)
		}
	}
}

func TestListensOnlyWithZone(t *testing.T) {
	testkit.Leaks(t)
	host := testkit.Loopback()
	address := netip.AddrPortFrom(host, testkit.FreePort(t, host)).String()
	s := New(address, slog.New(slog.NewTextHandler(t.Output(), nil)))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = s.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	for range 2 {
		s.Apply(config())
		for _, network := range []string{"udp", "tcp"} {
			testkit.Eventually(t, time.Minute, func() error {
				m, _, err := (&dns.Client{Net: network}).Exchange(new(dns.Msg).SetQuestion("web.home.arpa.", dns.TypeA), address)
				if err == nil && len(m.Answer) != 2 {
					return fmt.Errorf("over %s: %v", network, m)
				}
				return err
			})
		}
		s.Apply(routing.Config{})
		testkit.Eventually(t, time.Minute, func() error {
			if conn, err := net.Dial("tcp", address); err == nil {
				return errors.Join(errors.New("the server still listens"), conn.Close())
			}
			return nil
		})
	}
}

func TestNoWildcardCoversWPAD(t *testing.T) {
	c := config()
	c.Hosts["*.home.arpa"] = &routing.Host{}
	c.Hosts["wpad.granted.home.arpa"] = &routing.Host{}
	for _, tt := range []struct {
		name string
		want int
	}{
		{"other.home.arpa.", dns.RcodeSuccess},
		{"WPAD.home.arpa.", dns.RcodeNameError},
		{"isatap.home.arpa.", dns.RcodeNameError},
		{"wpad.apps.home.arpa.", dns.RcodeNameError},
		{"wpad.granted.home.arpa.", dns.RcodeSuccess},
	} {
		if m, _, _ := ask(t, server(c), new(dns.Msg).SetQuestion(tt.name, dns.TypeA), home); m.Rcode != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, summary(m), dns.RcodeToString[tt.want])
		}
	}
}

func TestNamesOfGateways(t *testing.T) {
	const ingress, gateway, noData, noName = "NOERROR 192.168.1.2 192.168.1.3", "NOERROR 192.168.1.9", "NOERROR SOA", "NXDOMAIN SOA"
	c := config()
	c.Hosts["*.both.home.arpa"] = &routing.Host{}
	c.Hosts["*.narrow.lab.home.arpa"] = &routing.Host{}
	c.Hosts["exact.lab.home.arpa"] = &routing.Host{}
	c.Hosts[routing.HostKey(10300, "", "key.hidden.home.arpa")] = &routing.Host{}
	c.Names = map[string]*routing.ZoneName{"pending.lab.home.arpa": {}, "*.public.lab.home.arpa": {Addresses: []netip.Addr{public}}}
	for _, name := range []string{"web", "route.apps", "*.both", "*.lab", "ns"} {
		c.Names[name+".home.arpa"] = &routing.ZoneName{Addresses: []netip.Addr{home}}
	}
	c.Names["outside.example"] = &routing.ZoneName{Addresses: []netip.Addr{home}}
	onlyGateways := c
	onlyGateways.Options.Addresses = nil
	for _, tt := range []struct{ name, want, withoutIngressAddress string }{
		{"web", gateway, gateway},
		{"route.apps", gateway, gateway},
		{"other.apps", ingress, "SERVFAIL"},
		{"x.both", gateway, gateway},
		{"lab", noData, noData},
		{"x.lab", gateway, gateway},
		{"x.y.z.lab", gateway, gateway},
		{"exact.lab", ingress, "SERVFAIL"},
		{"x.narrow.lab", ingress, "SERVFAIL"},
		{"x.y.narrow.lab", gateway, gateway},
		{"x.y.public.lab", "NOERROR 203.0.113.9", "NOERROR 203.0.113.9"},
		{"pending.lab", "SERVFAIL", "SERVFAIL"},
		{"wpad.lab", noName, noName},
		{"wpad.x.lab", noName, noName},
		{"hidden", noName, noName},
		{"10300:/key.hidden", noName, noName},
		{"ns", ingress, noData},
	} {
		req := new(dns.Msg).SetQuestion(tt.name+".home.arpa.", dns.TypeA)
		if m, _, _ := ask(t, server(c), req, home); summary(m) != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, summary(m), tt.want)
		}
		if m, _, _ := ask(t, server(onlyGateways), req, home); summary(m) != tt.withoutIngressAddress {
			t.Errorf("%s without an address for Ingresses: %s, want %s", tt.name, summary(m), tt.withoutIngressAddress)
		}
	}
}
