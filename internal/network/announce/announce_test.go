package announce

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestTakeover counts the steps from the holder's last answer until another node takes over.
func TestTakeover(t *testing.T) {
	holder, own := link.MAC{1}, link.MAC{2}
	for rank := range 20 {
		c := claim{rank: rank}
		for range 10 {
			c.step()
			c.answered(holder, own)
		}
		n := 1
		for c.step() == probe {
			n++
		}
		if took := time.Duration(n) * interval; !c.held || took > 3*time.Second || rank < maxRank && n != patience+1+rank {
			t.Errorf("rank %d: held %v after %v", rank, c.held, took)
		}
	}
}

// TestClaims checks which of two conflicting claims wins.
func TestClaims(t *testing.T) {
	low, high := link.MAC{1}, link.MAC{2}
	for name, tt := range map[string]struct {
		steps int
		own   link.MAC
		lost  bool
	}{
		"both at the same time, lower":  {1, low, false},
		"both at the same time, higher": {1, high, true},
		"a later claim":                 {2, low, true},
	} {
		c := claim{held: true, steps: tt.steps}
		if by := (link.MAC{low[0] + high[0] - tt.own[0]}); c.answered(by, tt.own) != tt.lost || c.held == tt.lost {
			t.Errorf("%s: held %v", name, c.held)
		}
	}
}

// TestRelease checks that a node acquires an address at once when the holder itself probes for it, and that a node
// waits after its link was down.
func TestRelease(t *testing.T) {
	holder, own := link.MAC{1}, link.MAC{2}
	c := claim{}
	c.answered(holder, own)
	c.asked(link.MAC{3})
	if c.step() != probe {
		t.Error("took the address over because another node asked for it")
	}
	c.asked(holder)
	if c.step() != acquire {
		t.Error("did not take over an address that was given up")
	}
	if !c.disconnected() || c.held {
		t.Error("holds an address without a link")
	}
	for range settle {
		if c.step() != probe {
			t.Fatal("took the address over before the switch forwards")
		}
	}
}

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
	if err = errors.Join(err, ferr, h.AddAddress(own)); err != nil {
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
		list, err := a.links.Addresses()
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
