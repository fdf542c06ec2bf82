package replicalink

import (
	"crypto/sha256"
	"errors"
	"maps"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

const patience = 5 * time.Minute

// lab is the node n1 with a LAN and a pod network. A veth stands in for WireGuard: its other end is in the namespace far, where
// root on n2 and n3 sends what it likes. e2e/replicas tests the real device.
type lab struct {
	t              *testing.T
	node, lan, far string // namespaces
	links          *link.Handle
	rules          *nft.Conn
	device         *fakeDevice
}

func newLab(t *testing.T) *lab {
	l := &lab{t: t, node: testkit.ScratchNetNS(t).Path, lan: testkit.ScratchNetNS(t).Path, far: testkit.ScratchNetNS(t).Path}
	l.links = l.open(l.node)
	l.device = &fakeDevice{lab: l}
	index, err := l.links.AddVeth(link.Veth{Name: "eth0", Peer: "eth0", PeerNetNS: l.lan, Up: true})
	l.check(err, l.links.Addresses.Add(link.Address{Link: index, Prefix: netip.MustParsePrefix("10.0.0.1/24")}))
	l.setUpHost(l.lan, netip.MustParseAddr("10.0.0.1"), addresses("10.0.0.9", "10.0.0.2")...)
	l.check(l.links.Routes.Add(link.Route{Destination: everywhere(), Link: index, Gateway: netip.MustParseAddr("10.0.0.9")}))
	l.rules, err = nft.Open(l.node)
	l.check(err)
	t.Cleanup(func() { l.check(l.rules.Close()) })
	return l
}

func everywhere() netip.Prefix { return netip.MustParsePrefix("0.0.0.0/0") }

func (l *lab) check(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) open(ns string) *link.Handle {
	h, err := link.Open(ns)
	l.check(err)
	l.t.Cleanup(func() { l.check(h.Close()) })
	return h
}

// setUpHost gives a host's eth0 its addresses, and routes all packets to the node.
func (l *lab) setUpHost(ns string, node netip.Addr, own ...netip.Addr) {
	h := l.open(ns)
	eth, _, err := h.Find("eth0")
	l.check(err, h.SetUp("eth0"))
	for _, a := range own {
		l.check(h.Addresses.Add(link.Address{Link: eth.Index, Prefix: netip.PrefixFrom(a, 32)}))
	}
	l.check(h.Routes.Add(link.Route{Destination: everywhere(), Link: eth.Index, Gateway: node, OnLink: true}))
}

// start opens the link as a new noded does.
func (l *lab) start() *Link {
	opened, err := Open(l.node)
	l.check(err)
	opened.device = l.device
	l.t.Cleanup(func() { l.check(opened.Close()) })
	return opened
}

// pod sets the real pod network up, and attaches a pod.
func (l *lab) pod() network.Pod {
	// On a router, only the rules of the link keep a peer out of the LAN.
	l.check(l.open(l.node).SetSysctls(link.Sysctl{Name: "net/ipv4/ip_forward", Value: "1"}))
	ctx := l.t.Context()
	n, err := network.Open(ctx, network.Options{NetNS: l.node, RunDir: filepath.Join(l.t.TempDir(), "netns")})
	l.check(err)
	l.t.Cleanup(func() { l.check(n.Close()) })
	l.check(n.Apply(ctx, network.Config{
		PodCIDRs: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}, Addresses: addresses("10.0.0.1"), Masquerade: true,
	}))
	p, err := n.Attach(ctx, network.PodConfig{ID: "pod"})
	l.check(err)
	l.t.Cleanup(func() { l.check(netns.Delete(p.NetNS)) })
	return p
}

// awaitCarriers waits until all veths transmit. Until then, they drop packets.
func (l *lab) awaitCarriers() {
	for _, end := range [][2]string{{l.node, "eth0"}, {l.node, name}, {l.lan, "eth0"}, {l.far, "eth0"}} {
		h := l.open(end[0])
		veth, _, err := h.Find(end[1])
		l.check(err)
		testkit.Eventually(l.t, patience, func() error {
			if running, err := h.Running(veth.Index); err != nil || !running {
				return errors.Join(errors.New("the veth has no carrier"), err)
			}
			return nil
		})
	}
}

func (l *lab) hasTable(family nft.Family) bool {
	intact, err := l.rules.Intact(l.t.Context(), family, name)
	l.check(err)
	return intact
}

func (l *lab) flush() {
	l.check(l.rules.Commit(l.t.Context(), nft.Changes{Family: nft.IPv4, Table: name, Remove: true}))
}

// fakeDevice is a veth with the settings of a WireGuard device.
type fakeDevice struct {
	lab     *lab
	now     state
	changes int
}

func (d *fakeDevice) create() error {
	l := d.lab
	if _, found, err := l.links.Find(name); err != nil || found {
		return err
	}
	if !l.hasTable(nft.IPv4) {
		return errors.New("the device is created before the rules")
	}
	d.now = state{peers: map[key]peer{}, handshakes: map[key]time.Time{}}
	_, err := l.links.AddVeth(link.Veth{Name: name, Peer: "eth0", PeerNetNS: l.far})
	l.check(err)
	l.setUpHost(l.far, Address("n1"), Address("n2"), Address("n3"))
	return nil
}

func (d *fakeDevice) state() (state, error) {
	s := d.now
	s.peers = maps.Clone(s.peers)
	return s, nil
}

func (d *fakeDevice) identify(private key) error {
	d.changes++
	d.now.public = sha256.Sum256(private[:])
	d.now.port = Port
	return nil
}

func (d *fakeDevice) setPeer(k key, p peer) error {
	d.changes++
	if !p.endpoint.IsValid() {
		p.endpoint = d.now.peers[k].endpoint
	}
	d.now.peers[k] = p
	return nil
}

func (d *fakeDevice) removePeer(k key) error {
	d.changes++
	delete(d.now.peers, k)
	return nil
}
