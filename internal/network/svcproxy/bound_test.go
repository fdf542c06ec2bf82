package svcproxy

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/nft/nfttest"
)

// The node drops a masqueraded datagram for each guarded port, so a tenant with all ports would stop the UDP of all pods.
func TestGuardedPortsAreLimited(t *testing.T) {
	published := func(name, ip string, first, count int) Service {
		s := service(name, ip)
		s.ExternalIPs = []netip.Addr{addr("10.0.0.1")}
		for port := range count {
			s.Ports = append(s.Ports, Port{Protocol: UDP, Port: uint16(first + port)})
		}
		return s
	}
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	cfg := base()
	expectGuarded := func(when string, services Services, want int) {
		t.Helper()
		cfg.Services = services
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		_, set, _ := strings.Cut(fake.Text(nft.IPv4, tableName), "set "+setPublishedUDP)
		set, _, _ = strings.Cut(set, "}")
		if got := strings.Count(set, " . udp . "); got != want {
			t.Errorf("%s, %d ports are guarded, want %d", when, got, want)
		}
	}
	greedy := ServicesOf(published("greedy/a", "10.96.1.1", 2000, maxGuardedPorts))
	expectGuarded("at the limit", greedy, maxGuardedPorts)
	expectGuarded("beside another namespace", greedy.With(published("vpn/a", "10.96.1.2", 51820, 1)), 1)
	expectGuarded("alone again", greedy, maxGuardedPorts)
	for port := range 5000 {
		cfg.HostPorts = append(cfg.HostPorts,
			HostPort{Name: "voice/rtp", Protocol: UDP, Port: uint16(10000 + port), Endpoint: endpoint("10.244.1.5:5000")})
	}
	expectGuarded("with a range of host ports", greedy, maxGuardedPorts)
}

// While a port was not guarded, masquerading may have given that port to a pod's connection.
func TestNewlyGuardedPortLosesMasqueradedConnections(t *testing.T) {
	port := target{
		frontend:  frontend{addr: addr("10.0.0.1"), proto: UDP, port: 51820},
		endpoints: []netip.AddrPort{endpoint("10.244.1.1:51820")},
	}
	unguarded := port
	unguarded.unguarded = true
	masqueraded := link.Connection{
		Protocol: uint8(UDP), Source: endpoint("10.244.1.9:51820"), Client: endpoint("10.0.0.1:51820"),
		Destination: endpoint("192.0.2.7:4000"), Server: endpoint("192.0.2.7:4000"),
	}
	for _, tc := range []struct {
		name     string
		old, now target
		want     bool
	}{
		{"newly guarded", unguarded, port, true},
		{"still guarded", port, port, false},
		{"still not guarded", unguarded, unguarded, false},
	} {
		s := newStale()
		s.compare([]target{tc.old}, []target{tc.now})
		if got := s.drops(masqueraded); got != tc.want {
			t.Errorf("%s: drops = %v, want %v", tc.name, got, tc.want)
		}
	}
}
