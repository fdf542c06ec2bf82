package netsync

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestSecondaryAddresses is the table of what answers at the addresses that node 1 gets while it runs.
func TestSecondaryAddresses(t *testing.T) {
	t.Parallel()
	l := newLab(t, network.EncapAuto)
	parse := func(list string) (out []netip.Addr) {
		for text := range strings.FieldsSeq(list) {
			out = append(out, netip.MustParseAddr(text))
		}
		return out
	}
	var (
		advertised = bothFamilies("10.0.0.1")
		private    = parse("192.168.50.2 100.64.0.2 fd7a::2")
		public     = parse("203.0.113.2 2001:db8::2")
		occupied   = parse("172.17.0.1")
		// Of the pool, of the API, named by a Gateway, and assigned by another load balancer.
		dedicated = parse("192.168.50.10 192.168.50.11 192.168.50.12 192.168.50.13")
	)
	settings := func(more string) api.Object {
		return object[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry},
			data: {load-balancer-addresses: 192.168.50.10, api-address: 192.168.50.11, %s}}`, more)
	}
	objects := []api.Object{settings("")}
	service := func(i int, at ...string) *corev1.Service {
		list := labService{policy: "Cluster", on: []int{2}}.objects(t, i)
		objects = append(objects, list...)
		s := list[0].(*corev1.Service)
		s.Spec.ExternalIPs = nil
		s.Status.LoadBalancer.Ingress = nil
		for _, ip := range at {
			s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: ip})
		}
		return s
	}
	service(1, "10.0.0.1", "fd00::1").Spec.HealthCheckNodePort = 31000
	service(2, "10.0.0.1", "fd00::1").Spec.LoadBalancerSourceRanges = []string{"10.0.0.8/32"}
	service(3, "10.0.0.1", "fd00::1").Spec.LoadBalancerIP = "10.0.0.1"
	service(4, "10.0.0.1", "fd00::1").Annotations = map[string]string{"metallb.io/loadBalancerIPs": "10.0.0.1,fd00::1"}
	service(5, "192.168.50.13").Spec.LoadBalancerIP = private[0].String()
	gateway := service(6, "")
	gateway.Namespace = routing.Namespace
	gateway.Spec.LoadBalancerIP = "192.168.50.12"
	l.serve(l.nodes[1].pod, ":80", "pod2")
	l.put(objects...)

	n := l.nodes[0]
	links := l.links(n.ns)
	eth, _, err := links.Find("eth0")
	l.check(err)
	add := func(list []netip.Addr) {
		for _, a := range list {
			l.check(links.Addresses.Add(link.Address{Link: eth.Index, Prefix: netip.PrefixFrom(a, a.BitLen())}))
		}
	}
	add(occupied)
	l.serve(n.ns, "172.17.0.1:1002", "program")
	add(slices.Concat(public, dedicated, private))
	client := l.places()[0]
	ps := &probes{t: t, slots: make(chan struct{}, 128)}
	testkit.Eventually(t, labPatience, func() error { // the node notices its addresses without an update
		_, err := client.ask("tcp", ps.sourcePort(), netip.AddrPortFrom(private[len(private)-1], 1001), time.Second)
		return err
	})

	for _, tt := range []struct {
		setting      string
		open, closed []netip.Addr
	}{
		{"", private, public},
		{`node-port-addresses: "0.0.0.0/0,::/0"`, slices.Concat(private, public), nil},
		{"node-port-addresses: 192.168.0.0/16", private[:1], slices.Concat(private[1:], public)},
		{`node-port-addresses: ""`, nil, slices.Concat(private, public)},
	} {
		t.Logf("with the setting %q", tt.setting)
		l.put(settings(tt.setting))
		closed := slices.Concat(tt.closed, dedicated)
		for _, port := range []int{1001, 30001} {
			ps.expect(client, slices.Concat(advertised[:1], tt.open), port, "pod2")
			ps.expect(client, closed, port)
		}
		for port := 1002; port <= 1005; port++ {
			ps.expect(client, slices.Concat(private, public), port)
		}
		ps.expect(client, occupied, 1002, "program")
		ps.Wait()
		for _, a := range slices.Concat(advertised, tt.open, closed) {
			if got, want := l.answersHTTP(netip.AddrPortFrom(a, 31000)), !slices.Contains(closed, a); got != want {
				t.Errorf("the health check at %v answers: %v, want %v", a, got, want)
			}
		}
	}
}

// answersHTTP reports whether the client gets an answer to a request.
func (l *lab) answersHTTP(at netip.AddrPort) bool {
	return netns.Do(l.client, func() error {
		c, err := net.DialTimeout("tcp", at.String(), labPatience)
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte("GET / HTTP/1.0\r\n\r\n"))
		if err = errors.Join(err, c.SetDeadline(time.Now().Add(labPatience))); err != nil {
			return err
		}
		_, err = c.Read(make([]byte, 1))
		return err
	}) == nil
}

// The mark of wg-quick has the bit by which the service rules ask for masquerading.
func TestPacketsOfAVPNKeepTheirPort(t *testing.T) {
	t.Parallel()
	l := newLab(t, network.EncapAuto)
	var peer net.PacketConn
	l.check(netns.Do(l.client, func() (err error) { peer, err = net.ListenPacket("udp4", ":51820"); return err }))
	defer peer.Close()
	vpn := net.Dialer{LocalAddr: &net.UDPAddr{Port: 51820}, Control: func(_, _ string, c syscall.RawConn) error {
		var marked error
		err := c.Control(func(fd uintptr) { marked = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, 0xca6c) })
		return errors.Join(err, marked)
	}}
	var c net.Conn
	l.check(netns.Do(l.nodes[0].ns, func() (err error) { c, err = vpn.Dial("udp4", "10.0.0.9:51820"); return err }))
	defer c.Close()
	_, err := c.Write([]byte("?"))
	l.check(err, peer.SetDeadline(time.Now().Add(labPatience)))
	if _, from, err := peer.ReadFrom(make([]byte, 1)); err != nil || from.String() != "10.0.0.1:51820" {
		t.Errorf("the packet came from %v, %v; want 10.0.0.1:51820", from, err)
	}
}
