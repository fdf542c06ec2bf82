package svcproxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// watch runs Watch until the test ends, and returns a channel that signals its calls.
func watch(t *testing.T, watch func(context.Context, func()) error) <-chan struct{} {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	calls, ended := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		ended <- watch(ctx, func() {
			select {
			case calls <- struct{}{}:
			default:
			}
		})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Watch: %v", err)
		}
	})
	return calls
}

// TestHostKeepsItsPorts: neither a service's external address nor a host port takes over the
// connections of a program on the node, whichever was there first.
func TestHostKeepsItsPorts(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	a := r.pod(0, "a")
	changed := watch(t, r.proxies[0].Watch)
	r.serve(r.nodes[0], "", "host")
	both := func(port uint16) []Port {
		return []Port{{Protocol: TCP, Port: port, Endpoints: []netip.AddrPort{at(a)}},
			{Protocol: UDP, Port: port, Endpoints: []netip.AddrPort{at(a)}}}
	}
	thief := Service{
		Name: "demo/thief", ClusterIPs: []netip.Addr{addr("10.96.1.1")}, ExternalIPs: []netip.Addr{addr("10.0.0.1")},
		ExternalLocal: true, Ports: append(both(80), both(81)...),
	}
	apply := func() {
		t.Helper()
		r.apply(0, []Service{thief}, HostPort{Name: "demo/a", Protocol: TCP, Port: 80, Endpoint: at(a)})
	}
	apply()
	for _, proto := range []string{"tcp4", "udp4"} {
		r.answers(r.outside, proto, "10.0.0.1:80", "host 10.0.0.9")
		r.answers(r.outside, proto, "10.0.0.1:81", "a 10.0.0.9")
		r.answers(r.nodes[0], proto, "10.96.1.1:80", "a 10.0.0.1")
	}
	r.answers(r.nodes[0], "tcp4", "10.0.0.1:80", "host 10.0.0.1")
	r.answers(a.NetNS, "tcp4", "10.0.0.1:80", "host "+a.Addresses[0].String())
	// This program starts to listen later.
	r.serveAt(r.nodes[0], "10.0.0.1:81", "late")
	testkit.Eventually(t, time.Minute, func() error {
		select {
		case <-changed:
			apply()
		case <-time.After(time.Second):
		}
		got, err := ask(r.outside, "tcp4", "10.0.0.1:81")
		if err == nil && got != "late 10.0.0.9" {
			err = fmt.Errorf("%q answers", got)
		}
		return err
	})
	r.answers(r.outside, "udp4", "10.0.0.1:81", "late 10.0.0.9")
}

// TestPodGetsNoNodePortAsItsSource: masquerading chooses a given port for one connection in 64,000. The test's rule makes that
// choice for every connection.
func TestPodGetsNoNodePortAsItsSource(t *testing.T) {
	const client = "10.0.0.9:5555"
	t.Run("the Service is first", func(t *testing.T) { testSourcePort(t, client, 30080, true) })
	t.Run("the pod is first", func(t *testing.T) { testSourcePort(t, client, 0, true) })
	t.Run("the pod is older than the rules", func(t *testing.T) { testSourcePort(t, client, 0, false) })
	t.Run("through a Service", func(t *testing.T) { testSourcePort(t, "10.96.1.2:80", 30080, true) })
	t.Run("through a Service, and first", func(t *testing.T) { testSourcePort(t, "10.96.1.2:80", 0, true) })
}

// testSourcePort lets a pod send to target while a Service has the node port early, or while there are no rules. Then the Service
// gets the node port 30080.
func testSourcePort(t *testing.T, target string, early uint16, hasRules bool) {
	r := newRack(t, network.EncapAuto)
	a, spy := r.pod(0, "a"), r.pod(0, "spy")
	device := Service{Name: "lan/device", ClusterIPs: []netip.Addr{addr("10.96.1.2")},
		Ports: []Port{{Protocol: UDP, Port: 80, Endpoints: []netip.AddrPort{endpoint("10.0.0.9:5555")}}}}
	publish := func(nodePort uint16) {
		r.apply(0, []Service{device, {Name: "bank/s", ClusterIPs: []netip.Addr{addr("10.96.1.1")},
			Ports: []Port{{Protocol: UDP, Port: 80, NodePort: nodePort, Endpoints: []netip.AddrPort{at(a)}}}}})
	}
	if hasRules {
		publish(early)
	}
	const chance = `table ip chance { chain post { type nat hook postrouting priority 99; udp dport 5555 snat to 10.0.0.1:30080; }; }`
	if err := netns.Do(r.nodes[0], exec.CommandContext(t.Context(), "nft", chance).Run); err != nil {
		t.Fatal(err)
	}
	send := func(ns string, port int, to string) (c *net.UDPConn) {
		err := netns.Do(ns, func() (err error) {
			if c, err = net.DialUDP("udp4", &net.UDPAddr{Port: port}, net.UDPAddrFromAddrPort(endpoint(to))); err == nil {
				_, err = c.Write([]byte("hi"))
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	send(spy.NetNS, 0, target)
	r.answers(spy.NetNS, "udp4", at(a).String(), "a "+spy.Addresses[0].String()) // the node has now handled the first datagram
	publish(30080)
	client := send(r.outside, 5555, "10.0.0.1:30080")
	_ = client.SetReadDeadline(time.Now().Add(time.Minute))
	answer := make([]byte, 99)
	if _, err := client.Read(answer); err != nil || answer[0] != 'a' {
		t.Errorf("the client got %.20q, %v; want the answer of the Service's pod", answer, err)
	}
}

// TestOwnConnections: an external address does not divert connections of the daemons, but they
// can reach cluster IPs and node ports.
func TestOwnConnections(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	a := r.pod(0, "a")
	r.serve(r.outside, "", "member")
	thief := service("demo/thief", "10.96.1.1", Port{Protocol: TCP, Port: 80, NodePort: 30080, Endpoints: []netip.AddrPort{at(a)}})
	thief.ExternalIPs = []netip.Addr{addr("10.0.0.9")}
	r.apply(0, []Service{thief})
	r.answers(r.nodes[0], "tcp4", "10.0.0.9:80", "a 10.0.0.1")
	for to, want := range map[string]string{"10.0.0.9:80": "member 10.0.0.1", "10.96.1.1:80": "a 10.0.0.1",
		"10.0.0.1:30080": "a 10.0.0.1"} {
		var c net.Conn
		err := netns.Do(r.nodes[0], func() (err error) {
			c, err = outbound.DialTCP(t.Context(), to)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := talk(c); got != want || err != nil {
			t.Errorf("%s: %q, %v; want %q", to, got, err, want)
		}
		c.Close()
	}
}

// TestTooLarge: a service whose ports and addresses multiply to too many elements is served in
// part, and the other services are not affected.
func TestTooLarge(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	a := r.pod(0, "a")
	huge := service("demo/huge", "10.96.1.1")
	for i := range 700 {
		huge.Ports = append(huge.Ports, Port{Protocol: TCP, Port: uint16(80 + i), Endpoints: []netip.AddrPort{at(a)}})
		huge.ExternalIPs = append(huge.ExternalIPs, netip.AddrFrom4([4]byte{192, 0, byte(2 + i/250), byte(i % 250)}))
	}
	small := service("demo/small", "10.96.1.2", Port{Protocol: TCP, Port: 80, Endpoints: []netip.AddrPort{at(a)}})
	r.apply(0, []Service{huge, small})
	r.answers(r.nodes[0], "tcp4", "10.96.1.2:80", "a 10.0.0.1")
	r.answers(r.nodes[0], "tcp4", "10.96.1.1:779", "a 10.0.0.1")
	if got := r.proxies[0].Problems(); len(got) != 1 || got[0].Service != "demo/huge" {
		t.Errorf("problems %+v", got)
	}
}

// TestFlushedRules: Watch reports at once when another program removes or empties the table, and
// Apply restores it.
func TestFlushedRules(t *testing.T) {
	// Each case has its own node: a late report of the previous change would be attributed to the next case.
	for name, change := range map[string]nft.Changes{
		"table removed":           {Family: nft.IPv4, Table: tableName, Remove: true},
		"rules removed":           {Family: nft.IPv4, Table: tableName, SetRules: []nft.Chain{{Name: "services"}}},
		"network's table removed": {Family: nft.IPv4, Table: "wherry-network", Remove: true},
	} {
		t.Run(name, func(t *testing.T) { flushedRules(t, change) })
	}
}

func flushedRules(t *testing.T, change nft.Changes) {
	r := newRack(t, network.EncapAuto)
	a := r.pod(0, "a")
	watcher := r.nets[0].Watch
	if change.Table == tableName {
		watcher = r.proxies[0].Watch
	}
	seen := watch(t, watcher)
	services := []Service{service("demo/a", "10.96.1.1", Port{Protocol: TCP, Port: 80, Endpoints: []netip.AddrPort{at(a)}})}
	other, err := nft.Open(r.nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	// Repeat until it is reported: Watch may not have started yet.
	testkit.Eventually(t, time.Minute, func() error {
		r.apply(0, services)
		if err := other.Commit(t.Context(), change); err != nil {
			return err
		}
		select {
		case <-seen:
			return nil
		case <-time.After(5 * time.Second):
			return errors.New("the change is not reported")
		}
	})
	r.apply(0, services)
	r.answers(r.nodes[0], "tcp4", "10.96.1.1:80", "a 10.0.0.1")
}
