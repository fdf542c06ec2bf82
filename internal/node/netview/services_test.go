package netview

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// balanced returns the view of n1, in zone a, with a load balancer whose policy is Local.
func balanced(t *testing.T, labels string) *View {
	v := New("n1")
	for i := 1; i <= 3; i++ {
		v.Put(parse[corev1.Node](t, fmt.Sprintf(`{metadata: {name: n%d, labels: {topology.kubernetes.io/zone: a}}, `+
			`spec: {podCIDR: 10.244.%[1]d.0/24}, status: {addresses: [{type: InternalIP, address: 10.0.0.%[1]d}]}}`, i)))
	}
	v.Put(parse[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry}, data: {load-balancer-addresses: 10.0.0.200}}`))
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: demo, name: web, labels: {`+labels+`}}, spec: {type: LoadBalancer, `+
		`clusterIP: 10.96.0.5, externalTrafficPolicy: Local, healthCheckNodePort: 30001, ports: [{name: http, port: 80, protocol: TCP}]}, `+
		`status: {loadBalancer: {ingress: [{ip: 10.0.0.200}]}}}`))
	return v
}

func TestHints(t *testing.T) {
	const zoneA, zoneB, n1, n2 = "forZones: [{name: a}],", "forZones: [{name: b}],", "forNodes: [{name: n1}]", "forNodes: [{name: n2}]"
	for hints, want := range map[[2]string]string{
		{zoneA, zoneB}:           "[10.244.1.1:8080]",
		{zoneB, zoneB}:           "[]",
		{zoneA, ""}:              "[]",
		{zoneA + n1, zoneA + n2}: "[10.244.1.1:8080]",
		{zoneB + n2, zoneA + n2}: "[10.244.2.1:8080]",
	} {
		v, s := balanced(t, ""), slice("s", "web", "10.244.1.1", "10.244.2.1")
		for i, h := range hints {
			s.Endpoints[i].Hints = parse[discoveryv1.EndpointHints](t, "{"+h+"}")
		}
		v.Put(s)
		if got := fmt.Sprint(v.Proxy(svcproxy.Config{}).Services.Get("demo/web").Ports[0].Preferred); got != want {
			t.Errorf("%q: %s, want %s", hints, got, want)
		}
	}
}

// TestLocalBalancer checks the health check's count, the standby state, and the nodes to which connections are
// forwarded.
func TestLocalBalancer(t *testing.T) {
	for endpoints, want := range map[string]string{
		"10.244.1.1 10.244.1.2 10.244.2.1 ~10.244.3.1": "2 false [10.0.0.2]",
		"~10.244.1.1 10.244.2.1":                       "0 true [10.0.0.2]",
		"~10.244.1.1 ~10.244.3.1":                      "0 false [10.0.0.3]",
	} {
		v := balanced(t, "")
		v.Put(slice("s", "web", strings.Fields(endpoints)...))
		check, a := v.Proxy(svcproxy.Config{LocalPodCIDRs: prefixes(v.Self())}).HealthChecks[0], v.Addresses()[0]
		if got := fmt.Sprint(check.Endpoints, a.Standby, a.Others); got != want {
			t.Errorf("%s: %s, want %s", endpoints, got, want)
		}
	}
}

func TestServiceOfAnotherProxy(t *testing.T) {
	v := balanced(t, labelProxyName+": other")
	if cfg := v.Proxy(svcproxy.Config{}); cfg.Services.Len()+len(cfg.HealthChecks)+len(v.Addresses()) > 0 {
		t.Errorf("it is served: %+v", cfg)
	}
}

func TestHeadlessSliceIsNotProxied(t *testing.T) {
	v, headless := balanced(t, ""), slice("b", "web", "10.244.2.1")
	headless.Labels[corev1.IsHeadlessService] = ""
	v.Put(slice("a", "web", "10.244.1.1"))
	v.Put(headless)
	if got := fmt.Sprint(v.Proxy(svcproxy.Config{}).Services.Get("demo/web").Ports[0].Endpoints); got != "[10.244.1.1:8080]" {
		t.Errorf("the endpoints are %s", got)
	}
}

// TestServiceRanges: a ServiceCIDR cannot cut a node off from the other machines.
func TestServiceRanges(t *testing.T) {
	v := balanced(t, "")
	for _, r := range []string{"10.96.0.0/16", "10.97.0.0/24", "10.0.0.0/24", "10.1.0.0/24", "fd00::/112"} {
		v.Put(parse[networkingv1.ServiceCIDR](t, fmt.Sprintf(`{metadata: {name: %q}, spec: {cidrs: [%[1]q]}}`, r)))
	}
	got := v.ServiceRanges(parsePrefixes([]string{"10.96.0.0/16"}), []netip.AddrPort{netip.MustParseAddrPort("10.1.0.1:7443")})
	if fmt.Sprint(got) != "[10.96.0.0/16 10.97.0.0/24]" {
		t.Errorf("ranges %v", got)
	}
}

func TestExclusionTakesEffectAtOnce(t *testing.T) {
	v := balanced(t, "")
	self := v.Self().DeepCopy()
	self.Labels[corev1.LabelNodeExcludeBalancers] = ""
	if !v.Put(self).Proxy {
		t.Error("the label changes nothing")
	}
}

// TestOnlyAssignedPorts checks that a port which was added to a load balancer waits for the controller, and that the
// settings decide about external IPs.
func TestOnlyAssignedPorts(t *testing.T) {
	v := balanced(t, "")
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: demo, name: web}, spec: {type: LoadBalancer, clusterIP: 10.96.0.5,
		externalIPs: [10.0.0.1, 10.0.0.2, 10.0.0.9, 10.0.0.200], ports: [{port: 80, protocol: TCP}, {port: 443, protocol: TCP}]},
		status: {loadBalancer: {ingress: [{ip: 10.0.0.1, ports: [{port: 80, protocol: TCP}]}]}}}`))
	s := v.Proxy(svcproxy.Config{}).Services.Get("demo/web")
	if s.Ports[0].Pending || !s.Ports[1].Pending || fmt.Sprint(s.ExternalIPs) != "[10.0.0.1]" || len(s.Omitted) != 2 {
		t.Errorf("service %+v", s)
	}
}

// TestSharedAddress checks that a service with the policy Local decides which nodes may hold a shared address, while it has endpoints.
func TestSharedAddress(t *testing.T) {
	v := balanced(t, "")
	first := v.services.byName[Name{"demo", "web"}].DeepCopy()
	first.Name, first.Spec.ExternalTrafficPolicy = "a", corev1.ServiceExternalTrafficPolicyCluster
	v.Put(first)
	for _, endpoints := range [][]string{nil, {"10.244.2.1"}} {
		v.Put(slice("s", "web", endpoints...))
		v.Proxy(svcproxy.Config{})
		if got := v.Addresses(); len(got) != 1 || got[0].Standby != (endpoints != nil) || len(got[0].Others) != len(endpoints) {
			t.Errorf("with the endpoints %v: %+v", endpoints, got)
		}
	}
}

// TestBalancerAffectsOnlyWhatItWasGiven has a tenant who adds the API's port to a Service, and then deletes the Service behind a
// finalizer. The port, the other family and finally the address may be another's.
func TestBalancerAffectsOnlyWhatItWasGiven(t *testing.T) {
	v := balanced(t, "")
	v.SetMachineAddresses([]svcproxy.Address{{IP: netip.MustParseAddr("192.168.1.1")}, {IP: netip.MustParseAddr("fd00::1")}})
	s := parse[corev1.Service](t, `{metadata: {namespace: demo, name: web}, spec: {type: LoadBalancer, clusterIP: 10.96.0.5,
loadBalancerSourceRanges: [192.0.2.0/24], ports: [{port: 81, protocol: TCP}, {port: 6443, protocol: TCP}]},
status: {loadBalancer: {ingress: [{ip: 10.0.0.1, ports: [{port: 81, protocol: TCP}]}]}}}`)
	v.Put(s)
	b := v.Balancers()[0]
	if got, want := fmt.Sprint(b.Addresses, b.Ports), "[10.0.0.1 192.168.1.1] [{6 81 81 []}]"; got != want {
		t.Errorf("the source ranges apply at %s, want %s", got, want)
	}
	s = s.DeepCopy()
	s.DeletionTimestamp = new(metav1.Now())
	v.Put(s)
	served := v.rules.service(s)
	if got := slices.Concat(v.Balancers()[0].Addresses, served.BalancerIPs, served.SecondaryBalancerIPs); len(got) > 0 {
		t.Errorf("the deleted Service still has %v", got)
	}
}

func TestExternalIPGetsNoPortOfAnUnreadyBalancer(t *testing.T) {
	v := New("n1")
	v.Put(parse[corev1.Node](t, `{metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 10.0.0.1}]}}`))
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: tenant, name: x},
spec: {clusterIP: 10.96.0.6, externalIPs: [10.0.0.1], ports: [{port: 80, protocol: TCP}, {port: 81, protocol: TCP}]}}`))
	expect := func(step, want string) {
		var cfg svcproxy.Config
		v.rules.update(&cfg)
		ports := cfg.Services.Get("tenant/x").Ports
		if got := fmt.Sprint(ports[0].Contested, ports[1].Contested); got != want {
			t.Errorf("%s: the tenant's ports are contested: %s, want %s", step, got, want)
		}
	}
	expect("alone", "false false")
	v.Put(parse[corev1.Service](t, `{metadata: {namespace: demo, name: web},
spec: {type: LoadBalancer, clusterIP: 10.96.0.5, ports: [{port: 80, protocol: TCP}]}}`))
	expect("beside a load balancer", "true false")
	v.Put(parse[corev1.ConfigMap](t, `{metadata: {namespace: kube-system, name: wherry}, data: {load-balancer: none}}`))
	expect("with another provider", "false false")
}
