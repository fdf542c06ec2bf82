package setup

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/daemon"
)

func TestChooseAddress(t *testing.T) {
	const nat = "eth0=10.0.2.15/24 eth1=192.168.56.11/24"
	const two = "eth0=192.168.1.5/24 eth1=10.1.0.5/24"
	for _, tt := range []struct {
		name, interfaces, toInternet, toMember string
		vagrant                                bool
		given                                  advertised
		want                                   string // the address and the stored settings, or the error
	}{
		{name: "one interface", interfaces: "eth0=192.168.1.5/24 eth0=fd00::5/64", want: "192.168.1.5 { }"},
		{name: "bridges", interfaces: "docker0=172.17.0.1/16 virbr0=192.168.122.1/24 eth0=192.168.1.5/24",
			want: "192.168.1.5 { }"},
		{name: "only bridges", interfaces: "docker0=172.17.0.1/16", want: "no IPv4 address"},
		{name: "VirtualBox", interfaces: nat, toInternet: "10.0.2.15", want: "192.168.56.11 { eth1}"},
		{name: "only NAT", interfaces: "eth0=10.0.2.15/24", toInternet: "10.0.2.15", toMember: "10.0.2.15",
			want: "10.0.2.15 { }"},
		{name: "a member behind NAT", interfaces: nat, toMember: "10.0.2.15", want: "192.168.56.11 { eth1}"},
		{name: "libvirt", interfaces: "eth0=192.168.121.7/24 eth1=10.1.0.5/24", toInternet: "192.168.121.7",
			want: "10.1.0.5 { eth1}"},
		{name: "another Vagrant box", interfaces: two, toInternet: "192.168.1.5", vagrant: true,
			want: "10.1.0.5 { eth1}"},
		{name: "two interfaces", interfaces: two, toInternet: "192.168.1.5", want: "192.168.1.5 { eth0}"},
		{name: "two interfaces and a member", interfaces: two, toInternet: "192.168.1.5", toMember: "10.1.0.5",
			want: "10.1.0.5 { eth1}"},
		{name: "a member on loopback", interfaces: two, toInternet: "192.168.1.5", toMember: "127.0.0.1",
			want: "192.168.1.5 { eth0}"},
		{name: "two interfaces without a route", interfaces: two, want: "one of eth0 (192.168.1.5), eth1 (10.1.0.5)"},
		{name: "a VPN", interfaces: "eth0=192.168.1.5/24 wg0=100.64.0.5/32", toMember: "100.64.0.5",
			want: "100.64.0.5 { wg0}"},
		{name: "a second address", interfaces: "eth0=192.168.1.5/24 eth0=10.1.0.5/24", toMember: "10.1.0.5",
			want: "10.1.0.5 {10.1.0.5 }"},
		{name: "a named interface", interfaces: nat, given: advertised{Interface: "eth0"},
			want: "10.0.2.15 { eth0}"},
		{name: "a interface without an address", interfaces: "eth0=10.0.2.15/24", given: advertised{Interface: "eth1"},
			want: "eth1 has no IPv4"},
		{name: "two families", given: advertised{Address: "10.1.0.5,fd00::5"},
			want: "10.1.0.5 {10.1.0.5,fd00::5 }"},
	} {
		c := network{vagrant: tt.vagrant}
		c.toInternet, _ = netip.ParseAddr(tt.toInternet)
		c.toMember, _ = netip.ParseAddr(tt.toMember)
		for entry := range strings.FieldsSeq(tt.interfaces) {
			link, prefix, _ := strings.Cut(entry, "=")
			c.all = append(c.all, daemon.Address{
				Interface: link,
				Prefix:    netip.MustParsePrefix(prefix),
				Internal:  link == "docker0" || link == "virbr0",
			})
		}
		address, stored, err := c.choose(tt.given)
		got := fmt.Sprint(address, " ", stored)
		if err == nil && got != tt.want || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %s, %v; want %s", tt.name, got, err, tt.want)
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
