package daemon

import (
	"os"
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
		a, err := OwnAddress("")
		if err == nil || !strings.Contains(err.Error(), "set advertise-address") {
			t.Errorf("got %v, %v", a, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
