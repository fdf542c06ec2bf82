package network

import (
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// here returns the kernel state of a node with one link, a default route and a gateway.
func here() kernelState {
	return kernelState{
		links:     []link.Link{{Index: 1, Name: "lo"}, {Index: 2, Name: "eth0", MTU: 1500, MAC: gatewayMAC()}},
		addresses: []link.Address{{Link: 2, Prefix: prefix("10.0.0.1/24")}},
		routes: []link.Route{
			{Destination: prefix("0.0.0.0/0"), Link: 2, Gateway: addr("10.0.0.254")},
			{Destination: prefix("10.0.0.0/24"), Link: 2},
			{Destination: prefix("10.0.0.128/25"), Link: 2, Gateway: addr("10.0.0.254")},
		},
	}
}

func TestRender(t *testing.T) {
	cfg := config(1, 2, 200) // 10.0.0.200 is behind a gateway
	cfg = cfg.withDefaults()
	w, err := plan(cfg, here())
	if err != nil {
		t.Fatal(err)
	}
	want := `table ip wherry-network {
	set node-macs {
		type ether_addr
	}
	set segment-nodes {
		type ipv4_addr
	}
	set dns {
		type ipv4_addr
		elements = {
			10.96.0.10
		}
	}
	set remote-nodes {
		type ipv4_addr
		elements = {
			10.0.0.200
		}
	}
	set direct-nodes {
		type ipv4_addr
		elements = {
			10.0.0.2
		}
	}
	chain from-pods {
		type filter hook prerouting priority -300; policy accept;
		iifname "whp*" fib saddr . iif oif 0 drop
		iifname "whp*" ip saddr 0.0.0.0/8 drop
	}
	chain from-outside {
		type filter hook prerouting priority -300; policy accept;
		iifname "lo" accept
		ip daddr 127.0.0.0/8 drop
		ip saddr 127.0.0.0/8 drop
		iifname "whp*" accept
		iifname "wherry-vxlan" accept
		ether saddr @node-macs accept
		ip saddr 10.0.0.2/32 iifname "eth0" accept
		ip saddr 10.244.2.0/24 iifname "eth0" accept
		meta l4proto udp th dport 8472 ip saddr @segment-nodes drop
		ip daddr 10.244.0.0/16 drop
		ip saddr 10.244.0.0/16 drop
		ip daddr 10.96.0.0/16 drop
		ip saddr 10.96.0.0/16 drop
	}
	chain forged-nodes {
		type filter hook forward priority 0; policy accept;
		ct state established,related accept
		ip saddr @segment-nodes oifname "whp*" iifname != "wherry-vxlan" ether saddr != @node-macs drop
	}
	chain only-cluster {
		type filter hook forward priority 1; policy accept;
		ip saddr 10.244.0.0/16 accept
		ip daddr 10.244.0.0/16 accept
		ct status dnat accept
		drop
	}
	chain dns {
		type filter hook input priority 1; policy accept;
		ip daddr != @dns accept
		ct state established,related accept
		meta l4proto icmp accept
		th dport 53 accept
		meta l4proto tcp reject with tcp reset
		reject with icmp port-unreachable
	}
	chain vxlan {
		type filter hook input priority 0; policy accept;
		meta l4proto udp th dport 8472 ip saddr != @remote-nodes drop
		meta l4proto udp th dport 8472 ip daddr != 10.0.0.1 drop
		meta l4proto udp th dport 8472 ct status dnat drop
	}
	chain vxlan-forward {
		type filter hook forward priority 0; policy accept;
		meta l4proto udp th dport 8472 ip daddr @remote-nodes iifname "whp*" drop
		meta l4proto udp th dport 8472 ip daddr @remote-nodes ct status dnat drop
	}
	chain vxlan-source {
		type filter hook postrouting priority 101; policy accept;
		meta l4proto udp th sport 8472 ip saddr 10.0.0.1 ip daddr @remote-nodes drop
	}
	chain leaving {
		ip daddr 10.244.0.0/16 return
		ip daddr 10.96.0.0/16 return
		ip daddr 224.0.0.0/4 return
		ct status dnat masquerade fully-random
		ip daddr @direct-nodes return
		masquerade fully-random
	}
	chain postrouting {
		type nat hook postrouting priority 100; policy accept;
		oifname "wherry-vxlan" ip saddr != 10.244.0.0/16 masquerade fully-random
		ip saddr 10.244.1.0/24 goto leaving
		ip saddr 10.244.0.0/16 ct status dnat goto leaving
	}
}
`
	if got := render(nft.IPv4, cfg, w).String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	cfg.Masquerade, cfg.Peers = false, nil
	if w, err = plan(cfg, here()); err != nil {
		t.Fatal(err)
	}
	want = `table ip wherry-network {
	set node-macs {
		type ether_addr
	}
	set segment-nodes {
		type ipv4_addr
	}
	set dns {
		type ipv4_addr
		elements = {
			10.96.0.10
		}
	}
	set direct-nodes {
		type ipv4_addr
	}
	chain from-pods {
		type filter hook prerouting priority -300; policy accept;
		iifname "whp*" fib saddr . iif oif 0 drop
		iifname "whp*" ip saddr 0.0.0.0/8 drop
	}
	chain from-outside {
		type filter hook prerouting priority -300; policy accept;
		iifname "lo" accept
		ip daddr 127.0.0.0/8 drop
		ip saddr 127.0.0.0/8 drop
		iifname "whp*" accept
		iifname "wherry-vxlan" accept
		ether saddr @node-macs accept
		ip daddr 10.244.0.0/16 drop
		ip saddr 10.244.0.0/16 drop
		ip daddr 10.96.0.0/16 drop
		ip saddr 10.96.0.0/16 drop
	}
	chain forged-nodes {
		type filter hook forward priority 0; policy accept;
		ct state established,related accept
		ip saddr @segment-nodes oifname "whp*" iifname != "wherry-vxlan" ether saddr != @node-macs drop
	}
	chain only-cluster {
		type filter hook forward priority 1; policy accept;
		ip saddr 10.244.0.0/16 accept
		ip daddr 10.244.0.0/16 accept
		ct status dnat accept
		drop
	}
	chain dns {
		type filter hook input priority 1; policy accept;
		ip daddr != @dns accept
		ct state established,related accept
		meta l4proto icmp accept
		th dport 53 accept
		meta l4proto tcp reject with tcp reset
		reject with icmp port-unreachable
	}
	chain postrouting {
		type nat hook postrouting priority 100; policy accept;
	}
}
`
	if got := render(nft.IPv4, cfg, w).String(); got != want {
		t.Errorf("alone: got\n%s\nwant\n%s", got, want)
	}
}

func TestPlan(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Config)
		want   string // of the error; empty means success
		mtu    int
	}{
		"auto":      {func(c *Config) {}, "", 1450},
		"never":     {func(c *Config) { c.Encapsulation = EncapNever; c.Peers = c.Peers[:1] }, "", 1500},
		"given MTU": {func(c *Config) { c.MTU = 1280 }, "", 1280},
		"off the segment": {func(c *Config) { c.Encapsulation = EncapNever },
			"node n200 at 10.0.0.200 is not on a segment of this node, and encapsulation is off: put them on one segment or allow VXLAN",
			0},
		"not ours": {func(c *Config) { c.Addresses = []netip.Addr{addr("10.0.0.3")} },
			"address 10.0.0.3 of this node is not assigned to any of its network interfaces; " +
				"assign it to one, or set another advertise-address", 0},
		"no range yet": {func(c *Config) { c.PodCIDRs = nil }, "", 1450},
	} {
		cfg := config(1, 2, 200)
		c.change(&cfg)
		w, err := plan(cfg.withDefaults(), here())
		if got := text(err); got != c.want {
			t.Errorf("%s: error %q, want %q", name, got, c.want)
		} else if w.settings.mtu != c.mtu {
			t.Errorf("%s: MTU %d, want %d", name, w.settings.mtu, c.mtu)
		}
	}
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestPool(t *testing.T) {
	var p pool
	if _, err := p.take("early", netip.Addr{}, applicant{}); err == nil {
		t.Error("an address without a range")
	}
	p.setRange(prefix("10.1.0.0/29"))
	var got []netip.Addr
	for _, id := range []string{"a", "b", "c"} {
		a, err := p.take(id, netip.Addr{}, applicant{})
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, a)
	}
	if got[0] != addr("10.1.0.1") || got[2] != addr("10.1.0.3") {
		t.Errorf("first addresses %v", got)
	}
	p.free("a")
	if a, err := p.take("d", netip.Addr{}, applicant{}); a != addr("10.1.0.4") || err != nil {
		t.Errorf("a released address was reused immediately: %v, %v", a, err)
	}
	if a, err := p.take("b", netip.Addr{}, applicant{}); a != addr("10.1.0.2") || err != nil {
		t.Errorf("b got another address: %v, %v", a, err)
	}
	if _, err := p.take("e", addr("10.1.0.3"), applicant{}); err == nil {
		t.Error("an address was assigned twice")
	}
	for _, id := range []string{"f", "g", "h"} {
		if _, err := p.take(id, netip.Addr{}, applicant{}); err != nil {
			t.Fatal(err)
		}
	}
	if a, err := p.take("i", netip.Addr{}, applicant{}); err == nil {
		t.Errorf("seventh of six addresses: %v", a)
	}
	p.free("b")
	p.setRange(prefix("10.2.0.0/29"))
	if a, err := p.take("i", netip.Addr{}, applicant{}); a != addr("10.2.0.1") || err != nil {
		t.Errorf("after the range changed: %v, %v", a, err)
	}
}

func TestReservedAddressesAreTheLastChoice(t *testing.T) {
	var p pool
	p.setRange(prefix("10.1.0.0/30"))
	for _, want := range []string{"10.1.0.2", "10.1.0.1"} {
		if got, err := p.take(want, netip.Addr{}, applicant{reserved: []netip.Addr{addr("10.1.0.1")}}); got != addr(want) || err != nil {
			t.Errorf("got %v, %v; want %s", got, err, want)
		}
	}
}

// Service rules can lag, so a tenant that gets the address of an ended pod would get that pod's requests.
func TestReleasedAddressStaysWithItsNamespace(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p pool
		p.setRange(prefix("10.1.0.0/24"))
		// cycle starts and ends pods of a namespace, and returns their addresses.
		cycle := func(namespace string, pods int) (used []netip.Addr) {
			for range pods {
				a, err := p.take("pod", netip.Addr{}, applicant{namespace: namespace})
				if err != nil {
					t.Fatal(err)
				}
				used = append(used, a)
				p.free("pod")
			}
			return used
		}
		bank := cycle("bank", 1)
		tenant := cycle("tenant", 1000)
		if slices.Contains(tenant, bank[0]) {
			t.Errorf("the tenant got %v, which another namespace has just released", bank[0])
		}
		if gap := slices.Index(tenant[1:], tenant[0]); gap < 100 {
			t.Errorf("the tenant got its first address again after %d pods, want at least 100", gap)
		}
		for _, a := range cycle("shop", 1000) {
			if slices.Contains(tenant, a) {
				t.Fatalf("another namespace got %v, which the tenant has just released", a)
			}
		}
	})
}

func TestFullRangeEndsNoQuarantine(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p pool
		p.setRange(prefix("10.1.0.0/30"))
		for _, namespace := range []string{"bank", "tenant"} {
			if _, err := p.take(namespace, netip.Addr{}, applicant{namespace: namespace}); err != nil {
				t.Fatal(err)
			}
		}
		p.free("bank")
		if got, err := p.take("thief", netip.Addr{}, applicant{namespace: "tenant"}); !errors.Is(err, apierr.ErrUnavailable) {
			t.Errorf("during the quarantine: got %v, %v; want no free address", got, err)
		}
		time.Sleep(quarantine)
		if got, err := p.take("thief", netip.Addr{}, applicant{namespace: "tenant"}); got != addr("10.1.0.1") || err != nil {
			t.Errorf("after the quarantine: got %v, %v; want 10.1.0.1", got, err)
		}
	})
}

func TestOnlyItsNamespaceTakesAnAddressBack(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p pools
		ranges := []netip.Prefix{prefix("10.1.0.0/24")}
		p.four.setRange(ranges[0])
		first, err := p.take(PodConfig{ID: "of an earlier process"}, ranges)
		if err != nil {
			t.Fatal(err)
		}
		p.setNamespace("of an earlier process", "bank")
		p.free("of an earlier process")
		if got, err := p.take(PodConfig{ID: "a", Namespace: "tenant", Addresses: first}, ranges); !errors.Is(err, apierr.ErrConflict) {
			t.Errorf("another namespace got %v, %v; want a conflict", got, err)
		}
		if got, err := p.take(PodConfig{ID: "b", Namespace: "bank", Addresses: first}, ranges); err != nil || got[0] != first[0] {
			t.Errorf("the same namespace got %v, %v; want %v", got, err, first)
		}
	})
}

func TestBusyNodeReusesNoAddressAtOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p pool
		p.setRange(prefix("10.1.0.0/24"))
		var used []netip.Addr
		for i := range 300 {
			a, err := p.take(strconv.Itoa(i), netip.Addr{}, applicant{namespace: "shop"})
			if err != nil || slices.Contains(used[max(0, i-minReuseDistance+1):], a) {
				t.Fatalf("pod %d got %v, %v; want an address that the last pods did not have", i, a, err)
			}
			used = append(used, a)
			if i >= 200 {
				p.free(strconv.Itoa(i))
			}
		}
	})
}

func TestWithheldAddressesAreNeverAssigned(t *testing.T) {
	var p pools
	ranges := []netip.Prefix{prefix("10.1.0.0/30")}
	p.four.setRange(ranges[0])
	first := []netip.Addr{addr("10.1.0.1")}
	if got, err := p.take(PodConfig{ID: "a", Addresses: first, Withheld: first}, ranges); !errors.Is(err, apierr.ErrConflict) {
		t.Errorf("a pod that asks for the address got %v, %v; want a conflict", got, err)
	}
	if got, err := p.take(PodConfig{ID: "a", Withheld: first}, ranges); err != nil || got[0] != addr("10.1.0.2") {
		t.Errorf("the first pod got %v, %v; want 10.1.0.2", got, err)
	}
	if got, err := p.take(PodConfig{ID: "b", Withheld: first}, ranges); !errors.Is(err, apierr.ErrUnavailable) {
		t.Errorf("the second pod got %v, %v; want no free address", got, err)
	}
}
