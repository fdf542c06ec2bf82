package daemon

import (
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
)

// The bridges of Docker and libvirt may have addresses before a slow DHCP server has assigned one
// to the machine. A bridge over a network card has the machine's own address.
func TestBridgesWithoutCardDoNotCount(t *testing.T) {
	sys := t.TempDir()
	for _, dir := range []string{
		"eth0/device", "veth1", "docker0/bridge", "docker0/lower_veth1",
		"eth1/device", "bond0/lower_eth1/device", "br0/bridge", "br0/lower_bond0/lower_eth1/device", "br1/bridge", "br1/lower_eth1/device",
	} {
		if err := os.MkdirAll(filepath.Join(sys, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]bool{"eth0": false, "veth1": false, "unknown": false, "docker0": true, "br0": false, "br1": false} {
		if got := internal(filepath.Join(sys, name)); got != want {
			t.Errorf("%s: internal is %v, want %v", name, got, want)
		}
	}
}

func TestNoAddress(t *testing.T) {
	testkit.NeedsRoot(t)
	err := testkit.ScratchNetNS(t).Do(func() error {
		a, err := OwnAddress("", t.TempDir())
		if err == nil || !strings.Contains(err.Error(), "set advertise-address") {
			t.Errorf("got %v, %v", a, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestChooseAddress(t *testing.T) {
	at := func(name, prefix string) Address {
		return Address{Interface: name, Prefix: netip.MustParsePrefix(prefix), Tunnel: name == "wg0"}
	}
	lan, second, vpn := at("eth0", "192.168.1.5/24"), at("eth1", "10.1.0.5/24"), at("wg0", "10.8.0.2/24")
	leased, renamed := at("eth0", "192.168.1.6/24"), at("", "192.168.1.5/24")
	var none Address
	for _, tt := range []struct {
		name                       string
		all                        []Address
		former, defaultRoute, want Address
	}{
		{"a VPN before the first start", []Address{lan, vpn}, none, vpn, lan},
		{"only a tunnel", []Address{vpn}, none, vpn, vpn},
		{"a VPN later", []Address{lan, second, vpn}, lan, vpn, lan},
		{"a second network takes the default route", []Address{lan, second}, lan, second, lan},
		{"no default route", []Address{lan, second}, lan, none, lan},
		{"a new lease", []Address{leased, second, vpn}, lan, vpn, leased},
		{"the VPN is up before DHCP", []Address{vpn}, lan, vpn, none},
		{"a second network is up before DHCP", []Address{second}, lan, none, none},
		{"the cable is in another interface", []Address{second}, lan, second, second},
		{"the interface was replaced", []Address{second, vpn}, renamed, vpn, second},
	} {
		got, err := chooseAddress(tt.all, tt.former, tt.defaultRoute.Prefix.Addr())
		if got != tt.want.Prefix.Addr() || got.IsValid() != (err == nil) {
			t.Errorf("%s: got %v, %v; want %v", tt.name, got, err, tt.want.Prefix.Addr())
		}
	}
}

func TestAddressSurvivesARestart(t *testing.T) {
	dir, want := t.TempDir(), netip.MustParseAddr("10.1.0.5")
	err := testkit.ScratchNetNS(t).Do(func() error {
		const twoNetworks = "ip link add lan0 type veth peer lan1; ip address add 10.0.0.5/24 dev lan0; ip address add 10.1.0.5/24 dev lan1"
		if err := errors.Join(exec.CommandContext(t.Context(), "sh", "-ec", twoNetworks).Run(), RememberAddress(dir, want)); err != nil {
			return err
		}
		// The daemon then advertises a VPN's address for a while, by a setting.
		vpn := exec.CommandContext(t.Context(), "sh", "-ec", "ip tuntap add wg0 mode tun; ip address add 10.8.0.2/24 dev wg0")
		if err := errors.Join(vpn.Run(), RememberAddress(dir, netip.MustParseAddr("10.8.0.2"))); err != nil {
			return err
		}
		got, err := OwnAddress("", dir)
		if got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
