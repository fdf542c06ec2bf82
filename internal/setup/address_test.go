package setup

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/daemon"
)

func TestChooseAddress(t *testing.T) {
	const nat, two = "eth0=10.0.2.15/24 eth1=192.168.56.11/24", "eth0=192.168.1.5/24 eth1=10.1.0.5/24"
	for _, tt := range []struct {
		what, cards, toInternet, toMember string
		vagrant                           bool
		given                             advertised
		want                              string // the address and the stored settings, or the error
	}{
		{what: "one card", cards: "eth0=192.168.1.5/24 eth0=fd00::5/64", want: "192.168.1.5 { }"},
		{what: "bridges", cards: "docker0=172.17.0.1/16 virbr0=192.168.122.1/24 eth0=192.168.1.5/24", want: "192.168.1.5 { }"},
		{what: "only bridges", cards: "docker0=172.17.0.1/16", want: "no IPv4 address"},
		{what: "VirtualBox", cards: nat, toInternet: "10.0.2.15", want: "192.168.56.11 { eth1}"},
		{what: "only NAT", cards: "eth0=10.0.2.15/24", toInternet: "10.0.2.15", toMember: "10.0.2.15", want: "10.0.2.15 { }"},
		{what: "a member behind NAT", cards: nat, toMember: "10.0.2.15", want: "192.168.56.11 { eth1}"},
		{what: "libvirt", cards: "eth0=192.168.121.7/24 eth1=10.1.0.5/24", toInternet: "192.168.121.7", want: "10.1.0.5 { eth1}"},
		{what: "another Vagrant box", cards: two, toInternet: "192.168.1.5", vagrant: true, want: "10.1.0.5 { eth1}"},
		{what: "two cards", cards: two, toInternet: "192.168.1.5", want: "192.168.1.5 { eth0}"},
		{what: "two cards and a member", cards: two, toInternet: "192.168.1.5", toMember: "10.1.0.5", want: "10.1.0.5 { eth1}"},
		{what: "a member on loopback", cards: two, toInternet: "192.168.1.5", toMember: "127.0.0.1", want: "192.168.1.5 { eth0}"},
		{what: "two cards without a route", cards: two, want: "one of eth0 (192.168.1.5), eth1 (10.1.0.5)"},
		{what: "a VPN", cards: "eth0=192.168.1.5/24 wg0=100.64.0.5/32", toMember: "100.64.0.5", want: "100.64.0.5 { wg0}"},
		{what: "a second address", cards: "eth0=192.168.1.5/24 eth0=10.1.0.5/24", toMember: "10.1.0.5", want: "10.1.0.5 {10.1.0.5 }"},
		{what: "a named card", cards: nat, given: advertised{Interface: "eth0"}, want: "10.0.2.15 { eth0}"},
		{what: "a card without an address", cards: "eth0=10.0.2.15/24", given: advertised{Interface: "eth1"}, want: "eth1 has no IPv4"},
		{what: "two families", given: advertised{Address: "10.1.0.5,fd00::5"}, want: "10.1.0.5 {10.1.0.5,fd00::5 }"},
	} {
		c := cards{vagrant: tt.vagrant}
		c.toInternet, _ = netip.ParseAddr(tt.toInternet)
		c.toMember, _ = netip.ParseAddr(tt.toMember)
		for card := range strings.FieldsSeq(tt.cards) {
			name, prefix, _ := strings.Cut(card, "=")
			c.all = append(c.all,
				daemon.Address{Interface: name, Prefix: netip.MustParsePrefix(prefix), Internal: name == "docker0" || name == "virbr0"})
		}
		address, stored, err := c.choose(tt.given)
		if got := fmt.Sprint(address, " ", stored); err == nil && got != tt.want || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %s, %v; want %s", tt.what, got, err, tt.want)
		}
	}
}

func TestMemberAddresses(t *testing.T) {
	got, err := addresses("c1,10.0.0.1:1,fd00::1,[fd00::2]:2")
	if want := "[c1:7443 10.0.0.1:1 [fd00::1]:7443 [fd00::2]:2]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
	for _, list := range []string{"c1,", "https://c1:6443"} {
		if got, err := addresses(list); err == nil {
			t.Errorf("%q gives %v", list, got)
		}
	}
}
