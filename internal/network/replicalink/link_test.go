package replicalink

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// twoVolumes returns a volume with n2, and a volume with n3.
func twoVolumes() []Volume {
	return []Volume{{Port: 24302, Peer: "n2", PeerPort: 24402}, {Port: 24303, Peer: "n3", PeerPort: 24403}}
}

func (l *lab) key(opened *Link) string {
	k, err := opened.Key()
	l.check(err)
	return k
}

func (l *lab) wantRoutes(nodes ...string) {
	l.t.Helper()
	routes, err := l.links.Routes.List(protocol)
	l.check(err)
	routed := func(node string) bool {
		return slices.ContainsFunc(routes, func(r link.Route) bool { return r.Destination.Addr() == Address(node) })
	}
	if len(routes) != len(nodes) || slices.ContainsFunc(nodes, func(node string) bool { return !routed(node) }) {
		l.t.Errorf("the routes are %v, want routes to %v", routes, nodes)
	}
}

func TestLinkLastsFromTheFirstToTheLastVolume(t *testing.T) {
	l := newLab(t)
	first := l.start()
	if k := l.key(first); k != "" {
		t.Errorf("without volumes, the key is %q", k)
	}
	l.check(l.links.SetMTU("eth0", 1400), first.Apply(t.Context(), twoVolumes(), cluster()))
	l.wantRoutes("n2", "n3")
	dev, _, err := l.links.Find(name)
	l.check(err)
	if !dev.Up || dev.MTU != 1320 || l.hasTable(nft.IPv6) {
		t.Errorf("the device is %+v, want it up with the MTU 1320, and without a table for IPv6", dev)
	}

	k, changes := l.key(first), l.device.changes
	second := l.start()
	if got := l.key(second); got != k || k == "" {
		t.Errorf("a new process has the key %q, want %q", got, k)
	}
	l.check(second.Apply(t.Context(), twoVolumes(), cluster()))
	if l.device.changes != changes {
		t.Errorf("a new process has changed the device %d times", l.device.changes-changes)
	}

	l.check(second.Apply(t.Context(), twoVolumes()[:1], cluster()))
	l.wantRoutes("n2")
	if diff := diffPeers(map[key]peer{{2}: peerOf("n2", "10.0.0.2:7444")}, l.device.now.peers); diff != "" {
		t.Errorf("peers (-want +got):\n%s", diff)
	}

	l.check(l.start().Apply(t.Context(), nil, Nodes{}))
	if _, found, err := l.links.Find(name); err != nil || found || l.hasTable(nft.IPv4) {
		t.Errorf("the device or the table remains after the last volume: %v", err)
	}
	l.check(l.start().Apply(t.Context(), twoVolumes(), cluster()))
	if got := l.key(second); got == k {
		t.Errorf("a new device has the old key %q", got)
	}
}

// Deleting the address or a route, even for a moment, would disturb DRBD's connections.
func TestRepeatedApplyDeletesNoRoute(t *testing.T) {
	l := newLab(t)
	l.check(l.start().Apply(t.Context(), twoVolumes(), cluster()))
	ctx, cancel := context.WithCancel(t.Context())
	var deleted, marks atomic.Int64
	ended := make(chan error, 1)
	go func() {
		ended <- l.links.Routes.Watch(ctx, func(r link.Route, added bool) {
			if r.Protocol == protocol {
				deleted.Add(1)
			} else if added && r.Link == 0 {
				marks.Store(int64(r.Metric))
			}
		})
	}()
	metric := 0
	awaitWatch := func() {
		passed := metric
		testkit.Eventually(t, patience, func() error {
			if marks.Load() > int64(passed) {
				return nil
			}
			metric++
			l.check(l.links.Routes.Add(link.Route{Destination: netip.MustParsePrefix("192.0.2.0/24"), Metric: metric}))
			return errors.New("the watch has not seen the route")
		})
	}
	awaitWatch()
	l.check(l.start().Apply(t.Context(), twoVolumes(), cluster()))
	awaitWatch()
	cancel()
	l.check(<-ended)
	if n := deleted.Load(); n > 0 {
		t.Errorf("the routes have changed %d times", n)
	}
}

func TestPeersFollowTheirNodes(t *testing.T) {
	l := newLab(t)
	opened := l.start()
	n3 := peerOf("n3", "10.0.0.3:7444")
	for _, step := range []struct {
		name string
		n2   Node
		want map[key]peer
	}{
		{"no key yet", Node{}, map[key]peer{{3}: n3}},
		{"a key", cluster().Others["n2"], map[key]peer{{2}: peerOf("n2", "10.0.0.2:7444"), {3}: n3}},
		{"a new address", Node{addresses("10.0.0.7"), key{2}.String()}, map[key]peer{{2}: peerOf("n2", "10.0.0.7:7444"), {3}: n3}},
		{"a reboot", Node{addresses("10.0.0.7"), key{9}.String()}, map[key]peer{{9}: peerOf("n2", "10.0.0.7:7444"), {3}: n3}},
		{
			"n3's key", Node{addresses("10.0.0.7"), key{3}.String()},
			map[key]peer{{3}: {n3.endpoint, addresses("244.128.169.61", "247.33.214.100")}},
		},
	} {
		nodes := cluster()
		nodes.Others["n2"] = step.n2
		l.check(opened.Apply(t.Context(), twoVolumes(), nodes))
		if diff := diffPeers(step.want, l.device.now.peers); diff != "" {
			t.Errorf("%s: peers (-want +got):\n%s", step.name, diff)
		}
	}
}

func TestProblem(t *testing.T) {
	l := newLab(t)
	opened := l.start()
	volumes := append(twoVolumes(), Volume{Port: 1, Peer: "n4"}, Volume{Port: 2, Peer: "n5"})
	l.check(opened.Apply(t.Context(), volumes, cluster()))
	l.device.now.handshakes = map[key]time.Time{{2}: time.Now().Add(time.Hour), {3}: time.Now().Add(-time.Hour)}
	const silent = "allow UDP port 7444"
	for node, want := range map[string]string{"n2": "", "n3": silent, "n4": silent, "n5": "no WireGuard key"} {
		if got := opened.Problem(node); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("the problem of %s is %q, want %q", node, got, want)
		}
	}
}

func TestRepair(t *testing.T) {
	l := newLab(t)
	opened := l.start()
	nodes := cluster()
	nodes.Addresses = addresses("fd00::1")
	nodes.Others["n2"] = Node{addresses("10.0.0.2", "fd00::2"), key{2}.String()}
	l.check(opened.Apply(t.Context(), twoVolumes(), nodes))
	l.flush()
	l.check(l.links.SetDown(name), opened.Apply(t.Context(), twoVolumes(), nodes))
	l.wantRoutes("n2", "n3")
	if !l.hasTable(nft.IPv4) || !l.hasTable(nft.IPv6) {
		t.Error("a table is missing")
	}
	if diff := diffPeers(map[key]peer{{2}: peerOf("n2", "[fd00::2]:7444")}, l.device.now.peers); diff != "" {
		t.Errorf("peers (-want +got):\n%s", diff)
	}
}

func TestVolumesNeedPortsOfTheirOwn(t *testing.T) {
	l := newLab(t)
	for _, volumes := range [][]Volume{{{Peer: "n2"}}, {{Port: 1, Peer: "n2"}, {Port: 1, Peer: "n3"}}} {
		if err := l.start().Apply(t.Context(), volumes, cluster()); err == nil || l.hasTable(nft.IPv4) {
			t.Errorf("Apply has accepted %v", volumes)
		}
	}
	// A peer's report must not fail the rules of other volumes.
	l.check(l.start().Apply(t.Context(), []Volume{{Port: 1, Peer: "n2", PeerPort: 7}, {Port: 2, Peer: "n2", PeerPort: 7}}, cluster()))
}
