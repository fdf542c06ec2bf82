package link

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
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

// creator returns a function that adds a connection to the table in the namespace of h.
func creator(t testing.TB, h *Handle) func(*netlink.ConntrackFlow) {
	table, err := netlink.NewHandleAt(netns.NsHandle(h.ns.Fd()), unix.NETLINK_NETFILTER)
	ok(t, err)
	t.Cleanup(table.Close)
	return func(f *netlink.ConntrackFlow) { ok(t, table.ConntrackCreate(netlink.ConntrackTable, unix.AF_INET, f)) }
}

// TestForgetConnections lets a client use its port again for another server while its old connection is being
// forgotten. The new connection must survive.
func TestForgetConnections(t *testing.T) {
	h := open(t)
	create := creator(t, h)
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

// BenchmarkForgetConnections measures one scan of the table.
func BenchmarkForgetConnections(b *testing.B) {
	for _, size := range []int{0, 20_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			h := open(b)
			create := creator(b, h)
			for i := range size {
				create(flow(uint16(1000+i), "10.0.0.8"))
			}
			b.ReportAllocs()
			for b.Loop() {
				ok(b, h.ForgetConnections(func(Connection) bool { return false }))
			}
		})
	}
}
