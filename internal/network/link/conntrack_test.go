package link

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// flow is a connection from the client's port to the service 10.96.0.1:80, which the server answers.
func flow(port uint16, server string) *netlink.ConntrackFlow {
	client, service := net.IPv4(10, 0, 0, 1).To4(), net.IPv4(10, 96, 0, 1).To4()
	return &netlink.ConntrackFlow{
		FamilyType: unix.AF_INET,
		Forward:    netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: client, SrcPort: port, DstIP: service, DstPort: 80},
		Reverse: netlink.IPTuple{Protocol: unix.IPPROTO_UDP, SrcIP: net.ParseIP(server).To4(), SrcPort: 8080, DstIP: client,
			DstPort: port},
		TimeOut: 3600,
	}
}

// TestForgetConnections lets a client use its port again for another server while its old connection is being
// forgotten. The new connection must survive.
func TestForgetConnections(t *testing.T) {
	h := open(t)
	create := func(f *netlink.ConntrackFlow) {
		t.Helper()
		ok(t, h.nl.ConntrackCreate(netlink.ConntrackTable, unix.AF_INET, f))
	}
	for _, port := range []uint16{1001, 1002, 1003} {
		create(flow(port, "10.0.0.8"))
	}
	create(flow(1004, "10.0.0.9"))
	reused := false
	ok(t, h.ForgetConnections(func(c Connection) bool {
		if c.Source.Port() == 1002 && !reused {
			reused = true
			ok(t, h.ForgetConnections(func(c Connection) bool { return c.Source.Port() == 1002 }))
			create(flow(1002, "10.0.0.9"))
		}
		return c.Server.Addr() == netip.MustParseAddr("10.0.0.8")
	}))
	if !reused {
		t.Error("the connection from port 1002 was not listed")
	}
	var left []string
	ok(t, h.ForgetConnections(func(c Connection) bool {
		left = append(left, c.Source.String()+" "+c.Destination.String()+" "+c.Server.String())
		return false
	}))
	slices.Sort(left)
	want := []string{"10.0.0.1:1002 10.96.0.1:80 10.0.0.9:8080", "10.0.0.1:1004 10.96.0.1:80 10.0.0.9:8080"}
	if !slices.Equal(left, want) {
		t.Errorf("connections left: %q, want %q", left, want)
	}
}
