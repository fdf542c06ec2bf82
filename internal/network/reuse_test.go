package network

import (
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network/link"
)

// TestAddressesAreCleanedBeforeReuse checks that a scan deletes the connections of all former pods and of no running pod, and
// that a pod with a clean address causes no scan.
func TestAddressesAreCleanedBeforeReuse(t *testing.T) {
	l := newLab(t)
	ns := l.host("h1", "10.0.0.1/24")
	n := l.node(ns)
	l.apply(n, config(1))
	hold := func(ns string, open func() (io.Closer, error)) { // the kernel tracks an open connection for days
		t.Helper()
		var c io.Closer
		if err := netns.Do(ns, func() (err error) { c, err = open(); return err }); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
	}
	hold(ns, func() (io.Closer, error) { return net.Listen("tcp4", ":80") })
	attach := func(id string, last byte) {
		t.Helper()
		a := netip.AddrFrom4([4]byte{10, 244, 1, last})
		p, err := n.Attach(t.Context(), PodConfig{ID: id, Addresses: []netip.Addr{a}})
		if err != nil {
			t.Fatal(err)
		}
		if id != "silent" {
			hold(p.NetNS, func() (io.Closer, error) { return net.DialTimeout("tcp", "10.0.0.1:80", time.Minute) })
		}
	}
	detach := func(id string) {
		if err := n.Detach(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	tracked := func(when string, want ...byte) {
		t.Helper()
		var got []byte
		err := n.links.ForgetConnections(func(c link.Connection) bool {
			if c.Server.Port() == 80 {
				got = append(got, c.Source.Addr().As4()[3])
			}
			return false
		})
		slices.Sort(got)
		if err != nil || !slices.Equal(slices.Compact(got), want) {
			t.Errorf("%s: connections of the addresses %v, want %v: %v", when, got, want, err)
		}
	}
	attach("a", 1)
	attach("b", 2)
	attach("c", 3)
	detach("a")
	detach("b")
	attach("d", 4)
	tracked("after a new address", 1, 2, 3, 4)
	attach("silent", 1)
	tracked("after a used address", 3, 4)
	detach("silent")
	detach("c")
	n.scans.ranges, n.scans.used = nil, nil // as after a restart
	attach("silent", 5)
	tracked("after a restart", 4)
}
