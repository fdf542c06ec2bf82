package netview

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/settings"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// load puts the objects of a file into a view.
func load(t *testing.T, v *View, file string) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for _, doc := range strings.Split(string(b), "\n---\n") {
		var kind metav1.TypeMeta
		if err := yaml.Unmarshal([]byte(doc), &kind); err != nil {
			t.Fatal(err)
		}
		switch kind.Kind {
		case "Service":
			v.putService(parse[corev1.Service](t, doc))
		case "EndpointSlice":
			v.putSlice(parse[discoveryv1.EndpointSlice](t, doc))
		case "Node":
			v.putNode(parse[corev1.Node](t, doc))
		case "Namespace":
			v.dns.putNamespace(parse[corev1.Namespace](t, doc).Name)
		case "Pod":
			v.pods.put(parse[corev1.Pod](t, doc))
		default:
			t.Fatalf("kind %q", kind.Kind)
		}
	}
}

func parse[T any](t *testing.T, doc string) *T {
	t.Helper()
	o := new(T)
	if err := yaml.UnmarshalStrict([]byte(doc), o); err != nil {
		t.Fatal(err)
	}
	return o
}

// sorted returns the services of a configuration by name.
func sorted(c svcproxy.Config) []*svcproxy.Service {
	return slices.SortedFunc(c.Services.All(), func(a, b *svcproxy.Service) int { return strings.Compare(a.Name, b.Name) })
}

// text formats a proxy configuration in lines.
func text(c svcproxy.Config) string {
	var b strings.Builder
	for _, s := range sorted(c) {
		fmt.Fprintf(&b, "service %s %v external %v affinity %v local %v/%v\n", s.Name, s.ClusterIPs,
			slices.Concat(s.ExternalIPs, s.BalancerIPs), s.Affinity, s.InternalLocal, s.ExternalLocal)
		for _, p := range s.Ports {
			fmt.Fprintf(&b, "  %v %d node %d -> %v\n", p.Protocol, p.Port, p.NodePort, p.Endpoints)
			if len(p.Terminating) > 0 {
				fmt.Fprintf(&b, "    terminating %v\n", p.Terminating)
			}
		}
	}
	for _, h := range c.HostPorts {
		fmt.Fprintf(&b, "host port %v %v:%d -> %v for %s\n", h.Protocol, h.Address, h.Port, h.Endpoint, h.Name)
	}
	return b.String()
}

func TestGolden(t *testing.T) {
	v := New("n1")
	load(t, v, "testdata/cluster.yaml")
	v.settings.ExternalIPs = "192.0.2.0/24"
	got := text(v.Proxy(svcproxy.Config{}))
	net, ok := v.Network(network.Config{Masquerade: true})
	got += fmt.Sprintf("network %v %v masquerade %v\n", ok, net.PodCIDRs, net.Masquerade)
	for _, p := range net.Peers {
		got += fmt.Sprintf("  peer %s %v %v\n", p.Name, p.Addresses[0], p.PodCIDRs)
	}
	for e := range v.ServiceEnv("demo", true) {
		got += "env " + e.Name + "=" + e.Value + "\n"
	}
	const golden = "testdata/cluster.golden"
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("became (see -update):\n%s", got)
	}
	only := slices.Collect(v.ServiceEnv("demo", false))
	if len(only) == 0 || !strings.HasPrefix(only[0].Name, "KUBERNETES_") || !strings.HasPrefix(only[len(only)-1].Name, "KUBERNETES_") {
		t.Errorf("without links: %v", only)
	}
}

// TestPolicyRules checks to which pods policies apply, and the translation of their peers and ports.
func TestPolicyRules(t *testing.T) {
	v := New("n1")
	addresses := map[string][]netip.Addr{}
	for i, labels := range []string{"app: db", "app: web"} {
		p := parse[corev1.Pod](t, fmt.Sprintf(`{metadata: {namespace: a, name: p%d, uid: u%d, labels: {%s}}, spec: {containers: [`+
			`{name: c, ports: [{name: sql, containerPort: %d, protocol: TCP}]}]}}`, i, i, labels, 5432+i))
		addresses[string(p.UID)] = []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})}
		v.Put(p)
	}
	v.Put(parse[corev1.Pod](t, `{metadata: {namespace: a, name: hosted, uid: u9, labels: {app: db}}}`)) // on the host's network
	v.Put(parse[networkingv1.NetworkPolicy](t, `
metadata: {namespace: a, name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  policyTypes: [Ingress]
  ingress:
  - from: [{ipBlock: {cidr: 10.0.1.1/32}}, {ipBlock: {cidr: 10.1.0.0/16, except: [010.1.2.0/24]}}]
    ports: [{port: sql}, {port: 80, endPort: 90, protocol: UDP}, {protocol: SCTP}]
`))
	v.Put(parse[networkingv1.NetworkPolicy](t,
		`{metadata: {namespace: a, name: all}, spec: {podSelector: {}, policyTypes: [Egress], egress: [{}]}}`))
	v.Put(parse[networkingv1.NetworkPolicy](t, `{metadata: {namespace: b, name: b}, spec: {podSelector: {}, policyTypes: [Egress]}}`))
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: a, name: s}, spec: {loadBalancerSourceRanges: [" 10.0.0.0/8 "], ports: `+
		`[{port: 80, protocol: TCP}]}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}`))
	const want = `{Pods:[{Address:10.0.0.1 To:[a/db] From:[a/all]} {Address:10.0.0.2 To:[] From:[a/all]}] ` +
		`Policies:[{Name:a/all To:[] From:[{AnyPeer:true AnyPort:true Peers:[] Blocks:[] Ports:[]}]} ` +
		`{Name:a/db To:[{AnyPeer:false AnyPort:false Peers:[10.0.1.1] Blocks:[{Range:10.1.0.0/16 Except:[10.1.2.0/24]}] ` +
		`Ports:[{Protocol:6 First:0 Last:0 Named:[10.0.0.1:5432]} {Protocol:17 First:80 Last:90 Named:[]} ` +
		`{Protocol:132 First:0 Last:0 Named:[]}]}] From:[]}] ` +
		`Balancers:[{Name:a/s Addresses:[192.0.2.1] Ports:[{Protocol:6 First:80 Last:80 Named:[]}] Sources:[10.0.0.0/8] Former:[]}] ` +
		`Attached:[]}`
	if got := fmt.Sprintf("%+v", v.Policies(addresses)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func service(name, ip string) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name}}
	s.Spec.ClusterIP, s.Spec.ClusterIPs = ip, []string{ip}
	s.Spec.Ports = []corev1.ServicePort{{Name: "http", Protocol: corev1.ProtocolTCP, Port: 80}}
	return s
}

// slice returns an endpoint slice of a service. A leading - marks an endpoint that is not ready,
// a leading ~ one that is terminating but still serving.
func slice(name, owner string, addresses ...string) *discoveryv1.EndpointSlice {
	port, proto, portName := int32(8080), corev1.ProtocolTCP, "http"
	s := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "demo", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: owner}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &portName, Port: &port, Protocol: &proto}},
	}
	yes, no := true, false
	for _, a := range addresses {
		e := discoveryv1.Endpoint{Addresses: []string{strings.TrimLeft(a, "-~")}, Conditions: discoveryv1.EndpointConditions{Ready: &yes}}
		switch a[0] {
		case '-':
			e.Conditions = discoveryv1.EndpointConditions{Ready: &no, Serving: &no}
		case '~':
			e.Conditions = discoveryv1.EndpointConditions{Ready: &no, Serving: &yes, Terminating: &yes}
		}
		s.Endpoints = append(s.Endpoints, e)
	}
	return s
}

func TestEndpoints(t *testing.T) {
	tests := []struct {
		name   string
		slices []*discoveryv1.EndpointSlice
		want   string
	}{
		{"none", nil, "[]"},
		{"sorted", []*discoveryv1.EndpointSlice{slice("x", "web", "10.1.0.2"), slice("y", "web", "10.1.0.1")},
			"[10.1.0.1:8080 10.1.0.2:8080]"},
		{"not ready", []*discoveryv1.EndpointSlice{slice("x", "web", "-10.1.0.2", "10.1.0.3", "~10.1.0.4")}, "[10.1.0.3:8080]"},
		{"none ready", []*discoveryv1.EndpointSlice{slice("x", "web", "-10.1.0.2", "~10.1.0.4")}, "[]"},
		{"another service's", []*discoveryv1.EndpointSlice{slice("x", "other", "10.1.0.2")}, "[]"},
		{"nobody's", []*discoveryv1.EndpointSlice{slice("x", "", "10.1.0.2")}, "[]"},
		{"no address", []*discoveryv1.EndpointSlice{slice("x", "web", "nonsense")}, "[]"},
	}
	for _, tt := range tests {
		v := New("n1")
		v.putService(service("web", "10.96.0.5"))
		for _, s := range tt.slices {
			v.putSlice(s)
		}
		if got := fmt.Sprint(v.Proxy(svcproxy.Config{}).Services.Get("demo/web").Ports[0].Endpoints); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

// After any sequence of changes a view equals a new one with the same objects.
func TestViewFollows(t *testing.T) {
	v := New("n1")
	steps := []struct {
		name string
		do   func()
		want string // endpoints by service
	}{
		{"service", func() { v.putService(service("web", "10.96.0.5")) }, "demo/web []"},
		{"slice", func() { v.putSlice(slice("x", "web", "10.1.0.1")) }, "demo/web [10.1.0.1:8080]"},
		{"slice changes", func() { v.putSlice(slice("x", "web", "10.1.0.2")) }, "demo/web [10.1.0.2:8080]"},
		{"second slice", func() { v.putSlice(slice("y", "web", "10.1.0.3")) }, "demo/web [10.1.0.2:8080 10.1.0.3:8080]"},
		{"slice of a service to come", func() { v.putSlice(slice("z", "app", "10.1.0.4")) }, "demo/web [10.1.0.2:8080 10.1.0.3:8080]"},
		{"which comes", func() { v.putService(service("app", "10.96.0.6")) },
			"demo/app [10.1.0.4:8080] demo/web [10.1.0.2:8080 10.1.0.3:8080]"},
		{"slice changes its owner", func() { v.putSlice(slice("y", "app", "10.1.0.3")) },
			"demo/app [10.1.0.3:8080 10.1.0.4:8080] demo/web [10.1.0.2:8080]"},
		{"slice goes", func() { v.deleteSlice("demo", "x") }, "demo/app [10.1.0.3:8080 10.1.0.4:8080] demo/web []"},
		{"unknown slice goes", func() { v.deleteSlice("demo", "x") }, "demo/app [10.1.0.3:8080 10.1.0.4:8080] demo/web []"},
		{"service goes", func() { v.deleteService("demo", "app") }, "demo/web []"},
		{"and comes back", func() { v.putService(service("app", "10.96.0.6")) }, "demo/app [10.1.0.3:8080 10.1.0.4:8080] demo/web []"},
		{"all go", func() { v.Reset() }, ""},
		{"slice first", func() { v.putSlice(slice("x", "web", "10.1.0.1")); v.putService(service("web", "10.96.0.5")) },
			"demo/web [10.1.0.1:8080]"},
	}
	for _, st := range steps {
		st.do()
		var got []string
		for _, s := range sorted(v.Proxy(svcproxy.Config{})) {
			got = append(got, fmt.Sprintf("%s %v", s.Name, s.Ports[0].Endpoints))
		}
		if text := strings.Join(got, " "); text != st.want {
			t.Errorf("%s: %q, want %q", st.name, text, st.want)
		}
	}
}

// Unchanged services are shared with the previous result, so that svcproxy need not compare them.
func TestUnchangedServicesAreShared(t *testing.T) {
	v := New("n1")
	v.putService(service("a", "10.96.0.5"))
	v.putSlice(slice("x", "a", "10.1.0.1"))
	v.putService(service("b", "10.96.0.6"))
	before := v.Proxy(svcproxy.Config{})
	v.putSlice(slice("y", "b", "10.1.0.2"))
	after := v.Proxy(svcproxy.Config{})
	if before.Services.Get("demo/a") != after.Services.Get("demo/a") || before.Services.Get("demo/b") == after.Services.Get("demo/b") {
		t.Error("an unchanged service was rebuilt, or a changed one was not")
	}
}

func TestRecords(t *testing.T) {
	v := New("n1")
	v.dns.putNamespace("demo")
	v.putService(service("web", "10.96.0.5"))
	first := v.Records()
	if v.Records() != first {
		t.Error("records were rebuilt without a change")
	}
	v.putSlice(slice("x", "web", "10.1.0.1"))
	second := v.Records()
	if second == first {
		t.Error("records did not follow")
	}
	v.dns.deleteNamespace("demo")
	v.deleteService("demo", "web")
	if v.Records() == second {
		t.Error("records did not follow")
	}
	head := service("head", corev1.ClusterIPNone)
	if got := record(head, &v.slices); !got.Headless || len(got.ClusterIPs) != 0 {
		t.Errorf("headless: %+v", got)
	}
	name := service("name", "")
	name.Spec.Type, name.Spec.ExternalName = corev1.ServiceTypeExternalName, "example.test"
	if got := record(name, &v.slices); got.ExternalName != "example.test" || got.Ports != nil {
		t.Errorf("external name: %+v", got)
	}
	host := "db-0"
	s := slice("x", "head", "10.1.0.1", "-10.1.0.2")
	s.Endpoints[0].Hostname = &host
	v.putSlice(s)
	got := record(head, &v.slices)
	if len(got.Endpoints) != 2 || got.Endpoints[0].Hostname != "db-0" || !got.Endpoints[0].Ready || got.Endpoints[1].Ready ||
		got.Endpoints[0].Ports[0].Port != 8080 {
		t.Errorf("endpoints: %+v", got.Endpoints)
	}
}

func TestNetworkFollowsNodes(t *testing.T) {
	node := func(name, ip, cidr string) *corev1.Node {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		n.Spec.PodCIDR = cidr
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: ip}}
		return n
	}
	v := New("n1")
	if _, ok := v.Network(network.Config{}); ok {
		t.Error("a network without a node")
	}
	if !v.putNode(node("n1", "10.0.0.1", "")) {
		t.Error("a new node does not concern the network")
	}
	if _, ok := v.Network(network.Config{}); ok {
		t.Error("a network without a range")
	}
	for _, tt := range []struct {
		node     *corev1.Node
		concerns bool
	}{
		{node("n1", "10.0.0.1", "10.244.0.0/24"), true}, {node("n1", "10.0.0.1", "10.244.0.0/24"), false},
		{node("n2", "10.0.0.2", ""), true}, {node("n2", "10.0.0.2", "10.244.1.0/24"), true},
		{node("n2", "10.0.0.3", "10.244.1.0/24"), true},
		{node("n3", "nonsense", "10.244.2.0/24"), true},
	} {
		if got := v.putNode(tt.node); got != tt.concerns {
			t.Errorf("%s: concerns %v, want %v", tt.node.Name, got, tt.concerns)
		}
	}
	cfg, ok := v.Network(network.Config{Peers: []network.Peer{{Name: "old"}}})
	if !ok || len(cfg.Peers) != 1 || cfg.Peers[0].Addresses[0] != netip.MustParseAddr("10.0.0.3") {
		t.Errorf("%+v, %v", cfg, ok)
	}
	v.Delete(api.Key{Resource: "nodes", Name: "n2"})
	if cfg, _ := v.Network(network.Config{}); len(cfg.Peers) != 0 {
		t.Errorf("%+v", cfg)
	}
}

// The rules depend on the addresses of the cluster's other machines and of the control plane.
func TestMachines(t *testing.T) {
	v := New("n1")
	load(t, v, "testdata/cluster.yaml")
	api := slice("kubernetes", "kubernetes", "10.0.0.8", "10.0.0.9")
	api.Namespace = "default"
	v.putSlice(api)
	cfg := v.Proxy(svcproxy.Config{ControlPlane: []netip.AddrPort{netip.MustParseAddrPort("10.0.0.9:7443"),
		netip.MustParseAddrPort("10.0.0.8:8080")}})
	if got := fmt.Sprint(cfg.Peers); got != "[10.0.0.2 10.0.0.3]" {
		t.Errorf("peers %s", got)
	}
	if got := fmt.Sprint(cfg.ControlPlane); got != "[10.0.0.8:8080 10.0.0.9:7443 10.0.0.9:8080]" {
		t.Errorf("control plane %s", got)
	}
}

func TestHostPortsConcern(t *testing.T) {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}}
	v := New("n1")
	if v.pods.put(p) || v.pods.delete("demo", "p") || v.pods.delete("demo", "none") {
		t.Error("a pod without host ports concerns them")
	}
	with := p.DeepCopy()
	with.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{HostPort: 80, ContainerPort: 8080}}}}
	if !v.pods.put(with) || !v.pods.put(p) || !v.pods.put(with) || !v.pods.delete("demo", "p") {
		t.Error("a pod with host ports does not concern them")
	}
}

func BenchmarkSlices(b *testing.B) {
	v := New("n1")
	for n := range 10000 {
		name := fmt.Sprintf("s%d", n)
		v.putService(service(name, "10.96.0.5"))
		v.putSlice(slice(name+"-x", name, "10.1.0.1"))
	}
	for b.Loop() {
		v.putSlice(slice("s5-x", "s5", "10.1.0.2"))
		v.Proxy(svcproxy.Config{})
	}
}

func TestHasEndpoint(t *testing.T) {
	v := New("n1")
	v.putSlice(&discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
		Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"10.244.0.5"}}},
	})
	for _, c := range []struct {
		namespace, address string
		want               bool
	}{{"demo", "10.244.0.5", true}, {"demo", "10.244.0.6", false}, {"demo", "", false}, {"other", "10.244.0.5", false}} {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace}, Status: corev1.PodStatus{PodIP: c.address}}
		if got := v.HasEndpoint(p); got != c.want {
			t.Errorf("%s %q: HasEndpoint = %v, want %v", c.namespace, c.address, got, c.want)
		}
	}
}

// TestEnded checks that the pods of services count as ended when they have terminated and left all
// slices. A running pod that leaves a service keeps its connections.
func TestEnded(t *testing.T) {
	slice := func(name string, terminating bool, addresses ...string) *discoveryv1.EndpointSlice {
		s := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{
			Namespace: "demo", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}}}
		for _, a := range addresses {
			s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{a},
				Conditions: discoveryv1.EndpointConditions{Terminating: &terminating}})
		}
		return s
	}
	for _, c := range []struct {
		name  string
		steps []*discoveryv1.EndpointSlice
		want  string
	}{
		{"terminated", []*discoveryv1.EndpointSlice{slice("a", true, "10.0.0.1"), slice("a", false, "10.0.0.2")}, "[10.0.0.1]"},
		{"terminating", []*discoveryv1.EndpointSlice{slice("a", true, "10.0.0.1"), slice("a", true, "10.0.0.1", "10.0.0.2")}, "[]"},
		{"terminating in another service", []*discoveryv1.EndpointSlice{slice("b", true, "10.0.0.1"), slice("a", true, "10.0.0.1"),
			slice("a", true)}, "[]"},
		{"running", []*discoveryv1.EndpointSlice{slice("a", false, "10.0.0.1"), slice("a", false)}, "[]"},
	} {
		v := New("n1")
		for _, s := range c.steps {
			v.putSlice(s)
		}
		if got := fmt.Sprint(v.Ended()); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
		if got := v.Ended(); len(got) > 0 {
			t.Errorf("%s: reported again: %v", c.name, got)
		}
	}
	v := New("n1")
	v.putSlice(slice("a", true, "10.0.0.1"))
	v.deleteSlice("demo", "a")
	if got := fmt.Sprint(v.Ended()); got != "[10.0.0.1]" {
		t.Errorf("with its slice: %s", got)
	}
}

func TestServiceReady(t *testing.T) {
	yes, no := true, false
	v := New("n1")
	service := func(name string, kind corev1.ServiceType, ready *bool) {
		v.putService(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name}, Spec: corev1.ServiceSpec{Type: kind}})
		v.putSlice(&discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
			Endpoints:  []discoveryv1.Endpoint{{Conditions: discoveryv1.EndpointConditions{Ready: ready}}},
		})
	}
	service("ready", corev1.ServiceTypeClusterIP, &yes)
	service("manual", corev1.ServiceTypeClusterIP, nil)
	service("starting", corev1.ServiceTypeClusterIP, &no)
	service("outside", corev1.ServiceTypeExternalName, &no)
	service("published", corev1.ServiceTypeClusterIP, &yes) // publishNotReadyAddresses
	v.slices.byService[Name{"demo", "published"}]["published"].Endpoints[0].Conditions.Serving = &no
	service("deleted", corev1.ServiceTypeClusterIP, &yes)
	v.deleteService("demo", "deleted")
	for name, want := range map[string]bool{
		"ready": true, "manual": true, "starting": false, "published": false, "outside": true, "deleted": false, "unknown": false,
	} {
		if got := v.ServiceReady("demo", name); got != want {
			t.Errorf("ServiceReady(%s) = %v, want %v", name, got, want)
		}
	}
}

// TestAddresses checks which addresses of load balancers a node may hold, and that they are spread over the nodes.
func TestAddresses(t *testing.T) {
	v := New("n1")
	for i := 1; i <= 3; i++ {
		n := &corev1.Node{}
		n.Name = fmt.Sprint("n", i)
		n.Spec.PodCIDR = fmt.Sprintf("10.244.%d.0/24", i)
		v.Put(n)
	}
	put := func(name, ip string, change func(*corev1.ServiceSpec)) {
		s := &corev1.Service{}
		s.Namespace, s.Name = "demo", name
		s.Spec = corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, ClusterIP: "10.96.0.1",
			Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}}
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: ip}}
		if change != nil {
			change(&s.Spec)
		}
		v.Put(s)
		port, ready := int32(80), true
		v.Put(&discoveryv1.EndpointSlice{
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
			Ports:      []discoveryv1.EndpointPort{{Port: &port}},
			Endpoints: []discoveryv1.Endpoint{
				{Addresses: []string{"10.244.2.7"}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}},
			},
		})
	}
	class := "example.com/other"
	put("plain", "10.0.0.200", nil)
	put("local", "10.0.0.201", func(s *corev1.ServiceSpec) { s.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal })
	put("class", "10.0.0.202", func(s *corev1.ServiceSpec) { s.LoadBalancerClass = &class })
	put("outside", "10.0.0.1", nil)
	on := func(node string) string {
		if v.nodes.own != node {
			v.nodes.own, v.rules.balancing = node, nil
		}
		var out []string
		v.Proxy(svcproxy.Config{})
		for _, a := range v.Addresses() {
			if !a.Standby {
				out = append(out, a.IP.String())
			}
		}
		return strings.Join(out, " ")
	}
	if got := on("n1"); got != "" {
		t.Errorf("without the setting: %s", got)
	}
	set := &corev1.ConfigMap{Data: map[string]string{"load-balancer-addresses": "10.0.0.128/25"}}
	set.Namespace, set.Name = "kube-system", "wherry"
	if !v.Put(set).Proxy {
		t.Error("the setting has no effect")
	}
	for node, want := range map[string]string{"n1": "10.0.0.200", "n2": "10.0.0.201 10.0.0.200"} {
		if got := on(node); got != want {
			t.Errorf("%s may hold %s, want %s", node, got, want)
		}
	}
	const addresses = 240
	first := map[string]int{}
	for i := range addresses {
		ranks := map[int]bool{}
		for node := range v.nodes.byName {
			v.nodes.own = node
			rank := v.nodes.rank(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}))
			ranks[rank] = true
			if rank == 0 {
				first[node]++
			}
		}
		if len(ranks) != len(v.nodes.byName) {
			t.Fatalf("ranks %v", ranks)
		}
	}
	for node, n := range first {
		if n < addresses/len(v.nodes.byName)/2 {
			t.Errorf("%s is the first for %d of %d addresses", node, n, addresses)
		}
	}
	if !v.Delete(settings.Key).Proxy || on("n1") != "" {
		t.Error("still holds addresses after the settings were deleted")
	}
}
