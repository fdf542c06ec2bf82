package svcproxy

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/nft/nfttest"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func addr(s string) netip.Addr         { return netip.MustParseAddr(s) }
func prefix(s string) netip.Prefix     { return netip.MustParsePrefix(s) }
func endpoint(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }

func endpoints(list ...string) (out []netip.AddrPort) {
	for _, s := range list {
		out = append(out, endpoint(s))
	}
	return out
}

// base returns a Config without services.
func base() Config {
	return Config{
		ServiceCIDRs:  []netip.Prefix{prefix("10.96.0.0/16")},
		LocalPodCIDRs: []netip.Prefix{prefix("10.244.1.0/24")},
		NodeAddresses: []netip.Addr{addr("10.0.0.1")},
		Untranslated:  []netip.Addr{addr("10.96.0.10")},
	}
}

func service(name, ip string, ports ...Port) Service {
	return Service{Name: name, ClusterIPs: []netip.Addr{addr(ip)}, Ports: ports}
}

// noConnections tracks no connections.
type noConnections struct{ looked int }

func (c *noConnections) ForgetConnections(func(link.Connection) bool) error {
	c.looked++
	return nil
}

// machine returns a host with the addresses 10.0.0.1 to 10.0.0.3, on which programs listen on the
// given ports.
func machine(listening ...frontend) func() (host, error) {
	h := host{listening: map[frontend]bool{}}
	for _, p := range []string{"10.0.0.1/24", "10.0.0.2/24", "10.0.0.3/24", "127.0.0.1/8"} {
		h.addresses = append(h.addresses, prefix(p))
	}
	for _, f := range listening {
		h.listening[f] = true
	}
	return func() (host, error) { return h, nil }
}

// examples returns services of every kind, by the name of their golden file.
func examples() map[string]Config {
	none := base()

	plain := base()
	plain.Services = ServicesOf(
		service("demo/empty", "10.96.1.2", Port{Protocol: TCP, Port: 80}),
		service("demo/hello", "10.96.1.1",
			Port{Protocol: TCP, Port: 80, Endpoints: endpoints("10.244.1.2:8080", "10.244.2.2:8080")},
			Port{Protocol: UDP, Port: 53, Endpoints: endpoints("10.244.1.2:5353")}),
		service("kube-system/kube-dns", "10.96.0.10", Port{Protocol: UDP, Port: 53, Endpoints: endpoints("10.244.1.9:53")}),
		Service{Name: "demo/headless", Ports: []Port{{Protocol: TCP, Port: 80, Endpoints: endpoints("10.244.1.2:80")}}},
	)

	outside := base()
	outside.Services = ServicesOf(
		Service{
			Name: "demo/local", ClusterIPs: []netip.Addr{addr("10.96.1.1")}, ExternalIPs: []netip.Addr{addr("192.0.2.1")},
			ExternalLocal: true,
			Ports:         []Port{{Protocol: TCP, Port: 80, NodePort: 30080, Endpoints: endpoints("10.244.1.2:80", "10.244.2.2:80")}},
		},
		Service{
			Name: "demo/nodeport", ClusterIPs: []netip.Addr{addr("10.96.1.2")}, InternalLocal: true,
			Ports: []Port{
				{Protocol: TCP, Port: 80, NodePort: 30081, Endpoints: endpoints("10.244.2.2:80")},
				{Protocol: TCP, Port: 81, NodePort: 30082},
			},
		},
	)
	outside.HostPorts = []HostPort{
		{Name: "demo/pod", Protocol: TCP, Port: 8080, Endpoint: endpoint("10.244.1.5:80")},
		{Name: "demo/pod", Protocol: UDP, Address: addr("10.0.0.1"), Port: 53, Endpoint: endpoint("10.244.1.5:53")},
	}

	sticky := base()
	affine := service("demo/sticky", "10.96.1.1",
		Port{Protocol: TCP, Port: 80, NodePort: 30080, Endpoints: endpoints("10.244.1.2:80", "10.244.2.2:80")})
	affine.Affinity = 3 * time.Hour
	sticky.Services = ServicesOf(affine)
	return map[string]Config{"none": none, "plain": plain, "outside": outside, "sticky": sticky}
}

// TestGolden compares the table, as nft would list it, with testdata.
func TestGolden(t *testing.T) {
	for name, cfg := range examples() {
		t.Run(name, func(t *testing.T) {
			var fake nfttest.Fake
			p := newProxy(&fake, &noConnections{}, machine())
			if err := p.Apply(t.Context(), cfg); err != nil {
				t.Fatal(err)
			}
			got := fake.Text(nft.IPv4, tableName)
			path := filepath.Join("testdata", name+".nft")
			if *update {
				if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if got != string(want) {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
}

// TestWalk makes random changes. After each change, it compares the table with the table of a new
// Proxy that has the same Config.
func TestWalk(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	cfg := base()
	for step := range 600 {
		cfg = mutate(rnd, cfg)
		if rnd.IntN(5) == 0 {
			p.look = machine(frontend{proto: TCP, port: uint16(30000 + rnd.IntN(12))},
				frontend{addr("10.0.0.2"), TCP, uint16(80 + rnd.IntN(2))})
		}
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		before := fake.Commits
		second := cfg
		second.Services = Services{}
		for s := range cfg.Services.All() {
			second.Services = second.Services.With(*s)
		}
		if err := p.Apply(t.Context(), second); err != nil {
			t.Fatalf("step %d again: %v", step, err)
		}
		if fake.Commits != before {
			t.Fatalf("step %d: applying the same again commits", step)
		}
		var other nfttest.Fake
		anew := newProxy(&other, &noConnections{}, p.look)
		if err := anew.Apply(t.Context(), cfg); err != nil {
			t.Fatalf("step %d, anew: %v", step, err)
		}
		if got, want := fake.Text(nft.IPv4, tableName), other.Text(nft.IPv4, tableName); got != want {
			t.Fatalf("step %d: got\n%s\na new table is\n%s", step, got, want)
		}
		if got, want := p.Problems(), anew.Problems(); !slices.Equal(got, want) {
			t.Fatalf("step %d: problems\n%+v\nanew\n%+v", step, got, want)
		}
	}
}

// mutate changes a few services and host ports in a copy of the Config.
func mutate(r *rand.Rand, old Config) Config {
	cfg := old
	for range 1 + r.IntN(3) {
		i := r.IntN(12)
		s := Service{
			Name: fmt.Sprintf("ns/s%02d", i), ClusterIPs: []netip.Addr{addr(fmt.Sprintf("10.96.1.%d", i))},
			InternalLocal: r.IntN(4) == 0, ExternalLocal: r.IntN(4) == 0, Created: int64(r.IntN(3)),
		}
		if r.IntN(4) == 0 {
			s.Affinity = time.Duration(1+r.IntN(2)) * time.Hour
		}
		if r.IntN(3) == 0 {
			s.ExternalIPs = []netip.Addr{addr(fmt.Sprintf("192.0.2.%d", i%4)), addr(fmt.Sprintf("10.0.0.%d", 1+r.IntN(4)))}
		}
		for k := range r.IntN(3) {
			port := Port{Protocol: []Protocol{TCP, UDP}[k], Port: 80}
			if r.IntN(2) == 0 {
				port.NodePort = uint16(30000 + i)
			}
			for e := range r.IntN(5) {
				port.Endpoints = append(port.Endpoints, endpoint(fmt.Sprintf("10.244.%d.%d:80", 1+r.IntN(2), e)))
			}
			s.Ports = append(s.Ports, port)
		}
		cfg.Services = cfg.Services.Without(s.Name)
		if r.IntN(4) > 0 {
			cfg.Services = cfg.Services.With(s)
		}
	}
	if r.IntN(5) == 0 {
		cfg.HostPorts = nil
		for i := range r.IntN(3) {
			cfg.HostPorts = append(cfg.HostPorts, HostPort{Name: fmt.Sprint("ns/p", r.IntN(3)), Created: int64(r.IntN(3)), Protocol: TCP,
				Port: uint16(80 + i), Endpoint: endpoint(fmt.Sprintf("10.244.1.%d:80", r.IntN(5)))})
		}
	}
	if r.IntN(40) == 0 {
		cfg.NodeAddresses = []netip.Addr{addr(fmt.Sprintf("10.0.0.%d", 1+r.IntN(3)))}
	}
	if r.IntN(40) == 0 {
		cfg.Peers = []netip.Addr{addr(fmt.Sprintf("10.0.0.%d", 2+r.IntN(3)))}
	}
	return cfg
}

// TestFailedCommit: the previous rules stay after a failed commit, and the next Apply recovers.
// It also restores a table that something else has removed.
func TestFailedCommit(t *testing.T) {
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	cfg := examples()["plain"]
	if err := p.Apply(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	before := fake.Text(nft.IPv4, tableName)
	fake.Fail = errors.New("no")
	if err := p.Apply(t.Context(), base()); !strings.Contains(fmt.Sprint(err), "no") {
		t.Fatalf("failed commit: %v", err)
	}
	if after := fake.Text(nft.IPv4, tableName); after != before {
		t.Errorf("failed commit changed\n%s\ninto\n%s", before, after)
	}
	for _, tt := range []struct {
		name  string
		spoil func()
	}{
		{"table still there", func() {}},
		{"table lost", func() { fake.Lose(nft.IPv4, tableName) }},
	} {
		tt.spoil()
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if after := fake.Text(nft.IPv4, tableName); after != before {
			t.Errorf("%s: recovered to\n%s\nwant\n%s", tt.name, after, before)
		}
	}
	if err := p.Remove(t.Context()); err != nil || fake.Text(nft.IPv4, tableName) != "" {
		t.Errorf("Remove: %v, left %q", err, fake.Text(nft.IPv4, tableName))
	}
}

// TestStale checks which connections and session affinities are dropped.
func TestStale(t *testing.T) {
	var fake nfttest.Fake
	conns := &noConnections{}
	p := newProxy(&fake, conns, machine())
	cfg := base()
	svc := func(ready ...string) Service {
		s := service("demo/dns", "10.96.1.1", Port{Protocol: UDP, Port: 53, NodePort: 30053, Endpoints: endpoints(ready...)})
		s.Affinity = time.Hour
		return s
	}
	conn := func(to, server string) link.Connection {
		return link.Connection{Protocol: 17, Destination: endpoint(to), Server: endpoint(server)}
	}
	step := func(list ...Service) stale {
		t.Helper()
		h, _ := p.look()
		if p.tables[0].state == nil {
			p.tables[0].state = newState(newInput(nft.IPv4, cfg, h))
		}
		next := cfg
		next.Services = ServicesOf(list...)
		_, left := p.tables[0].state.advance(newInput(nft.IPv4, next, h))
		return left
	}
	if s := step(svc("10.244.1.1:53", "10.244.2.1:53")); !s.drops(conn("10.96.1.1:53", "10.96.1.1:53")) ||
		s.drops(conn("10.96.1.1:53", "10.244.2.1:53")) {
		t.Errorf("a new service: %+v", s)
	}
	s := step(svc("10.244.1.1:53"))
	for _, c := range []struct {
		to, server string
		want       bool
	}{
		{"10.96.1.1:53", "10.244.2.1:53", true},
		{"10.0.0.1:30053", "10.244.2.1:53", true},
		{"10.96.1.1:53", "10.244.1.1:53", false},
		{"10.96.1.2:53", "10.244.2.1:53", false},
		{"10.96.1.1:53", "10.96.1.1:53", false},
	} {
		if got := s.drops(conn(c.to, c.server)); got != c.want {
			t.Errorf("drops %s answered by %s: %v, want %v", c.to, c.server, got, c.want)
		}
	}
	affinity := func(ep string) nft.Element {
		return nft.Element{
			Key:   nft.Addr(addr("10.244.1.7")) + frontend{addr("10.96.1.1"), UDP, 53}.key(),
			Value: nft.Endpoint(endpoint(ep)),
		}
	}
	if !s.forgets(affinity("10.244.2.1:53")) || s.forgets(affinity("10.244.1.1:53")) {
		t.Error("wrong clients forgotten")
	}
	plain := svc("10.244.1.1:53")
	plain.Affinity = 0
	if s := step(plain); !s.forgets(affinity("10.244.1.1:53")) || s.drops(conn("10.96.1.1:53", "10.244.1.1:53")) {
		t.Errorf("session affinity was disabled: got %+v, want only the affinities dropped", s)
	}
	p.tables[0].state.Services = ServicesOf(svc("10.244.1.1:53"))
	misdirected := p.tables[0].state.misdirected()
	for to, want := range map[string]bool{"10.96.1.1:53": true, "10.96.7.7:53": true, "10.96.0.10:53": false, "8.8.8.8:53": false,
		"10.0.0.1:30053": true, "10.0.0.1:500": false} {
		if got := misdirected(conn(to, "10.244.2.1:53")); got != want {
			t.Errorf("misdirected(%s) = %v, want %v", to, got, want)
		}
	}
}

// many returns a Config with n services of three endpoints each.
func many(n int) Config {
	cfg := base()
	for i := range n {
		ip := netip.AddrFrom4([4]byte{10, 96, byte(i>>8 + 1), byte(i)})
		cfg.Services = cfg.Services.With(Service{
			Name: fmt.Sprintf("ns/s%05d", i), ClusterIPs: []netip.Addr{ip},
			Ports: []Port{{Protocol: TCP, Port: 80, Endpoints: []netip.AddrPort{
				netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), 80),
				netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), 81),
				netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}), 82),
			}}},
		})
	}
	return cfg
}

// tracked holds tracked connections.
type tracked []link.Connection

func (c *tracked) ForgetConnections(drop func(link.Connection) bool) error {
	*c = slices.DeleteFunc(*c, drop)
	return nil
}

func TestForgetPods(t *testing.T) {
	to := func(protocol Protocol, server string) link.Connection {
		return link.Connection{Protocol: uint8(protocol), Destination: endpoint("10.96.1.1:80"), Server: endpoint(server)}
	}
	conns := tracked{to(TCP, "10.244.1.2:8080"), to(TCP, "10.244.1.3:8080"), to(UDP, "10.244.1.2:53")}
	if err := newProxy(nil, &conns, machine()).ForgetPods([]netip.Addr{addr("10.244.1.2")}); err != nil {
		t.Fatal(err)
	}
	if want := (tracked{to(TCP, "10.244.1.3:8080"), to(UDP, "10.244.1.2:53")}); !slices.Equal(conns, want) {
		t.Errorf("left are %v", conns)
	}
}
