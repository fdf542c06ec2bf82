package netsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/announce"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit"
)

// labPatience is the timeout on a busy machine.
const labPatience = time.Minute

// lab has three dual-stack nodes, each with a Syncer and one pod, and a client on one switch, all in network namespaces of
// the test. Node i is 10.0.0.i, its pod is 10.244.i.1, and the client is 10.0.0.9.
type lab struct {
	t        *testing.T
	fabric   *link.Handle
	client   string
	nodes    []*labNode
	revision uint64
}

type labNode struct {
	Link
	*network.Network
	encap     network.Encapsulation
	name      string
	ns, pod   string
	object    *corev1.Node
	syncer    *Syncer
	announcer *announce.Announcer
}

func (n *labNode) ReportRules(uint64) {}

func (n *labNode) Apply(ctx context.Context, cfg network.Config) error {
	cfg.Encapsulation = n.encap
	return n.Network.Apply(ctx, cfg)
}

// bothFamilies returns the address 10.A.B.C and its counterpart fd00:A:0:B::C.
func bothFamilies(format string, args ...any) []netip.Addr {
	a := netip.MustParseAddr(fmt.Sprintf(format, args...))
	b := a.As4()
	return []netip.Addr{a, netip.MustParseAddr(fmt.Sprintf("fd00:%d:0:%d::%d", b[1], b[2], b[3]))}
}

// object parses YAML in which %q of a list of addresses stands for the list's entries.
func object[T any](t *testing.T, format string, args ...any) *T {
	t.Helper()
	o := new(T)
	if err := yaml.UnmarshalStrict([]byte(strings.ReplaceAll(fmt.Sprintf(format, args...), `" "`, `", "`)), o); err != nil {
		t.Fatal(err)
	}
	return o
}

func (l *lab) check(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) links(ns string) *link.Handle {
	h, err := link.Open(ns)
	l.check(err)
	l.t.Cleanup(func() { h.Close() })
	return h
}

func newLab(t *testing.T, encap network.Encapsulation) *lab {
	l := &lab{t: t}
	l.fabric = l.links(testkit.ScratchNetNS(t).Path)
	l.check(l.fabric.AddBridge("switch"), l.fabric.SetUp("switch"))
	l.client = l.host(9, 1)
	var objects []api.Object
	for i := 1; i <= 3; i++ {
		l.nodes = append(l.nodes, l.node(i, encap))
		objects = append(objects, l.nodes[i-1].object)
	}
	l.put(objects...)
	for _, n := range l.nodes {
		testkit.Eventually(t, labPatience, func() error {
			p, err := n.syncer.Attach(t.Context(), network.PodConfig{ID: "pod"})
			n.pod = p.NetNS
			return err
		})
		t.Cleanup(func() { _ = netns.Delete(n.pod) })
	}
	return l
}

// host connects a host to the switch, with default routes through another host.
func (l *lab) host(number, router int) string {
	ns, port := testkit.ScratchNetNS(l.t).Path, fmt.Sprint("port", number)
	h := l.links(ns)
	_, err := l.fabric.AddVeth(link.Veth{Name: port, Peer: "eth0", PeerNetNSHandle: h, Up: true})
	l.check(err, l.fabric.SetMaster(port, "switch"))
	eth, _, err := h.Find("eth0")
	l.check(err, h.SetSysctls(link.Sysctl{Name: "net/ipv6/conf/eth0/accept_dad", Value: "0"}), h.SetUp("eth0"))
	for f, a := range bothFamilies("10.0.0.%d", number) {
		l.check(h.Addresses.Add(link.Address{Link: eth.Index, Prefix: netip.PrefixFrom(a, []int{24, 64}[f])}),
			h.Routes.Add(link.Route{
				Destination: netip.PrefixFrom(a, 0).Masked(), Link: eth.Index, Gateway: bothFamilies("10.0.0.%d", router)[f],
			}))
	}
	return ns
}

func (l *lab) node(i int, encap network.Encapsulation) *labNode {
	t, own, log := l.t, bothFamilies("10.0.0.%d", i), slog.New(slog.DiscardHandler)
	n := &labNode{encap: encap, name: fmt.Sprint("n", i), ns: l.host(i, 9)}
	var errs [2]error
	n.Network, errs[0] = network.Open(t.Context(), network.Options{NetNS: n.ns, RunDir: filepath.Join(t.TempDir(), "netns")})
	n.announcer, errs[1] = announce.Open(n.ns, log)
	proxy, err := svcproxy.Open(t.Context(), svcproxy.Options{NetNS: n.ns})
	policies, err2 := netpolicy.Open(n.ns)
	l.check(errs[0], errs[1], err, err2)
	macs, err := n.MACs(own)
	l.check(err)
	n.object = object[corev1.Node](t, `{metadata: {name: n%d}, spec: {podCIDRs: [10.244.%[1]d.0/24, "fd00:244:0:%[1]d::/64"]},
		status: {addresses: [{type: InternalIP, address: %q}, {type: InternalIP, address: %q}]}}`, i, own[0], own[1])
	n.object.Annotations = map[string]string{assignment.MACAddresses: strings.Join(macs, ",")}
	n.syncer = New(Config{
		Node: n.name, Addresses: own, ResolvConf: os.DevNull, Network: n, Proxy: proxy, Policies: policies, Announce: n.announcer, Link: n,
		Object: func(api.Key) api.Object { return nil }, Ready: func() {}, Log: log,
	})
	// The Syncer would open its DNS server in the test's own namespace.
	l.check(netns.Do(n.ns, func() (err error) {
		n.syncer.dns, err = dns.Open(dns.Config{Domain: "cluster.local", Listen: addressPorts([]string{"127.0.0.1:5353"})})
		return err
	}))
	n.syncer.SetCluster(nodelink.Cluster{
		DNS: "10.96.0.10", PodCIDR: "10.244.0.0/16,fd00:244::/48", ServiceCIDR: "10.96.0.0/16,fd00:96::/48",
	})
	var running sync.WaitGroup
	running.Go(func() { n.syncer.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		l.check(n.syncer.dns.Close(), n.announcer.Close(), policies.Close(), proxy.Close(), n.Close())
	})
	return n
}

// put gives objects to all nodes, and waits until the objects are in force.
func (l *lab) put(objects ...api.Object) {
	l.revision++
	for _, n := range l.nodes {
		n.syncer.Apply(nodelink.Update{Revision: l.revision, Put: objects}, unchanged)
		testkit.Eventually(l.t, labPatience, func() error {
			if got, problem := n.syncer.Applied(); got != l.revision {
				return fmt.Errorf("%s has the rules of revision %d, want %d: %s", n.name, got, l.revision, problem)
			}
			return nil
		})
	}
}

// awaitHolders waits until the nodes hold a number of pool addresses, each of them once.
func (l *lab) awaitHolders(want int) {
	testkit.Eventually(l.t, labPatience, func() error {
		held, total := map[netip.Addr]bool{}, 0
		for _, n := range l.nodes {
			for _, a := range n.announcer.Held() {
				held[a] = true
				total++
			}
		}
		if len(held) != want || total != want {
			return fmt.Errorf("%d addresses are held %d times, want %d", len(held), total, want)
		}
		return nil
	})
}

// serve answers TCP and UDP with a name.
func (l *lab) serve(ns, address, name string) {
	var ln net.Listener
	var pc net.PacketConn
	l.check(netns.Do(ns, func() (err error) {
		if ln, err = net.Listen("tcp", address); err == nil {
			pc, err = net.ListenPacket("udp", address)
		}
		return err
	}))
	var serving sync.WaitGroup
	serving.Go(func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			fmt.Fprint(c, name)
			c.Close()
		}
	})
	serving.Go(func() {
		buf := make([]byte, 100)
		for _, from, err := pc.ReadFrom(buf); err == nil; _, from, err = pc.ReadFrom(buf) {
			_, _ = pc.WriteTo([]byte(name), from)
		}
	})
	l.t.Cleanup(func() { ln.Close(); pc.Close(); serving.Wait() })
}

// place is where a connection starts.
type place struct {
	name, ns string
	node     int  // from 1; 0 for the client
	host     bool // in the node's own namespace
	daemon   bool // with the socket mark of noded's image pulls and DNS queries
}

func (l *lab) places() []place {
	out := []place{{name: "the client", ns: l.client}}
	for i, n := range l.nodes {
		out = append(out, place{name: "the pod on " + n.name, ns: n.pod, node: i + 1},
			place{name: "a program or hostNetwork pod on " + n.name, ns: n.ns, node: i + 1, host: true},
			place{name: "noded on " + n.name, ns: n.ns, node: i + 1, host: true, daemon: true})
	}
	return out
}

// ask returns the name of the server at an address. Like TCP, it repeats a datagram that gets no answer.
func (p place) ask(proto string, fromPort int, to netip.AddrPort, limit time.Duration) (string, error) {
	d := &net.Dialer{}
	if p.daemon {
		d = outbound.Dialer()
	}
	d.Deadline, d.LocalAddr = time.Now().Add(limit), &net.TCPAddr{Port: fromPort}
	if proto == "udp" {
		d.LocalAddr = &net.UDPAddr{Port: fromPort}
	}
	var c net.Conn
	if err := netns.Do(p.ns, func() (err error) { c, err = d.Dial(proto, to.String()); return err }); err != nil {
		return "", err
	}
	defer c.Close()
	for buf := make([]byte, 100); ; {
		if proto == "udp" {
			if _, err := c.Write([]byte("?")); err != nil {
				return "", err
			}
		}
		if err := c.SetReadDeadline(time.Now().Add(min(limit, time.Second))); err != nil {
			return "", err
		}
		if n, err := c.Read(buf); !os.IsTimeout(err) || time.Now().After(d.Deadline) {
			return string(buf[:n]), err
		}
	}
}
