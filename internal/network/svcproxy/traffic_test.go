package svcproxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
)

// stack says which address families the nodes and the pods of a rack have.
type stack struct{ nodes, pods families }

// families is "4", "6" or "46". Tests name only IPv4 addresses; A.B.C.D stands for fd00:B:0:C::D too.
type families string

func (f families) addrs(format string, args ...any) (out []netip.Addr) {
	for _, family := range f {
		a := addr(fmt.Sprintf(format, args...))
		if b := a.As4(); family == '6' {
			a = addr(fmt.Sprintf("fd00:%d:0:%d::%d", b[1], b[2], b[3]))
		}
		out = append(out, a)
	}
	return out
}

func (f families) prefixes(format string, args ...any) (out []netip.Prefix) {
	p := prefix(fmt.Sprintf(format, args...))
	for _, a := range f.addrs("%v", p.Addr()) {
		bits := p.Bits()
		if a.Is6() {
			bits = 16 + 2*bits
		}
		out = append(out, netip.PrefixFrom(a, bits))
	}
	return out
}

// traffic sends packets of one family through a rack with the pods a and c on the first node, and b on the second.
type traffic struct {
	*rack
	family  families
	a, b, c network.Pod
	// near and far are the sources that masqueraded connections of the first node have at its own pods and at b.
	near, far string
}

// text translates the IPv4 addresses in a text.
func (x *traffic) text(s string) string {
	return regexp.MustCompile(`10(\.\d+){3}(:\d+)?`).ReplaceAllStringFunc(s, func(m string) string {
		ip, port, ok := strings.Cut(m, ":")
		ip = x.family.addrs("%s", ip)[0].String()
		if ok {
			return net.JoinHostPort(ip, port)
		}
		return ip
	})
}

// gets checks which endpoint answers TCP and UDP, and which source address the endpoint sees.
func (x *traffic) gets(ns, to string, want ...string) {
	x.t.Helper()
	for i := range want {
		want[i] = x.text(want[i])
	}
	x.answers(ns, "tcp", x.text(to), want...)
	x.answers(ns, "udp", x.text(to), want...)
}

func (x *traffic) dropped(ns, to string) {
	x.t.Helper()
	c, err := dialTimeout(ns, "tcp", x.text(to), 30*time.Millisecond)
	if err == nil {
		c.Close()
	}
	if !os.IsTimeout(err) {
		x.t.Errorf("%s: %v; want no answer", to, err)
	}
}

func all(pods ...network.Pod) (out []netip.AddrPort) {
	for _, p := range pods {
		for _, a := range p.Addresses {
			out = append(out, netip.AddrPortFrom(a, 80))
		}
	}
	return out
}

// The frontends of the service that put creates, and the addresses of the clients.
const (
	clusterIP, nodePort, externalIP = "10.96.1.1:80", "10.0.0.1:30080", "10.7.0.1:80"
	ipA, ipB, ipC, ipOutside        = "10.244.1.1", "10.244.2.1", "10.244.1.2", "10.0.0.9"
)

// put gives both nodes one service, with the policies of s and the endpoints of p.
func (x *traffic) put(s Service, p Port) {
	x.t.Helper()
	s.Name, s.ClusterIPs, s.ExternalIPs = "demo/s", x.stack.pods.addrs("10.96.1.1"), x.stack.pods.addrs("10.7.0.1")
	p.Port, p.NodePort = 80, 30080
	for _, p.Protocol = range []Protocol{TCP, UDP} {
		s.Ports = append(s.Ports, p)
	}
	for node, ns := range x.nodes {
		x.apply(node, []Service{s})
		// A client may by chance reuse the port of an earlier client, and would inherit its translation.
		x.in(ns, func(h *link.Handle) error {
			return h.ForgetConnections(func(c link.Connection) bool { return c.Source.Port() != fixedPort })
		})
	}
}

// TestTraffic connects to services from pods, from a node and from outside, with each address family, on a
// shared segment and through VXLAN, and whether or not bridged packets pass the rules.
func TestTraffic(t *testing.T) {
	for name, tt := range map[string]struct {
		stack   stack
		encap   network.Encapsulation
		bridged string
	}{
		"routes":                   {stack{"46", "46"}, network.EncapNever, "0"},
		"routes with br_netfilter": {stack{"46", "46"}, network.EncapNever, "1"},
		"VXLAN":                    {stack{"46", "64"}, network.EncapAlways, "0"},
		"VXLAN over IPv6":          {stack{"6", "6"}, network.EncapAlways, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRackWith(t, tt.encap, tt.stack)
			x := &traffic{rack: r, a: r.pod(0, "a"), b: r.pod(1, "b"), c: r.pod(0, "c")}
			x.prepare(tt.bridged)
			for _, f := range tt.stack.pods {
				x.family, x.near, x.far = families(f), "10.0.0.1", "10.0.0.1"
				if tt.encap == network.EncapAlways {
					x.far = "10.244.1.0"
					if f == '6' { // IPv6 prefers the most similar address
						x.near = x.far
					}
				}
				x.cluster()
				x.noEndpoints()
				x.localPolicies()
				x.fallback()
				x.affinity()
				x.datagrams()
				x.others()
			}
		})
	}
}

func (x *traffic) prepare(bridged string) {
	for _, ns := range x.nodes {
		x.in(ns, func(h *link.Handle) error {
			err := h.SetSysctls(link.Sysctl{Name: "net/ipv4/icmp_ratemask", Value: "0"},
				link.Sysctl{Name: "net/ipv6/icmp/ratelimit", Value: "0"},
				link.Sysctl{Name: "net/bridge/bridge-nf-call-iptables", Value: bridged},
				link.Sysctl{Name: "net/bridge/bridge-nf-call-ip6tables", Value: bridged})
			if errors.Is(err, fs.ErrNotExist) {
				x.t.Log("br_netfilter is not loaded")
				return nil
			}
			return err
		})
	}
	x.serve(x.outside, "", "outside")
	x.in(x.outside, func(h *link.Handle) error {
		eth, _, err := h.Find("eth0")
		for i, p := range x.stack.nodes.prefixes("10.7.0.0/24") {
			err = errors.Join(err, h.Routes.Add(link.Route{Destination: p, Link: eth.Index, Gateway: x.stack.nodes.addrs("10.0.0.1")[i]}))
		}
		return err
	})
}

// cluster: a pod's source address is kept, unless it connects to itself or uses an external address.
func (x *traffic) cluster() {
	x.put(Service{}, Port{Endpoints: all(x.a, x.b), Terminating: all(x.c)})
	x.lists(0, x.text(clusterIP+"/udp service demo/s: "+ipA+":80 "+ipB+":80"))
	x.gets(x.c.NetNS, clusterIP, "a "+ipC, "b "+ipC)
	x.gets(x.a.NetNS, clusterIP, "a "+x.near, "b "+ipA)
	x.gets(x.nodes[0], clusterIP, "a 10.0.0.1", "b "+x.far)
	for _, ns := range []string{x.outside, x.nodes[0], x.b.NetNS, x.c.NetNS} {
		x.gets(ns, nodePort, "a "+x.near, "b "+x.far)
	}
	x.gets(x.outside, externalIP, "a "+x.near, "b "+x.far)
	x.put(Service{}, Port{Endpoints: all(x.a, x.b), Preferred: all(x.a)})
	x.gets(x.c.NetNS, clusterIP, "a "+ipC)
	x.gets(x.nodes[0], clusterIP, "a 10.0.0.1")
	x.gets(x.outside, nodePort, "a "+x.near)
}

func (x *traffic) noEndpoints() {
	x.put(Service{}, Port{})
	inside := []string{clusterIP, nodePort, "10.96.1.1:81", "10.96.9.9:80"}
	for ns, list := range map[string][]string{x.c.NetNS: inside, x.nodes[0]: inside, x.outside: {nodePort, externalIP}} {
		for _, to := range list {
			x.refused(ns, "tcp", x.text(to))
		}
		x.refused(ns, "udp", x.text(list[0]))
	}
}

func (x *traffic) localPolicies() {
	local := Service{InternalLocal: true, ExternalLocal: true}
	x.put(local, Port{Endpoints: all(x.a, x.b), Preferred: all(x.b)})
	x.gets(x.c.NetNS, clusterIP, "a "+ipC)
	x.gets(x.nodes[0], clusterIP, "a 10.0.0.1")
	x.gets(x.outside, nodePort, "a "+ipOutside)
	x.gets(x.outside, externalIP, "a "+ipOutside)
	x.put(local, Port{Endpoints: all(x.b)})
	x.dropped(x.c.NetNS, clusterIP)
	x.dropped(x.nodes[0], clusterIP)
	x.dropped(x.outside, nodePort)
	// The external policy does not apply to the node and its pods.
	x.gets(x.c.NetNS, externalIP, "b "+ipC)
	x.gets(x.nodes[0], nodePort, "b "+x.far)
}

func (x *traffic) fallback() {
	x.put(Service{}, Port{Terminating: all(x.b)})
	x.gets(x.c.NetNS, clusterIP, "b "+ipC)
	x.gets(x.nodes[0], clusterIP, "b "+x.far)
	x.gets(x.outside, nodePort, "b "+x.far)
	x.put(Service{InternalLocal: true, ExternalLocal: true}, Port{Endpoints: all(x.b), Terminating: all(x.a)})
	x.gets(x.c.NetNS, clusterIP, "a "+ipC)
	x.gets(x.outside, nodePort, "a "+ipOutside)
}

// affinity: a client keeps its endpoint when an endpoint is added, and moves when its endpoint is no longer eligible.
func (x *traffic) affinity() {
	sticky := Service{Affinity: time.Hour}
	for _, endpoints := range [][]netip.AddrPort{all(x.b), all(x.a, x.b)} {
		x.put(sticky, Port{Endpoints: endpoints})
		for range 5 {
			x.gets(x.c.NetNS, clusterIP, "b "+ipC)
			x.gets(x.nodes[0], nodePort, "b "+x.far)
			x.gets(x.outside, externalIP, "b "+x.far)
		}
	}
	x.put(Service{Affinity: time.Hour, ExternalLocal: true}, Port{Endpoints: all(x.a, x.b)})
	x.gets(x.outside, externalIP, "a "+ipOutside)
	x.put(sticky, Port{Endpoints: all(x.a)})
	x.gets(x.c.NetNS, clusterIP, "a "+ipC)
}

const fixedPort = 999

// datagrams: clients that keep their sockets leave an endpoint that is removed.
func (x *traffic) datagrams() {
	var clients []net.Conn
	for ns, to := range map[string]string{x.c.NetNS: clusterIP, x.nodes[0]: clusterIP, x.outside: nodePort} {
		if err := netns.Do(ns, func() error {
			c, err := net.DialUDP("udp", &net.UDPAddr{Port: fixedPort}, net.UDPAddrFromAddrPort(endpoint(x.text(to))))
			clients = append(clients, c)
			return err
		}); err != nil {
			x.t.Fatal(err)
		}
		defer clients[len(clients)-1].Close()
	}
	for _, pod := range []network.Pod{x.a, x.b} {
		x.put(Service{}, Port{Endpoints: all(pod)})
		for _, c := range clients {
			if got, err := talk(c); !strings.HasPrefix(got, pod.ID+" ") {
				x.t.Errorf("%v: %q, %v; want %s", c.LocalAddr(), got, err, pod.ID)
			}
		}
	}
}

// others checks host ports, health checks, masquerading, and that the node itself serves the address of the DNS.
func (x *traffic) others() {
	dns := Service{Name: "kube-system/kube-dns", ClusterIPs: x.stack.pods.addrs("10.96.0.10")}
	dns.Ports = []Port{{Protocol: UDP, Port: 53, Endpoints: all(x.b)}}
	cfg := x.config(0, []Service{dns})
	for _, e := range all(x.a) {
		cfg.HostPorts = append(cfg.HostPorts,
			HostPort{Protocol: TCP, Port: 8080, Endpoint: e}, HostPort{Protocol: UDP, Port: 8080, Endpoint: e})
	}
	for count, status := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		cfg.HealthChecks = []HealthCheck{{Service: "demo/s", Port: 30999, Endpoints: count}}
		if err := x.proxies[0].Apply(x.t.Context(), cfg); err != nil {
			x.t.Fatal(err)
		}
		const format = `%d %d {"service":{"namespace":"demo","name":"s"},"localEndpoints":%[2]d,"serviceProxyHealthy":true}`
		if got, want := x.health("10.0.0.1:30999"), fmt.Sprintf(format, status, count); got != want {
			x.t.Errorf("health check: %s, want %s", got, want)
		}
	}
	x.gets(x.outside, "10.0.0.1:8080", "a "+ipOutside)
	x.gets(x.nodes[0], "10.0.0.1:8080", "a 10.0.0.1")
	x.gets(x.c.NetNS, "10.0.0.1:8080", "a "+ipC)
	x.gets(x.a.NetNS, ipOutside+":80", "outside 10.0.0.1")
	x.serveAt(x.nodes[0], x.text("10.96.0.10:53"), "dns")
	x.gets(x.a.NetNS, "10.96.0.10:53", "dns "+ipA)
	x.apply(0, nil)
	x.refused(x.outside, "tcp", x.text("10.0.0.1:30999"))
}

func (x *traffic) health(at string) string {
	client := http.Client{Timeout: patience, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(_ context.Context, proto, to string) (net.Conn, error) { return dial(x.outside, proto, to) },
	}}
	resp, err := client.Get("http://" + x.text(at) + "/healthz")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s %s", resp.StatusCode, resp.Header.Get("X-Load-Balancing-Endpoint-Weight"), bytes.TrimSpace(body))
}

// TestNodesWithoutIPv6: pods and services have IPv6 although the nodes' network does not.
func TestNodesWithoutIPv6(t *testing.T) {
	r := newRackWith(t, network.EncapAuto, stack{nodes: "4", pods: "46"})
	x := &traffic{rack: r, family: "6", a: r.pod(0, "a"), b: r.pod(1, "b")}
	x.put(Service{}, Port{Endpoints: all(x.a, x.b)})
	x.gets(x.a.NetNS, clusterIP, "a 10.244.1.0", "b "+ipA)
	x.gets(x.nodes[0], clusterIP, "a 10.244.1.0", "b 10.244.1.0")
}
