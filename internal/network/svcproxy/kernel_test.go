package svcproxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testkit"
)

// rack consists of two nodes and an external host on one switch, all in network namespaces of the
// test, with pods in real pod networks.
type rack struct {
	t       *testing.T
	fabric  string
	outside string
	nodes   [2]string
	nets    [2]*network.Network
	proxies [2]*Proxy
	stack   stack
}

func newRack(t *testing.T, encap network.Encapsulation) *rack {
	t.Helper()
	return newRackWith(t, encap, stack{nodes: "4", pods: "4"})
}

func newRackWith(t *testing.T, encap network.Encapsulation, s stack) *rack {
	t.Helper()
	r := &rack{t: t, stack: s, fabric: testkit.ScratchNetNS(t).Path}
	r.in(r.fabric, func(h *link.Handle) error { return errors.Join(h.AddBridge("switch"), h.SetUp("switch")) })
	r.outside = r.host("out", "10.0.0.9/24")
	for i := range r.nodes {
		r.nodes[i] = r.host(fmt.Sprint("h", i), fmt.Sprintf("10.0.0.%d/24", i+1))
	}
	for i := range r.nodes {
		r.join(i, encap)
	}
	return r
}

func (r *rack) join(i int, encap network.Encapsulation) {
	t := r.t
	n, err := network.Open(t.Context(), network.Options{NetNS: r.nodes[i], RunDir: filepath.Join(t.TempDir(), "netns")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	peer, nodes, pods := 2-i, r.stack.nodes, r.stack.pods
	err = n.Apply(t.Context(), network.Config{
		PodCIDRs: pods.prefixes("10.244.%d.0/24", i+1), ClusterCIDRs: pods.prefixes("10.244.0.0/16"),
		ServiceCIDRs: pods.prefixes("10.96.0.0/16"), LocalAddresses: pods.addrs("10.96.0.10"), Addresses: nodes.addrs("10.0.0.%d", i+1),
		Masquerade: true, Encapsulation: encap,
		Peers: []network.Peer{{
			Name: "peer", Addresses: nodes.addrs("10.0.0.%d", peer), PodCIDRs: pods.prefixes("10.244.%d.0/24", peer),
		}},
	})
	if err != nil {
		t.Fatal(err)
	}
	r.nets[i] = n
	r.proxies[i] = r.open(i)
}

func (r *rack) open(i int) *Proxy {
	r.t.Helper()
	p, err := Open(r.t.Context(), Options{NetNS: r.nodes[i]})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { p.Close() })
	return p
}

func (r *rack) in(ns string, fn func(*link.Handle) error) {
	r.t.Helper()
	h, err := link.Open(ns)
	if err != nil {
		r.t.Fatal(err)
	}
	defer h.Close()
	if err := fn(h); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rack) host(name, address string) string {
	r.t.Helper()
	ns := testkit.ScratchNetNS(r.t).Path
	r.in(r.fabric, func(h *link.Handle) error {
		_, err := h.AddVeth(link.Veth{Name: name, Peer: "eth0", PeerNetNS: ns, Up: true})
		return errors.Join(err, h.SetMaster(name, "switch"))
	})
	r.in(ns, func(h *link.Handle) error {
		eth, _, err := h.Find("eth0")
		// Duplicate address detection would delay the first packets by seconds.
		err = errors.Join(err, h.SetSysctls(link.Sysctl{Name: "net/ipv6/conf/eth0/accept_dad", Value: "0"}), h.SetUp("eth0"))
		for _, p := range r.stack.nodes.prefixes("%s", address) {
			err = errors.Join(err, h.Addresses.Add(link.Address{Link: eth.Index, Prefix: p}))
		}
		return err
	})
	return ns
}

// pod attaches a pod that answers on port 80, TCP and UDP, with its name and the client's
// address.
func (r *rack) pod(node int, name string) network.Pod {
	r.t.Helper()
	p, err := r.nets[node].Attach(r.t.Context(), network.PodConfig{ID: name})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = netns.Delete(p.NetNS) })
	r.serve(p.NetNS, "", name)
	return p
}

// serve answers on port 80 of an address; an empty one means all. The kernel chooses the source
// of UDP answers by route, so an address that is not the link's must be given explicitly.
func (r *rack) serve(ns, address, name string) {
	r.t.Helper()
	r.serveAt(ns, net.JoinHostPort(address, "80"), name)
}

func (r *rack) serveAt(ns, address, name string) {
	r.t.Helper()
	var ln net.Listener
	var pc net.PacketConn
	err := netns.Do(ns, func() (err error) {
		if ln, err = net.Listen("tcp", address); err == nil {
			pc, err = net.ListenPacket("udp", address)
		}
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
	done := make(chan struct{}, 2)
	answer := func(a net.Addr) string { return fmt.Sprintf("%s %s\n", name, endpoint(a.String()).Addr()) }
	go func() {
		defer func() { done <- struct{}{} }()
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(c, answer(c.RemoteAddr()))
			c.Close()
		}
	}()
	go func() {
		defer func() { done <- struct{}{} }()
		buf := make([]byte, 100)
		for {
			_, from, err := pc.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = pc.WriteTo([]byte(answer(from)), from)
		}
	}()
	r.t.Cleanup(func() { ln.Close(); pc.Close(); <-done; <-done })
}

// patience is the timeout on a busy machine.
const patience = time.Minute

// dial connects from a network namespace.
func dial(ns, proto, to string) (c net.Conn, err error) { return dialTimeout(ns, proto, to, patience) }

func dialTimeout(ns, proto, to string, limit time.Duration) (c net.Conn, err error) {
	err = netns.Do(ns, func() (err error) {
		c, err = net.DialTimeout(proto, to, limit)
		return err
	})
	return c, err
}

// talk sends a line and returns the answer.
func talk(c net.Conn) (string, error) {
	if err := c.SetDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}
	if c.RemoteAddr().Network() == "udp" {
		if _, err := c.Write([]byte("?")); err != nil {
			return "", err
		}
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	return strings.TrimSpace(line), err
}

func ask(ns, proto, to string) (string, error) {
	c, err := dial(ns, proto, to)
	if err != nil {
		return "", err
	}
	defer c.Close()
	return talk(c)
}

// answers sends requests until each of the wanted answers was received, and fails on any other
// answer.
func (r *rack) answers(ns, proto, to string, want ...string) {
	r.t.Helper()
	heard := make(map[string]bool)
	for range 200 {
		got, err := ask(ns, proto, to)
		if err != nil || !slices.Contains(want, got) {
			r.t.Errorf("%s %s: %q, %v; want %q", proto, to, got, err, want)
			return
		}
		heard[got] = true
		if len(heard) == len(want) {
			return
		}
	}
	r.t.Errorf("%s %s: only %v of %q responded", proto, to, heard, want)
}

// lists checks some of the routes that a node reports.
func (r *rack) lists(node int, want ...string) {
	r.t.Helper()
	routes, err := r.proxies[node].Routes(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	var got []string
	for _, route := range routes {
		endpoints := strings.TrimSuffix(fmt.Sprint(route.Endpoints)[1:], "]")
		got = append(got, fmt.Sprintf("%v/%s %s: %s", route.Address, route.Protocol, route.Owner, endpoints))
	}
	for _, w := range want {
		if !slices.Contains(got, w) {
			r.t.Errorf("the routes lack %q:\n%s", w, strings.Join(got, "\n"))
		}
	}
}

func (r *rack) refused(ns, proto, to string) {
	r.t.Helper()
	got, err := ask(ns, proto, to)
	// On the node itself the kernel reports the rejection of a datagram at once, as EPERM.
	sent := strings.HasPrefix(proto, "udp") && errors.Is(err, syscall.EPERM)
	if !sent && !errors.Is(err, syscall.ECONNREFUSED) {
		r.t.Errorf("%s %s: %q, %v; want it refused", proto, to, got, err)
	}
}

func (r *rack) apply(node int, services []Service, ports ...HostPort) {
	r.t.Helper()
	if err := r.proxies[node].Apply(r.t.Context(), r.config(node, services, ports...)); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rack) config(node int, services []Service, ports ...HostPort) Config {
	nodes, pods := r.stack.nodes, r.stack.pods
	return Config{
		ServiceCIDRs: pods.prefixes("10.96.0.0/16"), Untranslated: pods.addrs("10.96.0.10"),
		Services: ServicesOf(services...), HostPorts: ports,
		LocalPodCIDRs: pods.prefixes("10.244.%d.0/24", node+1), NodeAddresses: nodes.addrs("10.0.0.%d", node+1),
	}
}

func at(p network.Pod) netip.AddrPort { return netip.AddrPortFrom(p.Addresses[0], 80) }

// TestChanges removes and adds endpoints and services under traffic; a UDP client that keeps its
// socket is moved to the new endpoint.
func TestChanges(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	a, b, c := r.pod(0, "a"), r.pod(1, "b"), r.pod(0, "c")
	udp := func(eps ...netip.AddrPort) []Service {
		return []Service{service("demo/udp", "10.96.1.1", Port{Protocol: UDP, Port: 80, Endpoints: eps})}
	}
	r.apply(0, udp(at(a)))
	conn, err := dial(c.NetNS, "udp4", "10.96.1.1:80")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	from := " " + c.Addresses[0].String()
	expect := func(want string) {
		t.Helper()
		if got, err := talk(conn); got != want+from || err != nil {
			t.Fatalf("same socket: %q, %v; want %q", got, err, want+from)
		}
	}
	expect("a")
	r.apply(0, udp(at(a), at(b)))
	expect("a")
	r.apply(0, udp(at(b)))
	expect("b")
	r.apply(0, nil)
	if got, err := talk(conn); err == nil {
		t.Fatalf("removed service answers %q", got)
	}
	r.apply(0, udp(at(a)))
	testkit.Eventually(t, patience, func() error {
		got, err := talk(conn) // the first write may still report the refusal
		if err == nil && got != "a"+from {
			return fmt.Errorf("answer %q", got)
		}
		return err
	})
}

// TestTakesOver starts a second Proxy after the first was killed: it keeps the desired rules and
// removes the rest, and it drops UDP connections to endpoints that were removed meanwhile.
func TestTakesOver(t *testing.T) {
	r := newRack(t, network.EncapAuto)
	a, b := r.pod(0, "a"), r.pod(1, "b")
	tcp := func(name, ip string, eps ...netip.AddrPort) Service {
		return service(name, ip, Port{Protocol: TCP, Port: 80, Endpoints: eps}, Port{Protocol: UDP, Port: 80, Endpoints: eps})
	}
	r.apply(0, []Service{tcp("demo/a", "10.96.1.1", at(a)), tcp("demo/b", "10.96.1.2", at(b))})
	conn, err := dial(r.nodes[0], "udp4", "10.96.1.1:80")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if got, err := talk(conn); got != "a 10.0.0.1" || err != nil {
		t.Fatalf("%q, %v", got, err)
	}
	r.proxies[0].Close()
	r.proxies[0] = r.open(0)
	r.apply(0, []Service{tcp("demo/a", "10.96.1.1", at(b))})
	r.answers(r.nodes[0], "tcp4", "10.96.1.1:80", "b 10.0.0.1")
	r.refused(r.nodes[0], "tcp4", "10.96.1.2:80")
	if got, err := talk(conn); got != "b 10.0.0.1" || err != nil {
		t.Errorf("UDP client: %q, %v; want b", got, err)
	}
	// Another tool flushes all rules: the next Apply restores them.
	other, err := nft.Open(r.nodes[0])
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	if err := other.Commit(t.Context(), nft.Changes{Family: nft.IPv4, Table: tableName, Remove: true}); err != nil {
		t.Fatal(err)
	}
	if c, err := dialTimeout(r.nodes[0], "tcp4", "10.96.1.1:80", time.Second); err == nil {
		c.Close()
		t.Fatal("the service answers without rules")
	}
	r.apply(0, []Service{tcp("demo/a", "10.96.1.1", at(b))})
	r.answers(r.nodes[0], "tcp4", "10.96.1.1:80", "b 10.0.0.1")
	if err := r.proxies[0].Remove(t.Context()); err != nil {
		t.Fatal(err)
	}
	if ok, err := other.Intact(t.Context(), nft.IPv4, tableName); ok || err != nil {
		t.Errorf("Remove leaves the table (%v)", err)
	}
}

// TestExampleTables commits every golden example to the kernel, each one replacing the previous
// one.
func TestExampleTables(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	p, err := Open(t.Context(), Options{NetNS: ns.Path})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for range 2 {
		for name, cfg := range examples() {
			if err := p.Apply(t.Context(), cfg); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// TestMapOutgrowsItsSize adds more services than the maps of the first Apply have room for.
func TestMapOutgrowsItsSize(t *testing.T) {
	p, err := Open(t.Context(), Options{NetNS: testkit.ScratchNetNS(t).Path})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	const first = largeMap/3 + 1 // each has three endpoints
	for _, n := range []int{first, headroom*first + 1} {
		if err := p.Apply(t.Context(), many(n)); err != nil {
			t.Fatal(err)
		}
	}
	last := many(headroom*first + 1).Services.Get(fmt.Sprintf("ns/s%05d", headroom*first))
	routes, err := p.Routes(t.Context())
	if err != nil || len(routes) != headroom*first+1 || !slices.Equal(routes[len(routes)-1].Endpoints, last.Ports[0].Endpoints) {
		t.Errorf("the kernel has %d routes, %v", len(routes), err)
	}
}

// BenchmarkLoad loads 10,000 services of three endpoints.
func BenchmarkLoad(b *testing.B) {
	p, cfg := bench(b)
	for b.Loop() {
		b.StopTimer()
		if err := p.Remove(b.Context()); err != nil {
			b.Fatal(err)
		}
		b.StartTimer()
		if err := p.Apply(b.Context(), cfg); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkChange replaces an endpoint of one of 10,000 services.
func BenchmarkChange(b *testing.B) {
	benchChange(b, func(p *Port) { p.Endpoints = append(slices.Clone(p.Endpoints[:2]), endpoint("10.244.9.9:80")) })
}

// BenchmarkFewer removes an endpoint, which adds and later removes a chain that chooses between
// two.
func BenchmarkFewer(b *testing.B) {
	benchChange(b, func(p *Port) { p.Endpoints = p.Endpoints[:2] })
}

func benchChange(b *testing.B, change func(*Port)) {
	p, cfg := bench(b)
	next := cfg
	changed := *cfg.Services.Get("ns/s05000")
	changed.Ports = slices.Clone(changed.Ports)
	change(&changed.Ports[0])
	next.Services = cfg.Services.With(changed)
	i := 0
	for b.Loop() {
		i++
		if err := p.Apply(b.Context(), []Config{cfg, next}[i%2]); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkSame applies an unchanged Config.
func BenchmarkSame(b *testing.B) {
	p, cfg := bench(b)
	for b.Loop() {
		if err := p.Apply(b.Context(), cfg); err != nil {
			b.Fatal(err)
		}
	}
}

func bench(b *testing.B) (*Proxy, Config) {
	ns := testkit.ScratchNetNS(b)
	p, err := Open(b.Context(), Options{NetNS: ns.Path})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { p.Close() })
	cfg := many(10000)
	if err := p.Apply(b.Context(), cfg); err != nil {
		b.Fatal(err)
	}
	return p, cfg
}

// TestRefusedServiceIsIsolated checks that a service whose rules the kernel refuses does not hold up other services, and is
// served once its rules are accepted.
func TestRefusedServiceIsIsolated(t *testing.T) {
	p, err := Open(t.Context(), Options{NetNS: testkit.ScratchNetNS(t).Path})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	p.tables[0].rules = &refusing{ruleset: p.rules, chain: "-3600s"}
	port := Port{Protocol: TCP, Port: 80, Endpoints: endpoints("10.244.1.2:80")}
	for _, affinity := range []time.Duration{time.Hour, time.Minute} {
		bad := service("a/bad", "10.96.1.1", port)
		bad.Affinity = affinity
		cfg := base()
		cfg.Services = ServicesOf(bad, service("a/good", "10.96.1.2", port), service("b/good", "10.96.1.3", port))
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		routes, err := p.Routes(t.Context())
		problems, refused := p.Problems(), 0
		if affinity == time.Hour {
			refused = 1
		}
		if err != nil || len(routes) != 3-refused || len(problems) != refused || refused == 1 && problems[0].Service != bad.Name {
			t.Errorf("affinity %v: routes %v, problems %v, %v", affinity, routes, problems, err)
		}
	}
}

// refusing makes the kernel refuse every transaction that adds a chain with a certain suffix.
type refusing struct {
	ruleset
	chain string
}

func (r *refusing) Commit(ctx context.Context, c nft.Changes) error {
	if slices.ContainsFunc(c.AddChains, func(ch nft.Chain) bool { return strings.HasSuffix(ch.Name, r.chain) }) {
		c.DelSets = append(c.DelSets, "missing")
	}
	return r.ruleset.Commit(ctx, c)
}
