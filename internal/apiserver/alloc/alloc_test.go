package alloc

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func config() Config {
	return Config{
		Services: Ranges{netip.MustParsePrefix("10.96.0.0/24")}, Pods: Ranges{netip.MustParsePrefix("10.244.0.0/22")},
		FirstPort: 30000, LastPort: 30099, DNS: netip.MustParseAddr("10.96.0.10"),
	}
}

func service(name string, change func(*corev1.Service)) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, Ports: []corev1.ServicePort{{Name: "a", Protocol: corev1.ProtocolTCP, Port: 80}},
	}}
	if change != nil {
		change(s)
	}
	if s.Spec.ClusterIP != "" {
		s.Spec.ClusterIPs = []string{s.Spec.ClusterIP}
	}
	return s
}

// bed is an allocator with a store that applies its changes.
type bed struct {
	t  *testing.T
	a  *Allocator
	st *store.Local
}

func newBed(t *testing.T) bed {
	t.Helper()
	if err := config().Validate(); err != nil {
		t.Fatal(err)
	}
	return bed{t, New(config()), store.NewLocal(api.NewCodec(kinds.Table(), 0))}
}

func (b bed) snapshot() *store.Snapshot {
	b.t.Helper()
	s, err := b.st.Snapshot(b.t.Context(), store.At{Level: store.Any})
	if err != nil {
		b.t.Fatal(err)
	}
	return s
}

func (b bed) commit(changes []store.Change) {
	b.t.Helper()
	if len(changes) == 0 {
		return
	}
	if _, err := b.st.Commit(b.t.Context(), store.Command{Changes: changes}); err != nil {
		b.t.Fatalf("commit the allocated values: %v", err)
	}
}

func (b bed) service(s, old *corev1.Service) error {
	b.t.Helper()
	changes, errs := b.a.Service(b.snapshot(), s, old)
	if len(errs) > 0 {
		return errs.ToAggregate()
	}
	b.commit(changes)
	return nil
}

func TestAddressesAreUniqueUntilTheRangeIsFull(t *testing.T) {
	b := newBed(t)
	taken := map[string]string{}
	for i := range 300 {
		s := service(fmt.Sprintf("s%d", i), nil)
		err := b.service(s, nil)
		if err != nil {
			// .0, .1 (default/kubernetes), .10 (DNS) and .255 are reserved.
			if i < 250 || !strings.Contains(err.Error(), "range 10.96.0.0/24 is full") {
				t.Fatalf("service %d: %v", i, err)
			}
			return
		}
		if was, ok := taken[s.Spec.ClusterIP]; ok {
			t.Fatalf("%s was allocated to both %s and %s", s.Spec.ClusterIP, was, s.Name)
		}
		if s.Spec.ClusterIP == "10.96.0.10" || s.Spec.ClusterIP == "10.96.0.1" || s.Spec.ClusterIP == "10.96.0.0" {
			t.Fatalf("the reserved address %s was allocated", s.Spec.ClusterIP)
		}
		if i < 200 && netip.MustParseAddr(s.Spec.ClusterIP).As4()[3] < 16 {
			t.Fatalf("%s is of the lower band while the upper one is free", s.Spec.ClusterIP)
		}
		taken[s.Spec.ClusterIP] = s.Name
	}
	t.Fatal("300 addresses were allocated from a range of 256")
}

func TestServiceRefusals(t *testing.T) {
	b := newBed(t)
	if err := b.service(service("first", func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.20" }), nil); err != nil {
		t.Fatal(err)
	}
	if err := b.service(service("port", func(s *corev1.Service) {
		s.Spec.Type = corev1.ServiceTypeNodePort
		s.Spec.Ports[0].NodePort = 30050
	}), nil); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change func(*corev1.Service)
		want   string
	}{
		"taken address": {func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.20" },
			"spec.clusterIPs: Invalid value: [\"10.96.0.20\"]: failed to allocate IP 10.96.0.20: provided IP is already allocated"},
		"outside address": {func(s *corev1.Service) { s.Spec.ClusterIP = "10.97.0.20" },
			"the provided IP (10.97.0.20) is not in the valid range"},
		"no address": {func(s *corev1.Service) { s.Spec.ClusterIP = "x" }, "must be a valid IP address"},
		"taken port": {func(s *corev1.Service) {
			s.Spec.Type = corev1.ServiceTypeNodePort
			s.Spec.Ports[0].NodePort = 30050
		}, "spec.ports[0].nodePort: Invalid value: 30050: provided port is already allocated"},
		"outside port": {func(s *corev1.Service) {
			s.Spec.Type = corev1.ServiceTypeNodePort
			s.Spec.Ports[0].NodePort = 80
		}, "The range of valid ports is 30000-30099"},
	} {
		if err := b.service(service("bad", c.change), nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v; want %q", name, err, c.want)
		}
	}
}

// TestExternalAddresses checks that an external address may not be in the cluster's own ranges, but
// that a service with such an address from before that rule can still be changed.
func TestExternalAddresses(t *testing.T) {
	b := newBed(t)
	with := func(ips ...string) *corev1.Service {
		return service("web", func(s *corev1.Service) {
			s.Spec.Type, s.Spec.ExternalIPs = corev1.ServiceTypeLoadBalancer, ips
			for _, ip := range ips {
				s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: ip})
			}
		})
	}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
	for _, obj := range []api.Object{node, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "wherry"},
		Data:       map[string]string{"external-ips": "192.0.2.0/24", "load-balancer-addresses": "192.0.2.200"},
	}} {
		k, _ := kinds.Table().Of(obj)
		r, err := k.Record(obj)
		if err != nil {
			t.Fatal(err)
		}
		b.commit([]store.Change{{Op: store.Put, Key: r.Key, Record: r}})
	}
	if err := b.service(with("192.0.2.1", "10.0.0.1"), nil); err != nil {
		t.Errorf("a listed address and a node's address: %v", err)
	}
	for ip, want := range map[string]string{"10.0.0.2": "setting external-ips", "192.0.2.200": "setting load-balancer-addresses"} {
		if errs := b.a.external(b.snapshot(), with(ip), nil); len(errs) != 1 || !strings.Contains(errs[0].Error(), want) {
			t.Errorf("%s: %v, want %q", ip, errs, want)
		}
	}
	for _, c := range []struct {
		is, was *corev1.Service
		field   string
		want    string
	}{
		{with("192.0.2.1", "10.96.0.1"), nil, "externalIPs[1]",
			`Invalid value: "10.96.0.1": may not be in the service range 10.96.0.0/24: a cluster IP belongs to its own service`},
		{with("::ffff:10.96.0.1"), nil, "externalIPs[0]", "may not be in the service range"},
		{with("10.244.1.7"), nil, "externalIPs[0]", `Invalid value: "10.244.1.7": may not be in the pod range 10.244.0.0/22`},
		{with("10.96.0.1", "10.96.0.2"), with("10.96.0.1"), "externalIPs[1]", "may not be in the service range"},
		{with("10.96.0.1"), with("10.96.0.1"), "", ""},
	} {
		for path, errs := range map[string]field.ErrorList{
			"spec." + c.field: b.a.external(b.snapshot(), c.is, c.was),
			"status.loadBalancer." + strings.Replace(c.field, "externalIPs", "ingress", 1) +
				".ip": b.a.Ingress(b.snapshot(), c.is, cmp.Or(c.was, with())),
		} {
			switch {
			case c.want == "" && len(errs) > 0:
				t.Errorf("%s: %v", path, errs)
			case c.want != "" && (len(errs) != 1 || errs[0].Field != path || !strings.Contains(errs[0].Error(), c.want)):
				t.Errorf("%s: %v; want %q", path, errs, c.want)
			}
		}
	}
}

func TestTypeChangesTakeAndFree(t *testing.T) {
	b := newBed(t)
	s := service("web", nil)
	if err := b.service(s, nil); err != nil {
		t.Fatal(err)
	}
	open := s.DeepCopy()
	open.Spec.Type = corev1.ServiceTypeNodePort
	open.Spec.Ports = append(open.Spec.Ports, corev1.ServicePort{Name: "b", Protocol: corev1.ProtocolUDP, Port: 80})
	if err := b.service(open, s); err != nil {
		t.Fatal(err)
	}
	if p := open.Spec.Ports; p[0].NodePort == 0 || p[0].NodePort != p[1].NodePort {
		t.Errorf("node ports %d and %d of one port number; want the same", p[0].NodePort, p[1].NodePort)
	}
	if open.Spec.ClusterIP != s.Spec.ClusterIP {
		t.Errorf("the address changed from %s to %s", s.Spec.ClusterIP, open.Spec.ClusterIP)
	}
	closed := open.DeepCopy()
	closed.Spec.Type = corev1.ServiceTypeClusterIP
	if err := b.service(closed, open); err != nil {
		t.Fatal(err)
	}
	other := service("other", func(o *corev1.Service) {
		o.Spec.Type = corev1.ServiceTypeNodePort
		o.Spec.Ports[0].NodePort = open.Spec.Ports[0].NodePort
	})
	if err := b.service(other, nil); err != nil {
		t.Errorf("a released port cannot be allocated again: %v", err)
	}
	b.commit(b.a.Release(b.snapshot(), closed))
	reuse := service("again", func(o *corev1.Service) { o.Spec.ClusterIP = closed.Spec.ClusterIP })
	if err := b.service(reuse, nil); err != nil {
		t.Errorf("a released address cannot be allocated again: %v", err)
	}
}

func TestTwoWritersCannotBeGivenTheSame(t *testing.T) {
	b := newBed(t)
	snap := b.snapshot() // both allocations use the same snapshot
	serviceOne, serviceTwo := service("one", func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.30" }),
		service("two", func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.30" })
	c1, errs1 := b.a.Service(snap, serviceOne, nil)
	c2, errs2 := b.a.Service(snap, serviceTwo, nil)
	if len(errs1)+len(errs2) > 0 {
		t.Fatal(errs1, errs2)
	}
	b.commit(c1)
	if _, err := b.st.Commit(t.Context(), store.Command{Changes: c2}); err == nil {
		t.Error("one address was committed twice")
	}
}

func TestNodeRanges(t *testing.T) {
	b := newBed(t)
	seen := map[string]bool{}
	for i := range 4 {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("n%d", i)}}
		changes, errs := b.a.Node(b.snapshot(), n)
		if len(errs) > 0 {
			t.Fatal(errs)
		}
		b.commit(changes)
		if seen[n.Spec.PodCIDR] || !strings.HasPrefix(n.Spec.PodCIDR, "10.244.") {
			t.Errorf("node %d got %q", i, n.Spec.PodCIDR)
		}
		seen[n.Spec.PodCIDR] = true
	}
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "one-too-many"}}
	if _, errs := b.a.Node(b.snapshot(), n); len(errs) == 0 || !strings.Contains(errs.ToAggregate().Error(), "no range of /24 is left") {
		t.Errorf("a fifth /24 of a /22: %v", errs)
	}
	n.Spec.PodCIDRs = []string{"10.99.0.0/24"}
	if _, errs := b.a.Node(b.snapshot(), n); len(errs) == 0 {
		t.Error("a range outside the pods' was accepted")
	}
}

func TestConfigValidate(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"services": func(c *Config) { c.Services = Ranges{netip.MustParsePrefix("10.96.0.0/30")} },
		"pods":     func(c *Config) { c.Pods = Ranges{netip.MustParsePrefix("fd00::/64")} },
		"node":     func(c *Config) { c.Pods = Ranges{netip.MustParsePrefix("10.244.0.0/25")} },
		"ports":    func(c *Config) { c.FirstPort, c.LastPort = 9, 8 },
		"dns":      func(c *Config) { c.DNS = netip.MustParseAddr("10.0.0.1") },
	} {
		c := config()
		change(&c)
		if c.Validate() == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestDualStackNodeRanges(t *testing.T) {
	b := newBed(t)
	b.a.cfg.Pods = append(Ranges{netip.MustParsePrefix("fd00::/8")}, b.a.cfg.Pods...)
	add := func(name, want string, given ...string) *corev1.Node {
		t.Helper()
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDRs: given}}
		changes, errs := b.a.Node(b.snapshot(), n)
		b.commit(changes)
		if len(errs) > 0 || strings.Join(n.Spec.PodCIDRs, " ") != want || n.Spec.PodCIDR != n.Spec.PodCIDRs[0] {
			t.Errorf("%s: %v, %v; want %s", name, n.Spec.PodCIDRs, errs, want)
		}
		return n
	}
	first := add("a", "fd00::/64 10.244.0.0/24")
	add("b", "fd00:0:0:1::/64 10.244.3.0/24", "10.244.3.0/24")
	b.commit(b.a.Release(b.snapshot(), first))
	add("c", "fd00::/64 10.244.0.0/24")
}

func TestHealthCheckNodePort(t *testing.T) {
	b := newBed(t)
	local := func(name string, port int32) *corev1.Service {
		return service(name, func(s *corev1.Service) {
			s.Spec.Type, s.Spec.ExternalTrafficPolicy, s.Spec.HealthCheckNodePort = "LoadBalancer", "Local", port
		})
	}
	s := local("a", 0)
	err := b.service(s, nil)
	port := s.Spec.HealthCheckNodePort
	if err != nil || port < 30000 || port == s.Spec.Ports[0].NodePort {
		t.Fatalf("%+v, %v", s.Spec, err)
	}
	if err := b.service(s.DeepCopy(), s); err != nil {
		t.Errorf("an update loses the port: %v", err)
	}
	if b.service(local("b", port), nil) == nil {
		t.Error("the port was allocated twice")
	}
	b.commit(b.a.Release(b.snapshot(), s))
	if err := b.service(local("b", port), nil); err != nil {
		t.Errorf("a released port cannot be allocated again: %v", err)
	}
}
