package netsync

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/reach"
)

// labService is a dual-stack Service with every kind of address. Service number i has the cluster IP 10.96.1.i, the pool
// address 10.0.0.100+i, the external IPs 10.7.0.i, 10.8.0.i (which the settings do not list) and 10.0.0.1, the port 1000+i
// and the node port 30000+i, for TCP and UDP.
type labService struct {
	policy string
	on     []int // the nodes with an endpoint
	hosted bool  // the endpoints are on the hosts' network
	sticky bool
}

func (s labService) objects(t *testing.T, i int) []api.Object {
	pool := bothFamilies("10.0.0.%d", 100+i)
	service := object[corev1.Service](t, `{metadata: {namespace: demo, name: s%d}, spec: {type: LoadBalancer, externalTrafficPolicy: %s,
		clusterIP: 10.96.1.%[1]d, clusterIPs: %[3]q, externalIPs: %q,
		ports: [{name: t, protocol: TCP, port: %d, nodePort: %d}, {name: u, protocol: UDP, port: %[5]d, nodePort: %d}]},
		status: {loadBalancer: {ingress: [{ip: %q}, {ip: %q}]}}}`, i, s.policy, bothFamilies("10.96.1.%d", i),
		slices.Concat(bothFamilies("10.7.0.%d", i), bothFamilies("10.8.0.%d", i), bothFamilies("10.0.0.1")),
		1000+i, 30000+i, pool[0], pool[1])
	if s.sticky {
		service.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
	}
	out := []api.Object{service}
	for f, family := range []string{"IPv4", "IPv6"} {
		slice := object[discoveryv1.EndpointSlice](t, `{addressType: %s,
			metadata: {namespace: demo, name: s%d-%d, labels: {kubernetes.io/service-name: s%[2]d}},
			ports: [{name: t, protocol: TCP, port: 80}, {name: u, protocol: UDP, port: 80}]}`, family, i, f)
		for _, node := range s.on {
			a := bothFamilies("10.244.%d.1", node)[f]
			if s.hosted {
				a = bothFamilies("10.0.0.%d", node)[f]
			}
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{a.String()}})
		}
		out = append(out, slice)
	}
	return out
}

func (s labService) servers() (out []string) {
	for _, node := range s.on {
		kind := "pod"
		if s.hosted {
			kind = "host"
		}
		out = append(out, fmt.Sprint(kind, node))
	}
	return out
}

// probes makes connections in parallel.
type probes struct {
	t     *testing.T
	slots chan struct{}
	made  atomic.Int32
	sync.WaitGroup
}

// sourcePort returns a port that no probe has used. With a port that the kernel picks, a probe could by chance continue the
// tracked flow of an earlier probe, and get an answer that the rules forbid.
func (ps *probes) sourcePort() int { return 10000 + int(ps.made.Add(1)) }

// expect checks, with TCP and UDP, that one of the servers answers at each address. Without servers, nothing may answer.
func (ps *probes) expect(from place, addresses []netip.Addr, port int, servers ...string) {
	for _, a := range addresses {
		for _, proto := range []string{"tcp", "udp"} {
			ps.slots <- struct{}{}
			ps.Go(func() {
				defer func() { <-ps.slots }()
				to, limit := netip.AddrPortFrom(a, uint16(port)), 200*time.Millisecond
				if len(servers) > 0 && !ps.t.Failed() {
					limit = labPatience / 2
				}
				got, err := from.ask(proto, ps.sourcePort(), to, limit)
				// A holder that stalls for some seconds loses its pool address, and its connections with it.
				if err != nil && len(servers) > 0 && inPool(a) {
					got, err = from.ask(proto, ps.sourcePort(), to, limit)
				}
				if len(servers) == 0 && got != "" || len(servers) > 0 && !slices.Contains(servers, got) {
					ps.t.Errorf("from %s to %v/%s: %q, %v; want %q", from.name, to, proto, got, err, servers)
				}
			})
		}
	}
}

// inPool reports whether an address is one of the load-balancer-addresses of labSettings.
func inPool(a netip.Addr) bool {
	first, last := bothFamilies("10.0.0.100"), bothFamilies("10.0.0.120")
	for family := range first {
		if a.Compare(first[family]) >= 0 && a.Compare(last[family]) <= 0 {
			return true
		}
	}
	return false
}

func labSettings(t *testing.T, clients string) api.Object {
	return object[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry}, data: {pod-network-clients: %q,
		load-balancer-addresses: "10.0.0.100-10.0.0.120,fd00::100-fd00::120", external-ips: "10.7.0.0/24,fd00:7::/64"}}`, clients)
}

// TestEveryAddressFromEveryPlace is the table of what answers where. Each node is a place, so one of them holds the pool
// address and the others do not.
func TestEveryAddressFromEveryPlace(t *testing.T) {
	var services []labService
	for _, policy := range []string{"Cluster", "Local"} {
		services = append(services, labService{policy: policy, on: []int{1, 2}}, labService{policy: policy, on: []int{3}, sticky: true},
			labService{policy: policy, on: []int{2, 3}, hosted: true})
	}
	for name, encap := range map[string]network.Encapsulation{"routes": network.EncapAuto, "VXLAN": network.EncapAlways} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, encap)
			l.start(services)
			ps := &probes{t: t, slots: make(chan struct{}, 128)}
			for _, p := range l.places() {
				ps.unserved(p, len(services))
			}
			for _, p := range l.places() {
				for i, s := range services {
					ps.service(p, s, i+1)
				}
				ps.at(p).Pods(labNodes())
			}
			ps.Wait()
			l.forge(encap)
			l.takeOver(ps, services[0])
			l.sourceRanges(ps, services[0])
			l.falseAddresses(ps, services[0])
			l.openToClient(ps, services)
			l.listRules()
		})
	}
}

func (l *lab) start(services []labService) {
	objects := []api.Object{labSettings(l.t, "")}
	for i, s := range services {
		objects = append(objects, s.objects(l.t, i+1)...)
	}
	for i, n := range l.nodes {
		l.serve(n.pod, ":80", fmt.Sprint("pod", i+1))
		l.serve(n.ns, fmt.Sprint(":", reach.ProgramPort), "program")
		for _, a := range bothFamilies("10.0.0.%d", i+1) {
			l.serve(n.ns, netip.AddrPortFrom(a, 80).String(), fmt.Sprint("host", i+1))
		}
		own := bothFamilies("10.244.%d.1", i+1)
		n.syncer.PodChanged(object[corev1.Pod](l.t, `{metadata: {namespace: demo, name: pod, uid: pod}, spec: {containers: [{name: c,
			ports: [{hostPort: %d, containerPort: 80, protocol: TCP}, {hostPort: %[1]d, containerPort: 80, protocol: UDP}]}]},
			status: {podIP: %q, podIPs: [{ip: %[2]q}, {ip: %q}]}}`, reach.HostPort, own[0], own[1]))
	}
	l.put(objects...)
	l.awaitHolders(2 * len(services))
}

// at returns a place for the table of package reach.
func (ps *probes) at(p place) reach.Place {
	expect := func(addresses []netip.Addr, port int, servers ...string) { ps.expect(p, addresses, port, servers...) }
	return reach.Place{Node: p.node, Host: p.host, Expect: expect}
}

func labNodes() (nodes []reach.Node) {
	for i := 1; i <= 3; i++ {
		nodes = append(nodes, reach.Node{Addresses: bothFamilies("10.0.0.%d", i), Pod: bothFamilies("10.244.%d.1", i)})
	}
	return nodes
}

// service tries every address of service number i.
func (ps *probes) service(p place, s labService, i int) {
	port, servers := 1000+i, s.servers()
	service := reach.Service{
		ClusterIPs: bothFamilies("10.96.1.%d", i),
		Pool:       bothFamilies("10.0.0.%d", 100+i),
		Port:       port,
		NodePort:   30000 + i,
		Local:      s.policy == "Local",
		On:         s.on,
		Servers:    servers,
	}
	ps.at(p).Service(labNodes(), service)
	atFirst := service.ServedAt(1, ps.at(p))
	ps.expect(p, bothFamilies("10.0.0.1"), port, reach.OnlyIf(atFirst, servers...)...)
	// An external IP does not divert noded's own connections. The client's route leads to node 1.
	ps.expect(p, bothFamilies("10.7.0.%d", i), port, reach.OnlyIf(!p.daemon && (p.node > 0 || atFirst), servers...)...)
}

// unserved tries addresses and ports that no Service serves, at the first and the last service.
func (ps *probes) unserved(p place, last int) {
	for _, i := range []int{1, last} {
		served := slices.Concat(bothFamilies("10.96.1.%d", i), bothFamilies("10.0.0.%d", 100+i), bothFamilies("10.7.0.%d", i))
		ps.at(p).Unserved(served, 1002, 30000+i)
		ps.expect(p, slices.Concat(bothFamilies("10.8.0.%d", i), bothFamilies("10.96.1.99"), bothFamilies("10.0.0.120")), 1000+i)
	}
	ps.at(p).Unserved(bothFamilies("10.96.0.10")[:1]) // the address of the cluster's DNS
	ps.expect(p, bothFamilies("10.0.0.1"), 30099)
}

// takeOver adds an older Service that names the addresses and ports of service 1.
func (l *lab) takeOver(ps *probes, victim labService) {
	objects := labService{policy: "Cluster", on: []int{3}}.objects(l.t, 20)
	thief := objects[0].(*corev1.Service)
	thief.Name, thief.Spec.Type, thief.Status = "older", corev1.ServiceTypeClusterIP, corev1.ServiceStatus{}
	thief.Spec.ExternalIPs = []string{"10.0.0.101", "fd00::101", "10.0.0.2", "fd00::2"}
	for _, slice := range objects[1:] {
		slice.GetLabels()[discoveryv1.LabelServiceName] = thief.Name
	}
	ports := thief.Spec.Ports
	thief.Spec.Ports = nil
	for _, port := range []int32{1001, 30001, 1002} {
		for _, p := range ports {
			p.Port, p.NodePort = port, 0
			thief.Spec.Ports = append(thief.Spec.Ports, p)
		}
	}
	l.put(objects...)
	for _, p := range l.places() {
		ps.expect(p, bothFamilies("10.0.0.101"), 1001, victim.servers()...)
		ps.expect(p, bothFamilies("10.0.0.2"), 30001, victim.servers()...)
		ps.expect(p, bothFamilies("10.0.0.101"), 1002)
		ps.expect(p, bothFamilies("10.0.0.2"), 1002, "pod3")
	}
	ps.Wait()
}

// sourceRanges restricts service 1 by the annotation. A value that cannot be parsed admits nobody.
func (l *lab) sourceRanges(ps *probes, s labService) {
	for ranges, open := range map[string]bool{"10.0.0.8/32,fd00::8/128": false, "all": false, " 10.0.0.9/32, fd00::9/128": true} {
		service := s.objects(l.t, 1)[0]
		service.SetAnnotations(map[string]string{corev1.AnnotationLoadBalancerSourceRangesKey: ranges})
		l.put(service)
		ps.expect(l.places()[0], bothFamilies("10.0.0.101"), 1001, reach.OnlyIf(open, s.servers()...)...)
		ps.Wait()
	}
}

// falseAddresses adds nodes that report the addresses of node 2 and of the client, which stands for a member or any other
// machine without a route to the pods. Pods must still reach the client through a Service, as they reach the API.
func (l *lab) falseAddresses(ps *probes, s labService) {
	var liars []api.Object
	for _, host := range []int{2, 9} {
		own := bothFamilies("10.0.0.%d", host)
		liar := object[corev1.Node](l.t, `{metadata: {name: liar%d}, spec: {podCIDRs: [10.244.1%[1]d.0/24, "fd00:244:0:1%[1]d::/64"]},
			status: {addresses: [{type: InternalIP, address: %q}, {type: InternalIP, address: %q}]}}`, host, own[0], own[1])
		liar.Annotations = map[string]string{assignment.MACAddresses: "02:00:00:00:00:01"}
		liars = append(liars, liar)
	}
	l.serve(l.client, ":80", "client")
	l.put(slices.Concat(liars, labService{policy: "Cluster", on: []int{9}, hosted: true}.objects(l.t, 50))...)
	for _, p := range l.places() {
		if p.node > 0 {
			ps.expect(p, bothFamilies("10.96.1.%d", 50), 1050, "client")
			ps.expect(p, bothFamilies("10.0.0.2"), 30001, s.servers()...)
			ps.at(p).Pods(labNodes())
		}
	}
	ps.Wait()
	for _, liar := range liars {
		liar = liar.DeepCopyObject().(api.Object)
		liar.(*corev1.Node).Status.Addresses = nil
		l.put(liar)
	}
}

// openToClient lists the client in the setting pod-network-clients.
func (l *lab) openToClient(ps *probes, services []labService) {
	l.put(labSettings(l.t, "10.0.0.9, fd00::9"))
	client := l.places()[0]
	for node := 1; node <= 3; node++ { // until each node has applied the setting
		ps.expect(client, bothFamilies("10.244.%d.1", node), 80, fmt.Sprint("pod", node))
	}
	ps.Wait()
	for i, s := range services {
		ps.expect(client, bothFamilies("10.96.1.%d", i+1), 1001+i, s.servers()...)
	}
	ps.Wait()
}

// forge sends packets with forged addresses from the client to node 1, then a valid packet along the same path.
func (l *lab) forge(encap network.Encapsulation) {
	n := l.nodes[0]
	pod := object[corev1.Pod](l.t, `{metadata: {namespace: demo, name: sink}, spec: {containers: [{name: c,
		ports: [{hostPort: 90, containerPort: 90, protocol: UDP}]}]}, status: {podIPs: [{ip: 10.244.1.1}, {ip: "fd00:244:0:1::1"}]}}`)
	n.syncer.PodChanged(pod)
	l.put(labSettings(l.t, ""))
	var atPod, atNode net.PacketConn
	l.check(netns.Do(n.pod, func() (err error) { atPod, err = net.ListenPacket("udp", ":90"); return err }),
		netns.Do(n.ns, func() (err error) { atNode, err = net.ListenPacket("udp", ":91"); return err }))
	defer atPod.Close()
	defer atNode.Close()
	packet := func(f int, from, to string, port uint16, data []byte) []byte {
		return udpPacket(bothFamilies("%s", from)[f], bothFamilies("%s", to)[f], port, data)
	}
	for f := range 2 {
		for _, from := range []string{"10.0.0.9", "10.0.0.2", "10.244.2.1", "10.244.1.7"} {
			l.sendRaw(packet(f, from, "10.244.1.1", 90, []byte("to the pod, from "+from)))
			if from != "10.0.0.9" {
				l.sendRaw(packet(f, from, "10.0.0.1", 90, []byte("to the host port, from "+from)))
			}
		}
		if encap == network.EncapAlways && f == 0 {
			frame := []byte{8, 0, 0, 0, 0, 0x10, 0, 0, 0x0e, 0x57, 10, 0, 0, 1, 0x0e, 0x57, 10, 0, 0, 2, 8, 0}
			l.sendRaw(packet(f, "10.0.0.2", "10.0.0.1", 8472, append(frame, packet(f, "10.244.2.1", "10.244.1.1", 90, []byte("VXLAN"))...)))
		}
		l.sendRaw(packet(f, "10.0.0.9", "10.0.0.1", 90, []byte("valid")))
		l.wantValid(atPod)
	}
	client, node := bothFamilies("10.0.0.9")[0], bothFamilies("10.0.0.1")[0]
	l.sendRaw(udpPacket(client, reach.Loopback()[0], 91, []byte("to 127.0.0.1"))) // CVE-2020-8558
	l.sendRaw(udpPacket(reach.Loopback()[0].Next(), node, 91, []byte("from 127.0.0.2")))
	l.sendRaw(udpPacket(client, node, 91, []byte("valid")))
	l.wantValid(atNode)
}

// wantValid checks that no packet arrives before the valid packet.
func (l *lab) wantValid(c net.PacketConn) {
	l.check(c.SetReadDeadline(time.Now().Add(labPatience)))
	for buf := make([]byte, 100); ; {
		n, from, err := c.ReadFrom(buf)
		l.check(err)
		if string(buf[:n]) == "valid" {
			return
		}
		l.t.Errorf("a forged packet arrived: %s (%v)", buf[:n], from)
	}
}

// sendRaw sends an IP packet from the client's MAC address to the MAC address of node 1.
func (l *lab) sendRaw(packet []byte) {
	from, _, err := l.links(l.client).Find("eth0")
	to, _, err2 := l.links(l.nodes[0].ns).Find("eth0")
	l.check(err, err2, netns.Do(l.client, func() error {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		etherType := map[byte][]byte{4: {0x08, 0x00}, 6: {0x86, 0xdd}}[packet[0]>>4]
		at := &unix.SockaddrLinklayer{Protocol: binary.NativeEndian.Uint16(etherType), Ifindex: from.Index, Halen: 6}
		copy(at.Addr[:], to.MAC)
		return unix.Sendto(fd, packet, 0, at)
	}))
}

// udpPacket returns an IP packet with a datagram.
func udpPacket(from, to netip.Addr, port uint16, data []byte) []byte {
	size, addresses := byte(8+len(data)), append(from.AsSlice(), to.AsSlice()...)
	udp := append([]byte{0, 99, byte(port >> 8), byte(port), 0, size, 0, 0}, data...)
	binary.BigEndian.PutUint16(udp[6:], checksum(slices.Concat(addresses, []byte{0, unix.IPPROTO_UDP, 0, size}, udp)))
	if from.Is6() {
		return slices.Concat([]byte{0x60, 0, 0, 0, 0, size, unix.IPPROTO_UDP, 64}, addresses, udp)
	}
	header := append([]byte{0x45, 0, 0, 20 + size, 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}, addresses...)
	binary.BigEndian.PutUint16(header[10:], checksum(header))
	return append(header, udp...)
}

func checksum(b []byte) uint16 {
	sum := 0
	for i, x := range b {
		sum += int(x) << (8 - 8*(i%2))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

// listRules checks that an administrator can read the rules with the distribution's nft.
func (l *lab) listRules() {
	program, err := exec.LookPath("nft")
	testkit.Needs(l.t, err == nil, "nft is not installed: run scripts/deps.sh test")
	for _, n := range l.nodes {
		var out []byte
		err := netns.Do(n.ns, func() (err error) {
			out, err = exec.CommandContext(l.t.Context(), program, "list", "ruleset").CombinedOutput()
			return err
		})
		if text := string(out); err != nil || !strings.Contains(text, "chain spread") || strings.Contains(text, "BUG") {
			l.t.Errorf("nft list ruleset on %s: %v\n%s", n.name, err, text[max(0, len(text)-2000):])
		}
	}
}
