package replicas

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// linkedPair is a pair of guests on the link of package replicalink.
type linkedPair struct {
	t       *testing.T
	guests  [2]*guest
	format  string // of the guests' addresses
	keys    map[*guest]string
	copycat bool // the first guest has a further peer, which announces the second guest's key
}

// apply applies the link on a guest, records its key, and returns its problem.
func (p *linkedPair) apply(g *guest) string {
	p.t.Helper()
	addresses := func(n int) []netip.Addr { return []netip.Addr{netip.MustParseAddr(fmt.Sprintf(p.format, n))} }
	peer := g.peer.String()
	call := struct {
		Volumes []replicalink.Volume
		Nodes   replicalink.Nodes
	}{
		Volumes: []replicalink.Volume{{Port: 7801, Peer: peer, PeerPort: 7801}}, // has no device
		Nodes: replicalink.Nodes{
			Self: g.String(), Addresses: addresses(g.n),
			Others: map[string]replicalink.Node{peer: {Addresses: addresses(g.peer.n), Key: p.keys[g.peer]}},
		},
	}
	for port := uint16(drbd.FirstPort); port < drbd.FirstPort+drbd.Minors; port++ { // the driver chooses among them
		call.Volumes = append(call.Volumes, replicalink.Volume{Port: port, Peer: peer, PeerPort: port})
	}
	if p.copycat && g == p.guests[0] {
		call.Volumes = append(call.Volumes, replicalink.Volume{Port: 7802, Peer: "z"})
		call.Nodes.Others["z"] = replicalink.Node{Addresses: addresses(9), Key: p.keys[g.peer]}
	}
	var state struct{ Key, Problem string }
	if err := g.call("Link", call, &state); err != nil {
		p.t.Fatal(err)
	}
	p.keys[g] = state.Key
	return state.Problem
}

// awaitHandshake waits until both guests have had a handshake with their peer's current key.
func (p *linkedPair) awaitHandshake(after string) {
	p.t.Helper()
	began := time.Now()
	for _, g := range p.guests {
		eventually(p.t, func() error {
			if problem := p.apply(g); problem != "" {
				return errors.New(problem)
			}
			return nil
		})
	}
	p.t.Logf("the handshake after %s took %v", after, time.Since(began).Round(time.Millisecond))
}

// replaceDevice gives a guest a new device, as a reboot does.
func (p *linkedPair) replaceDevice(g *guest) {
	p.t.Helper()
	old := p.keys[g]
	g.run("ip link delete wherry-replicas")
	p.apply(g)
	if p.keys[g] == old {
		p.t.Errorf("%v has the key of its old device", g)
	}
}

// TestLink mirrors a volume over the real link. The tests of package replicalink show whom the rules keep out.
func TestLink(t *testing.T) {
	for _, kernel := range kernels {
		t.Run(kernel, func(t *testing.T) { testLink(t, bootPair(t, system{kernel, "ext4"})) })
	}
}

func testLink(t *testing.T, guests [2]*guest) {
	p := &linkedPair{t: t, guests: guests, format: "10.1.0.%d", keys: map[*guest]string{}}
	g1, g2 := guests[0], guests[1]
	for _, g := range guests {
		g.onReplicaLink = true
		g.run("ip link delete wg0; ip address add fd00::%d/64 dev eth0 nodad", g.n)
		p.apply(g)
	}
	p.awaitHandshake("the first volume")
	v := newVolume(g1, 0, 32<<20)
	write := func() {
		t.Helper()
		g1.run("dd if=/dev/zero of=%s/file bs=64k count=16 conv=fsync", v.dir())
		v.awaitSync()
	}
	write()

	// A process can neither connect nor be reached, even on the ports of a volume.
	g2.run("nc -ll -p 7801 -e echo hello >/dev/null 2>&1 </dev/null &")
	eventually(t, func() error { return g2.try("ss -Hltn sport 7801 | grep 7801") })
	const receive = "sleep 3 | nc -w 3 %s 7801 2>/dev/null | head -c 1 | wc -c"
	if got := g1.run(receive, g2.address()); got != "0" {
		t.Errorf("a process has received %q bytes through the link", got)
	}
	eventually(t, func() error { return g1.try(receive+" | grep -qx 1", "10.1.0.2") }) // outside the link, the same commands connect

	key := p.keys[g1]
	if problem := p.apply(g1); problem != "" || p.keys[g1] != key {
		t.Errorf("after a restart, the key is %q and the problem %q, want the key %q", p.keys[g1], problem, key)
	}
	write()

	p.replaceDevice(g2)
	p.awaitHandshake("a new key")
	write()

	p.copycat = true
	p.replaceDevice(g2)
	p.awaitHandshake("a new key that another node announces too")
	write()

	p.copycat = false
	p.format = "fd00::%d"
	for _, g := range guests {
		g.run("ip -4 address flush dev eth0")
		p.apply(g)
	}
	write()
	if endpoints := g1.run("wg show wherry-replicas endpoints"); !strings.HasSuffix(endpoints, "[fd00::2]:7444") {
		t.Errorf("the endpoints are %q, want the peer's new address", endpoints)
	}

	if err := g2.call("Link", struct{ Volumes []replicalink.Volume }{}, &struct{ Key string }{}); err != nil {
		t.Fatal(err)
	}
	if err := g2.try("ip link show wherry-replicas"); err == nil {
		t.Error("the device remains after the last volume")
	}
}
