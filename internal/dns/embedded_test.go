package dns

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

func TestEmbedded(t *testing.T) {
	internal := netip.MustParseAddr("10.244.0.9")
	ordinary := newUpstream(t, says("example.org. 300 IN A 192.0.2.1"))
	own := newUpstream(t, says("example.org. 300 IN A 192.0.2.2"))
	node := forwarding(t, Config{Internal: func(a netip.Addr) bool { return a == internal }}, ordinary)
	networks := []*Network{
		{
			Name:       "shop_default",
			Addresses:  map[string][]netip.Addr{"my_db": addrs("10.244.0.2")},
			Containers: map[netip.Addr]string{netip.MustParseAddr("10.244.0.2"): "shop-my_db-1"},
		},
		{Name: "proxy", Addresses: map[string][]netip.Addr{"my_db": addrs("10.244.0.3")}},
	}
	tests := []struct {
		name     string
		cfg      EmbeddedConfig
		question string
		qtype    uint16
		want     string
	}{
		{"a bare name", EmbeddedConfig{}, "My_DB.", dns.TypeA, "NOERROR: 5 IN A 10.244.0.2"},
		{"the other family", EmbeddedConfig{}, "my_db.", dns.TypeAAAA, "NOERROR"},
		{"with its network", EmbeddedConfig{}, "my_db.proxy.", dns.TypeA, "NOERROR: 5 IN A 10.244.0.3"},
		{"a link", EmbeddedConfig{Links: map[string]string{"sql": "my_db"}}, "sql.", dns.TypeA, "NOERROR: 5 IN A 10.244.0.2"},
		{"reverse", EmbeddedConfig{}, "2.0.244.10.in-addr.arpa.", dns.TypePTR, "NOERROR: 5 IN PTR shop-my_db-1.shop_default."},
		{"own servers", EmbeddedConfig{Upstreams: []netip.AddrPort{own.addr}}, "example.org.", dns.TypeA, "NOERROR: 300 IN A 192.0.2.2"},
		{"outside, not from those servers", EmbeddedConfig{}, "example.org.", dns.TypeA, "NOERROR: 300 IN A 192.0.2.1"},
		{"internal", EmbeddedConfig{Client: internal}, "example.org.", dns.TypeA, "SERVFAIL"},
		{"internal, by an external name", EmbeddedConfig{Client: internal}, "out.default.svc" + z, dns.TypeA, "SERVFAIL"},
	}
	for _, tt := range tests {
		tt.cfg.Networks = func() []*Network { return networks }
		tt.cfg.Node = func() *Server { return node }
		tt.cfg.Dial = func(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, to.String())
		}
		e := NewEmbedded(tt.cfg)
		if e.forward != nil {
			e.forward.cfg.Attempt, e.forward.cfg.Timeout = patience, patience
		}
		m := new(dns.Msg)
		e.question(t.Context(), m, new(dns.Msg).SetQuestion(tt.question, tt.qtype))
		if got := words(m); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
