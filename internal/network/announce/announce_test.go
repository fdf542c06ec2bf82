package announce

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/vip"
	"github.com/wherry-project/wherry/internal/testkit"
)

// lan is a switch, in a network namespace of its own.
type lan struct {
	*link.Handle
	format string // of addresses
}

func (l lan) address(n int) netip.Addr { return netip.MustParseAddr(fmt.Sprintf(l.format, n)) }

func open(t *testing.T, ns testkit.NetNS) *link.Handle {
	t.Helper()
	h, err := link.Open(ns.Path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.Close() })
	return h
}

func newLAN(t *testing.T, format string) lan {
	t.Helper()
	l := lan{open(t, testkit.ScratchNetNS(t)), format}
	if err := errors.Join(l.AddBridge("switch"), l.SetUp("switch")); err != nil {
		t.Fatal(err)
	}
	return l
}

// host adds host number n to the switch.
func (l lan) host(t *testing.T, n int) testkit.NetNS {
	t.Helper()
	ns, port := testkit.ScratchNetNS(t), fmt.Sprint("port", n)
	h := open(t, ns)
	_, err := l.AddVeth(link.Veth{Name: port, Peer: "eth0", PeerNetNSHandle: h, Up: true})
	err = errors.Join(err, l.SetMaster(port, "switch"), h.SetUp("eth0"))
	eth, _, ferr := h.Find("eth0")
	own := link.Address{Link: eth.Index, Prefix: netip.PrefixFrom(l.address(n), 24)}
	if err = errors.Join(err, ferr, h.Addresses.Add(own)); err != nil {
		t.Fatal(err)
	}
	return ns
}

// TestAnnouncer runs two candidates for an address. When the holder's link fails, the other node takes over; when the
// link recovers, one node releases the address. No port of the host is reachable at the address.
func TestAnnouncer(t *testing.T) {
	for name, format := range map[string]string{"ARP": "10.0.0.%d", "NDP": "fd00::%d"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testAnnouncer(t, newLAN(t, format))
		})
	}
}

func testAnnouncer(t *testing.T, l lan) {
	client := l.host(t, 9)
	service := l.address(200)
	nodes := map[string]*Announcer{}
	listen := net.ListenConfig{}
	for n := 1; n <= 2; n++ {
		ns := l.host(t, n)
		a, err := Open(ns.Path, slog.New(slog.NewTextHandler(io.Discard, nil)))
		if err != nil {
			t.Fatal(err)
		}
		if err := ns.Do(func() error {
			program, err := listen.Listen(t.Context(), "tcp", ":22")
			if err == nil {
				t.Cleanup(func() { program.Close() })
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() { defer close(done); a.Run(t.Context()) }()
		t.Cleanup(func() {
			<-done
			if err := a.Close(); err != nil {
				t.Error(err)
			}
		})
		cfg := Config{Node: []netip.Addr{l.address(n)}, Addresses: []Address{{IP: service, Rank: n - 1}}}
		if err := a.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		nodes[fmt.Sprint("port", n)] = a
	}
	// holder waits until exactly one node holds the address, ignoring the node at the port down.
	holder := func(down string) (port string) {
		t.Helper()
		testkit.Eventually(t, time.Minute, func() error {
			var held []string
			for p, a := range nodes {
				if p != down && len(a.Held()) > 0 {
					held = append(held, p)
				}
			}
			if len(held) != 1 {
				return fmt.Errorf("holders: %v", held)
			}
			port = held[0]
			return nil
		})
		return port
	}
	refused := func() {
		t.Helper()
		testkit.Eventually(t, time.Minute, func() error {
			return client.Do(func() error {
				c, err := net.DialTimeout("tcp", netip.AddrPortFrom(service, 22).String(), 10*time.Second)
				switch {
				case err == nil:
					t.Error("a program of the host can be reached at the address of a service")
					return c.Close()
				case !errors.Is(err, syscall.ECONNREFUSED):
					return fmt.Errorf("the address does not answer: %w", err)
				}
				return nil
			})
		})
	}
	first := holder("")
	refused()
	if err := l.SetDown(first); err != nil {
		t.Fatal(err)
	}
	second := holder(first)
	refused()
	if err := l.SetUp(first); err != nil {
		t.Fatal(err)
	}
	holder("")
	refused()
	for _, a := range nodes {
		if err := a.Apply(t.Context(), Config{}); err != nil || len(a.Held()) > 0 {
			t.Errorf("%s still holds %v, %v", second, a.Held(), err)
		}
		list, err := a.links.Addresses.List()
		for _, x := range list {
			if x.Prefix.Addr() == service {
				t.Error("the address is still on a link")
			}
		}
		if err != nil {
			t.Error(err)
		}
	}
}

// TestBesideAPIAddress runs two members that compete for the API's address. Only a ready member holds the address, under
// a label that the Announcer of a node on the same machine leaves alone.
func TestBesideAPIAddress(t *testing.T) {
	for name, format := range map[string]string{"ARP": "10.0.0.%d", "NDP": "fd00::%d"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testBesideAPIAddress(t, newLAN(t, format))
		})
	}
}

func testBesideAPIAddress(t *testing.T, l lan) {
	log, shared := slog.New(slog.DiscardHandler), l.address(100)
	var ready atomic.Int32 // the number of the member that is ready
	hosts := []testkit.NetNS{l.host(t, 1), l.host(t, 2)}
	links := []*link.Handle{open(t, hosts[0]), open(t, hosts[1])}
	for i, ns := range hosts {
		cfg := vip.Config{NetNS: ns.Path, Own: l.address(i + 1), Ready: func() bool { return int(ready.Load()) == i+1 }, Log: log}
		for ip, want := range map[netip.Addr]string{cfg.Own: "already an address", netip.MustParseAddr("192.0.2.1"): "not in the network"} {
			cfg.IP = ip
			if err := vip.Hold(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("hold %s: %v, want %q", ip, err, want)
			}
		}
		cfg.IP = shared
		ended := make(chan error, 1)
		go func() { ended <- vip.Hold(t.Context(), cfg) }()
		t.Cleanup(func() {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
	for _, want := range []int{2, 1, 0} {
		ready.Store(int32(want))
		testkit.Eventually(t, 2*time.Minute, func() error {
			for i, h := range links {
				list, err := h.Addresses.List()
				has := slices.ContainsFunc(list, func(a link.Address) bool { return a.Prefix.Addr() == shared && a.Label == link.APILabel })
				if err != nil || has != (i+1 == want) {
					return fmt.Errorf("member %d is ready, and member %d has %v (%v)", want, i+1, list, err)
				}
			}
			return nil
		})
	}
}
