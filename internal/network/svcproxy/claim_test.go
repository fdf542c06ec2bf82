package svcproxy

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/network/link"
	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/network/nft/nfttest"
	"github.com/wherry-project/wherry/internal/testkit"
)

// external returns a service with one endpoint, whose port identifies it.
func external(name string, created int64, port, endpoint uint16, ips ...string) Service {
	s := Service{
		Name: name, Created: created, ClusterIPs: base().Untranslated, // which needs no rules
		Ports: []Port{{Protocol: TCP, Port: port, Endpoints: []netip.AddrPort{netip.AddrPortFrom(addr("10.244.1.1"), endpoint)}}},
	}
	for _, ip := range ips {
		s.ExternalIPs = append(s.ExternalIPs, addr(ip))
	}
	return s
}

// ways returns the rules of a table that lead to endpoints, as FRONTEND>PORT.
func ways(fake *nfttest.Fake) []string {
	var out []string
	for line := range strings.Lines(fake.Text(nft.IPv4, tableName)) {
		f := strings.Fields(line)
		if len(f) == 11 && f[1] == "." && f[7] == ":" {
			out = append(out, f[0]+":"+f[4]+">"+f[10])
		}
	}
	return out
}

// TestOlderWins: an assigned address and port wins, and otherwise the older object, regardless of names and order of
// arrival, on every node and after a restart.
func TestOlderWins(t *testing.T) {
	old, young := external("demo/z", 1, 80, 1, "192.0.2.1"), external("demo/a", 2, 80, 2, "192.0.2.1")
	node := external("demo/node", 3, 1, 3)
	node.Ports[0].NodePort = 30080
	port := func(created int64) HostPort {
		return HostPort{
			Name: "demo/pod", Created: created, Protocol: TCP, Address: addr("10.0.0.1"), Port: 30080, Endpoint: endpoint("10.244.1.9:9"),
		}
	}
	balanced := external("demo/balanced", 5, 80, 4)
	balanced.BalancerIPs = old.ExternalIPs
	for _, tt := range []struct {
		name     string
		services []Service
		ports    []HostPort
		want     []string // on 10.0.0.1 and outside
		problem  string
	}{
		{"services", []Service{old, young}, nil, []string{"192.0.2.1:80>1"},
			"demo/a 192.0.2.1:80/tcp is not served: it belongs to service demo/z"},
		{"same age", []Service{external("demo/z", 1, 80, 1, "192.0.2.1"), external("demo/a", 1, 80, 2, "192.0.2.1")}, nil,
			[]string{"192.0.2.1:80>2"}, "demo/z"},
		{"external address and node port", []Service{external("demo/a", 2, 30080, 1, "10.0.0.1"), node}, nil,
			[]string{"10.0.0.1:30080>3", "127.0.0.1:30080>3"}, "demo/a 10.0.0.1:30080/tcp is not served: it belongs to service demo/node"},
		{"external address and load balancer", []Service{old, balanced}, nil, []string{"192.0.2.1:80>4"}, "demo/z"},
		{"node port and external address", []Service{external("demo/a", 4, 30080, 1, "10.0.0.1"), node}, nil,
			[]string{"10.0.0.1:30080>3", "127.0.0.1:30080>3"}, "demo/a"},
		{"older external address and host port", []Service{external("tenant/a", 1, 30080, 1, "10.0.0.1")}, []HostPort{port(2)},
			[]string{"10.0.0.1:30080>9"}, "tenant/a 10.0.0.1:30080/tcp is not served: it belongs to pod demo/pod"},
		{"node port and host port", []Service{node}, []HostPort{port(4)}, []string{"10.0.0.1:30080>3", "127.0.0.1:30080>3"},
			"demo/pod 10.0.0.1:30080/tcp is not served: it belongs to service demo/node"},
		{"host port and node port", []Service{node}, []HostPort{port(2)}, []string{"10.0.0.1:30080>3", "127.0.0.1:30080>3"},
			"demo/pod 10.0.0.1:30080/tcp is not served: it belongs to service demo/node"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			// Apply each object before the remaining objects, and also all objects at once.
			for first := range len(tt.services) + len(tt.ports) + 1 {
				var fake nfttest.Fake
				p := newProxy(&fake, &noConnections{}, machine())
				cfg := base()
				switch {
				case first < len(tt.services):
					cfg.Services = ServicesOf(tt.services[first])
				case first < len(tt.services)+len(tt.ports):
					cfg.HostPorts = tt.ports
				}
				for range 2 {
					if err := p.Apply(t.Context(), cfg); err != nil {
						t.Fatal(err)
					}
					cfg.Services, cfg.HostPorts = ServicesOf(tt.services...), tt.ports
				}
				got := slices.DeleteFunc(ways(&fake), func(w string) bool {
					return strings.HasPrefix(w, "10.0.0.2") || strings.HasPrefix(w, "10.0.0.3")
				})
				if !slices.Equal(got, tt.want) {
					t.Errorf("starting with object %d: %q, want %q", first, got, tt.want)
				}
				problems := p.Problems()
				if len(problems) != 1 || !strings.HasPrefix(problems[0].Service+problems[0].Pod+" "+problems[0].What, tt.problem) {
					t.Errorf("starting with object %d: problems %+v, want %q", first, problems, tt.problem)
				}
			}
		})
	}
}

// TestAssignedPorts checks that no external IP takes the port of a health check, that a load balancer serves no pending
// port, and that an older pod's host port is reported while a load balancer has it.
func TestAssignedPorts(t *testing.T) {
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	p.health.netNS = testkit.ScratchNetNS(t).Path
	defer p.Close()
	balanced := external("demo/balanced", 5, 80, 4)
	balanced.BalancerIPs, balanced.Ports = []netip.Addr{addr("10.0.0.1")}, append(balanced.Ports, external("", 0, 81, 4).Ports...)
	balanced.Ports[1].Pending = true
	cfg := base()
	cfg.Services = ServicesOf(balanced, external("demo/thief", 1, 30999, 1, "10.0.0.1"))
	cfg.HostPorts = []HostPort{
		{Name: "demo/pod", Created: 1, Protocol: TCP, Address: addr("10.0.0.1"), Port: 80, Endpoint: endpoint("10.244.1.9:9")},
	}
	for range 2 {
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		cfg.HealthChecks = []HealthCheck{{Service: "demo/balanced", Port: 30999}}
	}
	if got := fmt.Sprint(ways(&fake), p.PortsInUse()); got != "[10.0.0.1:80>4] [80/TCP]" {
		t.Errorf("served and in use: %s", got)
	}
}

// TestFlowsOfRemovedNodePorts checks that a restarted proxy forgets the UDP flows of a node port that was removed meanwhile.
func TestFlowsOfRemovedNodePorts(t *testing.T) {
	cfg := base()
	cfg.PodCIDRs = []netip.Prefix{prefix("10.244.0.0/16")}
	drops := newState(newInput(nft.IPv4, cfg, host{})).misdirected()
	for way, want := range map[[2]string]bool{
		{"10.0.0.1:30053", "10.244.2.1:53"}: true, {"10.244.2.1:53", "10.244.2.1:53"}: false, {"10.0.0.1:53", "172.17.0.2:53"}: false,
	} {
		if drops(link.Connection{Protocol: uint8(UDP), Destination: endpoint(way[0]), Server: endpoint(way[1])}) != want {
			t.Errorf("a flow to %s, translated to %s: want dropped=%v", way[0], way[1], want)
		}
	}
}

// TestPortsInUse checks that ports of the host's programs and host ports of pods are reported, but neither
// service ports nor ephemeral ports that no service has.
func TestPortsInUse(t *testing.T) {
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine(
		frontend{proto: TCP, port: 22}, frontend{addr("10.0.0.1"), UDP, 53},
		frontend{addr("127.0.0.1"), TCP, 631}, frontend{proto: UDP, port: 40000}, frontend{proto: TCP, port: 50022}))
	cfg := base()
	node := external("demo/node", 2, 1, 3)
	node.Ports[0].NodePort = 30080
	cfg.Services = ServicesOf(node, external("demo/web", 2, 80, 1, "10.0.0.1"), external("demo/high", 2, 50022, 1))
	host := func(name string, created int64, port uint16) HostPort {
		return HostPort{Name: name, Created: created, Protocol: TCP, Port: port, Endpoint: endpoint("10.244.1.9:9")}
	}
	cfg.HostPorts = []HostPort{host("demo/a", 1, 443), host("demo/b", 3, 80), host("demo/unserved", 3, 30080)}
	if err := p.Apply(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(p.PortsInUse()); got != "[22/TCP 53/UDP 80/TCP 443/TCP 50022/TCP]" {
		t.Errorf("ports in use: %s", got)
	}
}

// TestClaimedPorts: a cluster IP stays with its service, and a port of the host with the program
// that listens there, whatever other objects request and however old they are. When a program
// ends, its port is released.
func TestClaimedPorts(t *testing.T) {
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine(frontend{proto: TCP, port: 22}, frontend{addr("10.0.0.2"), TCP, 8080}))
	cfg := base()
	cfg.PodCIDRs = []netip.Prefix{prefix("10.244.0.0/16")}
	cfg.Peers = []netip.Addr{addr("10.0.0.7")}
	cfg.ControlPlane = []netip.AddrPort{endpoint("10.0.0.1:7443"), endpoint("10.0.0.8:7443")}
	victim := service("demo/victim", "10.96.1.1", Port{Protocol: TCP, Port: 22, Endpoints: endpoints("10.244.1.1:1")},
		Port{Protocol: TCP, Port: 7443, Endpoints: endpoints("10.244.1.1:1")})
	victim.Created = 9
	thief := external("demo/thief", 1, 22, 2, "10.96.1.1", "10.0.0.1", "10.0.0.2", "192.0.2.1")
	thief.Ports = append(thief.Ports, external("", 1, 7443, 2).Ports[0], external("", 1, 8080, 2).Ports[0])
	cfg.Services = ServicesOf(thief, victim)
	cfg.HostPorts = []HostPort{
		{Name: "demo/pod", Created: 2, Protocol: TCP, Port: 22, Endpoint: endpoint("10.244.1.3:3")},
		{Name: "demo/pod", Created: 2, Protocol: TCP, Address: addr("10.0.0.9"), Port: 7443, Endpoint: endpoint("10.244.1.3:3")},
		{Name: "demo/pod", Created: 2, Protocol: TCP, Address: addr("10.0.0.2"), Port: 81, Endpoint: endpoint("10.244.1.3:3")},
		{Name: "demo/pod", Created: 2, Protocol: TCP, Address: addr("127.0.0.1"), Port: 7443, Endpoint: endpoint("10.244.1.3:3")},
	}
	check := func(want ...string) {
		t.Helper()
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		got := ways(&fake)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("got\n%q, want\n%q", got, want)
		}
	}
	always := []string{
		"10.96.1.1:22>1", "10.96.1.1:7443>1", "192.0.2.1:22>2", "192.0.2.1:7443>2", "192.0.2.1:8080>2",
		"10.0.0.1:8080>2", "10.0.0.2:7443>2", "10.0.0.2:81>3",
	}
	check(always...)
	var said []string
	for _, pr := range p.Problems() {
		said = append(said, pr.Service+pr.Pod+" "+pr.What)
	}
	for _, want := range []string{
		"demo/thief address 10.96.1.1 is not served: it is in the service range, whose addresses belong to their services",
		"demo/thief 10.0.0.1:22/tcp is not served: a program of the node itself has this port",
		"demo/thief 10.0.0.1:7443/tcp is not served: a program of the node itself has this port",
		"demo/thief 10.0.0.2:8080/tcp is not served: a program of the node itself has this port",
		"demo/pod host port 7443 is not served: hostIP 10.0.0.9 is not an address of this node",
	} {
		if !slices.Contains(said, want) {
			t.Errorf("the problem %q is missing in\n%s", want, strings.Join(said, "\n"))
		}
	}
	p.look = machine(frontend{proto: TCP, port: 8080}) // sshd ended, another program listens everywhere
	check(append(slices.DeleteFunc(slices.Clone(always), func(w string) bool { return w == "10.0.0.1:8080>2" }),
		"10.0.0.1:22>3", "10.0.0.2:22>2", "10.0.0.3:22>3", "127.0.0.1:22>3")...)
}

// TestExternalAddresses: an external address is not served if other machines cannot connect to
// it, or if it belongs to another machine of the cluster.
func TestExternalAddresses(t *testing.T) {
	for ip, why := range map[string]string{
		"0.0.0.0": "cannot be the address", "127.0.0.1": "cannot be the address", "169.254.169.254": "cannot be the address",
		"224.0.0.1": "cannot be the address",
		"239.1.2.3": "cannot be the address", "255.255.255.255": "cannot be the address", "10.0.0.255": "cannot be the address",
		"10.0.0.0":  "cannot be the address",
		"10.96.0.1": "service range", "10.96.0.10": "service range", "10.244.7.7": "pod range", "fd00::1": "ipFamilies",
		"10.0.0.7": "", "10.0.0.8": "",
	} {
		var fake nfttest.Fake
		p := newProxy(&fake, &noConnections{}, machine())
		cfg := base()
		cfg.PodCIDRs = []netip.Prefix{prefix("10.244.0.0/16")}
		cfg.Peers, cfg.ControlPlane = []netip.Addr{addr("10.0.0.7")}, []netip.AddrPort{endpoint("10.0.0.8:7443")}
		cfg.Services = ServicesOf(external("demo/a", 1, 80, 1, ip))
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if got := ways(&fake); len(got) != 0 {
			t.Errorf("%s is served: %q", ip, got)
		}
		if got := fmt.Sprint(p.Problems()); (why == "") != (len(p.Problems()) == 0) || !strings.Contains(got, why) {
			t.Errorf("%s: %s, want %q", ip, got, why)
		}
	}
}

// TestLeaveOut leaves out the largest services of the namespace with the most elements.
func TestLeaveOut(t *testing.T) {
	sized := func(name string, n int) Service {
		return Service{Name: name, ClusterIPs: []netip.Addr{addr("10.96.0.1")}, Ports: make([]Port, n)}
	}
	list := ServicesOf(sized("a/big", 50), sized("a/less", 40), sized("a/small", 5), sized("b/one", 30), sized("c/one", 20))
	for limit, want := range map[int]string{200: "map[]", 145: "map[]", 144: "map[a/big:true]", 90: "map[a/big:true a/less:true]",
		50: "map[a/big:true a/less:true b/one:true]", 0: "map[a/big:true a/less:true a/small:true b/one:true c/one:true]"} {
		if got := fmt.Sprint(leaveOut(list, limit)); got != want {
			t.Errorf("limit %d leaves out %s, want %s", limit, got, want)
		}
	}
	if n := len(leaveOut(ServicesOf(sized("a/huge", 1<<20)), maxElements)); n != 0 {
		t.Error("a service counts for more than it gets")
	}
}

// TestSockets finds the same programs through netlink and through /proc.
// TestUnreadableSocketsAreAnError checks that the ports of the host's programs do not count as free then.
func TestUnreadableSocketsAreAnError(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	links, err := link.Open(ns.Path)
	if err != nil {
		t.Fatal(err)
	}
	defer links.Close()
	o, err := newObserver(ns.Path, links)
	if err != nil {
		t.Fatal(err)
	}
	o.diag.Close()
	o.ns = ns.Path + "-missing"
	if h, err := o.look(); err == nil {
		t.Errorf("without sock_diag and /proc/net: got %+v, want an error", h)
	}
}

func TestSockets(t *testing.T) {
	ns := testkit.ScratchNetNS(t)
	var open []io.Closer
	defer func() {
		for _, c := range open {
			c.Close()
		}
	}()
	err := ns.Do(func() error {
		for _, at := range []string{"tcp4 127.0.0.1:81", "tcp4 :82", "tcp :83", "tcp6 [::1]:84", "udp4 127.0.0.1:85", "udp :86"} {
			network, address, _ := strings.Cut(at, " ")
			var c io.Closer
			var err error
			if network[:3] == "tcp" {
				c, err = net.Listen(network, address)
			} else {
				c, err = net.ListenPacket(network, address)
			}
			if err != nil {
				return err
			}
			open = append(open, c)
		}
		c, err := net.Dial("udp4", "127.0.0.1:85") // connected: it accepts datagrams only from its peer
		open = append(open, c)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	o, err := newObserver(ns.Path, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer o.diag.Close()
	want := "[127.0.0.1:81/tcp 127.0.0.1:85/udp [::1]:84/tcp invalid IP:82/tcp invalid IP:83/tcp invalid IP:86/udp]"
	for name, look := range map[string]func(func(frontend)) error{
		"netlink": o.sockets,
		"proc":    func(yield func(frontend)) error { return ns.Do(func() error { return readSockets(yield) }) },
	} {
		var got []string
		if err := look(func(f frontend) { got = append(got, f.String()) }); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		slices.Sort(got)
		if fmt.Sprint(got) != want {
			t.Errorf("%s: %v, want %s", name, got, want)
		}
	}
	for _, text := range []string{"", "0100007F", "0100007F:XX", "01:1F40"} {
		if got, ok := parseSocket(TCP, text); ok {
			t.Errorf("%q is %+v", text, got)
		}
	}
}

func TestBalancerHasItsPortAtSecondaryAddresses(t *testing.T) {
	secondary := []netip.Addr{addr("10.0.0.2")}
	balanced := external("demo/balanced", 5, 32400, 4)
	balanced.BalancerIPs = base().NodeAddresses
	balanced.SecondaryBalancerIPs = secondary
	thief := external("tenant/older", 1, 80, 1)
	thief.Ports[0].NodePort = 32400
	thief.SecondaryNodeIPs = secondary
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	p.health.netNS = testkit.ScratchNetNS(t).Path
	defer p.Close()
	for _, tt := range []struct {
		name     string
		services Services
		checks   []HealthCheck
		want     string
	}{
		{"a health check", ServicesOf(balanced), []HealthCheck{{Service: thief.Name, Port: 32400}}, "10.0.0.2:32400>4"},
		{"a node port", ServicesOf(balanced, thief), nil, "10.0.0.2:32400>4"},
		{"the load balancer goes", ServicesOf(thief), nil, "10.0.0.2:32400>1"},
		{"the load balancer returns", ServicesOf(balanced, thief), nil, "10.0.0.2:32400>4"},
	} {
		cfg := base()
		cfg.SecondaryAddresses = secondary
		cfg.Services = tt.services
		cfg.HealthChecks = tt.checks
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if got := ways(&fake); !slices.Contains(got, tt.want) {
			t.Errorf("%s: the rules are %q, want %s", tt.name, got, tt.want)
		}
	}
}

func TestContestedPortIsNotServedAtTheNode(t *testing.T) {
	var fake nfttest.Fake
	p := newProxy(&fake, &noConnections{}, machine())
	for _, contested := range []bool{false, true} {
		tenant := external("tenant/x", 1, 80, 666, "10.0.0.1")
		tenant.Ports[0].Contested = contested
		cfg := base()
		cfg.Services = ServicesOf(tenant)
		if err := p.Apply(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if got := ways(&fake); slices.Contains(got, "10.0.0.1:80>666") == contested {
			t.Errorf("with Contested = %t, the rules are %v", contested, got)
		}
	}
}
