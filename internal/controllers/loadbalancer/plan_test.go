package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/wherry-project/wherry/internal/api"
)

// TestPlan checks the addresses and problems of services, which are created one second after the other.
func TestPlan(t *testing.T) {
	nodes := []node{
		{"a", []string{"10.0.0.1", "fd00::1"}, []string{"22/TCP", "53/UDP"}},
		{"b", []string{"10.0.0.2"}, []string{"22/TCP"}},
	}
	serves := func(_ *corev1.Service, node string) bool { return node == "b" }
	for name, tt := range map[string]struct {
		nodes    []node
		services string
		want     string
	}{
		"all nodes": {nodes, `{ports: [{port: 80}]}`, "0: 10.0.0.1 10.0.0.2"},
		"no node":   {nil, `{ports: [{port: 80}]}`, "0: ! There are no available nodes for LoadBalancer"},
		"port in use": {nodes, `{ports: [{port: 80}, {port: 53, protocol: UDP}]}`,
			"0: 10.0.0.2 ! port 53/UDP is used by a program or a host port on a"},
		"same address":      {[]node{nodes[1], {"c", []string{"10.0.0.2"}, nil}}, `{ports: [{port: 80}]}`, "0: 10.0.0.2"},
		"other protocol":    {nodes, `{ports: [{port: 53}]}`, "0: 10.0.0.1 10.0.0.2"},
		"in use everywhere": {nodes, `{ports: [{port: 22}]}`, "0: ! port 22/TCP is used by a program or a host port on a, b"},
		"two families":      {nodes, `{ipFamilies: [IPv6, IPv4], ports: [{port: 80}]}`, "0: fd00::1 10.0.0.1 10.0.0.2"},
		"other family": {nodes, `{ipFamilies: [IPv6], ports: [{port: 80}]}; {ports: [{port: 80}]}`,
			"0: fd00::1; 1: 10.0.0.1 10.0.0.2"},
		"missing family": {nodes[1:], `{ipFamilies: [IPv6], ports: [{port: 80}]}`, "0: ! no available node has an IPv6 address"},
		"older service": {nodes, `{ports: [{port: 80}]}; {ports: [{port: 81}, {port: 80}]}; {ports: [{port: 81}]}`,
			"0: 10.0.0.1 10.0.0.2; 1: ! port 80/TCP belongs to service default/0: " + portAdvice + "; 2: 10.0.0.1 10.0.0.2"},
		"pending service": {nodes, `{ports: [{port: 22}]}; {ports: [{port: 22}], loadBalancerIP: 10.0.0.9}`,
			"0: ! port 22/TCP is used by a program or a host port on a, b; 1: " +
				"! spec.loadBalancerIP 10.0.0.9 is not the address of a ready node, " +
				"and the cluster's setting load-balancer-addresses is empty"},
		"node port": {nodes, `{type: NodePort, ports: [{port: 80, nodePort: 30080}]}; {ports: [{port: 30080}]}`,
			"1: ! port 30080/TCP belongs to service default/0: " + portAdvice},
		"an older service requests an assigned port": {nodes,
			`{ports: [{port: 81}, {port: 80}]} = 10.0.0.1:81; {ports: [{port: 80}]} = 10.0.0.1:80`,
			"0: ! port 80/TCP belongs to service default/1: " + portAdvice + "; 1: 10.0.0.1 10.0.0.2"},
		"an older service requests a node port": {nodes, `{ports: [{port: 30080}]}; {type: NodePort, ports: [{port: 80, nodePort: 30080}]}`,
			"0: ! port 30080/TCP belongs to service default/1: " + portAdvice},
		"annotation":    {nodes, `{ports: [{port: 80}]} @ metallb.io/loadBalancerIPs=10.0.0.2`, "0: 10.0.0.2"},
		"own node port": {nodes, `{ports: [{port: 30080, nodePort: 30080}]}`, "0: 10.0.0.1 10.0.0.2"},
		"local":         {nodes, `{externalTrafficPolicy: Local, ports: [{port: 80}]}`, "0: 10.0.0.2"},
		"local, none": {nodes[:1], `{externalTrafficPolicy: Local, ports: [{port: 80}]}`,
			"0: ! no ready node has ready endpoints, which externalTrafficPolicy Local requires"},
		"one address":  {nodes, `{loadBalancerIP: 10.0.0.2, ports: [{port: 80}]}`, "0: 10.0.0.2"},
		"other class":  {nodes, `{loadBalancerClass: example.com/x, ports: [{port: 80}]}; {ports: [{port: 80}]}`, "1: 10.0.0.1 10.0.0.2"},
		"not balanced": {nodes, `{type: ClusterIP, ports: [{port: 80}]}`, ""},
	} {
		services := parse(t, tt.services)
		if text := describe(services, plan(services, tt.nodes, serves, reservation{})); text != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", name, text, tt.want)
		}
	}
}

// TestHeldPorts checks which ports are recorded for services without an address.
func TestHeldPorts(t *testing.T) {
	services := parse(t, "{ipFamilies: [IPv4, IPv6], ports: [{port: 80}]}; {ports: [{port: 81}, {port: 82}]} = 10.0.0.9:82; "+
		"{ipFamilies: [IPv6], ports: [{port: 80}]}; {ports: [{port: 81}]}; {ports: [{port: 83}]} = 10.0.0.1:83; {ports: [{port: 84}]}")
	slices.Reverse(services)
	hold(&services[0].Status, []familyPort{portIn("IPv4", "TCP", 80), portIn("IPv4", "TCP", 79)})
	hold(&services[2].Status, []familyPort{portIn("IPv6", "TCP", 80)})
	hold(&services[3].Status, []familyPort{portIn("IPv4", "TCP", 81)})
	results := plan(services, nil, nil, reservation{})
	for i, want := range []string{"[80/TCP (IPv4)]", "[]", "[80/TCP (IPv6)]", "[81/TCP (IPv4)]", "[83/TCP (IPv4)]", "[]"} {
		if got := fmt.Sprint(results[keyOf(services[i])].held); got != want {
			t.Errorf("service %d holds %s, want %s", i, got, want)
		}
	}
}

// parse returns services whose specs are separated by semicolons, newest first. Their names are 0, 1 and so on. An
// address after an equals sign, possibly with a TCP port, is in the service's status. An annotation follows an at sign.
func parse(t *testing.T, text string) (services []*corev1.Service) {
	t.Helper()
	for i, text := range strings.Split(text, "; ") {
		text, annotation, _ := strings.Cut(text, " @ ")
		key, value, _ := strings.Cut(annotation, "=")
		spec, address, _ := strings.Cut(text, " = ")
		s := &corev1.Service{}
		s.Annotations = map[string]string{key: value}
		s.Namespace, s.Name, s.CreationTimestamp = "default", fmt.Sprint(i), metav1.Unix(int64(i), 0)
		s.Spec.Type, s.Spec.IPFamilies = corev1.ServiceTypeLoadBalancer, []corev1.IPFamily{"IPv4"}
		if at, err := netip.ParseAddrPort(address); err == nil {
			ports := []corev1.PortStatus{{Port: int32(at.Port()), Protocol: corev1.ProtocolTCP}}
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: at.Addr().String(), Ports: ports}}
		} else if address != "" {
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: address}}
		}
		if err := yaml.Unmarshal([]byte(spec), &s.Spec); err != nil {
			t.Fatal(text, err)
		}
		for j := range s.Spec.Ports {
			if s.Spec.Ports[j].Protocol == "" {
				s.Spec.Ports[j].Protocol = corev1.ProtocolTCP
			}
		}
		services = append([]*corev1.Service{s}, services...)
	}
	return services
}

// describe returns each service's addresses and problems.
func describe(services []*corev1.Service, results map[api.Key]result) string {
	var out []string
	for i := range services {
		if r, ok := results[keyOf(services[len(services)-1-i])]; ok {
			line := fmt.Sprintf("%d: %s", i, strings.Join(r.addresses, " "))
			if len(r.problems) > 0 {
				line = strings.TrimSuffix(line, " ") + " ! " + strings.Join(r.problems, "; ")
			}
			out = append(out, line)
		}
	}
	return strings.Join(out, "; ")
}

// TestPlanOwn checks the addresses of services when each service gets a dedicated address.
func TestPlanOwn(t *testing.T) {
	node := &corev1.Node{}
	node.Name = "a"
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
	for name, tt := range map[string]struct{ services, want string }{
		"the first free ones":     {"{}; {}", "0: 10.0.0.2; 1: 10.0.0.3"},
		"a service keeps its own": {"{}; {} = 10.0.0.2", "0: 10.0.0.3; 1: 10.0.0.2"},
		"two with the same":       {"{} = 10.0.0.3; {} = 10.0.0.3", "0: 10.0.0.3; 1: 10.0.0.2"},
		"those of nodes before":   {"{} = 10.0.0.1", "0: 10.0.0.2"},
		"outside the setting":     {"{} = 10.0.0.4", "0: 10.0.0.2"},
		"used up": {"{}; {}; {}",
			"0: 10.0.0.2; 1: 10.0.0.3; 2: ! the cluster's setting load-balancer-addresses (10.0.0.1-10.0.0.3) has no free IPv4 address: " +
				"add more"},
		"a requested one":            {"{}; {loadBalancerIP: 10.0.0.3} = 10.0.0.2", "0: 10.0.0.2; 1: 10.0.0.3"},
		"requested by the newer one": {"{}; {loadBalancerIP: 10.0.0.2}", "0: 10.0.0.3; 1: 10.0.0.2"},
		"requested twice": {"{loadBalancerIP: 10.0.0.3, ports: [{port: 53}]}; {loadBalancerIP: 10.0.0.3, ports: [{port: 53}]}",
			"0: 10.0.0.3; 1: ! spec.loadBalancerIP 10.0.0.3 belongs to service default/0, which also has port 53/TCP: " +
				"use another port or address"},
		"shared": {"{loadBalancerIP: 10.0.0.3, ports: [{port: 53}]}; {loadBalancerIP: 10.0.0.3, ports: [{port: 53, protocol: UDP}]}; {}",
			"0: 10.0.0.3; 1: 10.0.0.3; 2: 10.0.0.2"},
		"shared with a younger holder": {"{loadBalancerIP: 10.0.0.3} = 10.0.0.3; {} = 10.0.0.3", "0: 10.0.0.3; 1: 10.0.0.3"},
		"Local with other pods": {"{externalTrafficPolicy: Local} = 10.0.0.3; " +
			"{externalTrafficPolicy: Local, loadBalancerIP: 10.0.0.3, selector: {a: b}}",
			"0: 10.0.0.3; 1: ! spec.loadBalancerIP 10.0.0.3 belongs to service default/0, which selects other pods: " +
				"use externalTrafficPolicy Cluster, or another address"},
		"MetalLB's annotations": {"{} = 10.0.0.2 @ metallb.io/loadBalancerIPs=10.0.0.3; {} @ metallb.universe.tf/loadBalancerIPs=10.0.0.3",
			"0: 10.0.0.3; 1: 10.0.0.3"},
		"Cilium's and kube-vip's": {"{} @ lbipam.cilium.io/ips=10.0.0.3; {} @ kube-vip.io/loadbalancerIPs=10.0.0.2",
			"0: 10.0.0.3; 1: 10.0.0.2"},
		"an annotation without an address": {"{} @ metallb.io/loadBalancerIPs=x",
			"0: ! annotation metallb.io/loadBalancerIPs x is not in the cluster's setting load-balancer-addresses (10.0.0.1-10.0.0.3)"},
		"requested, but not in the setting": {"{loadBalancerIP: 10.0.0.4}",
			"0: ! spec.loadBalancerIP 10.0.0.4 is not in the cluster's setting load-balancer-addresses (10.0.0.1-10.0.0.3)"},
		"others": {"{type: NodePort}; {loadBalancerClass: example.com/x}", ""},
	} {
		services := parse(t, tt.services)
		results := planOwn(services, []*corev1.Node{node}, "10.0.0.1-10.0.0.3", reservations{}, time.Now())
		if text := describe(services, results); text != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", name, text, tt.want)
		}
	}
	services := parse(t, "{} = 10.0.0.1; {} = 10.0.0.2; {}; {loadBalancerClass: example.com/x} = 10.0.0.1")
	if text := describe(services, planNone(services, []*corev1.Node{node})); text != "0: " {
		t.Errorf("without load balancers, these services change: %s", text)
	}
}

func TestNoSharingBetweenNamespaces(t *testing.T) {
	services := parse(t, "{loadBalancerIP: 10.0.0.3, ports: [{port: 81}]}; {ports: [{port: 80}]} = 10.0.0.3")
	services[0].Namespace = "other"
	want := "0: ! spec.loadBalancerIP 10.0.0.3 belongs to service other/1: use another address; 1: 10.0.0.3"
	if got := describe(services, planOwn(services, nil, "10.0.0.1-10.0.0.3", reservations{}, time.Now())); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func TestPlanOwnPerFamily(t *testing.T) {
	services := parse(t, "{ipFamilies: [IPv6, IPv4]} = 10.0.0.2; {ipFamilies: [IPv4, IPv6], loadBalancerIP: 'fd00::1'}; "+
		"{} = fd00::3; {loadBalancerIP: 'fd00::3'}; {ipFamilies: [IPv4, IPv6]} @ metallb.io/loadBalancerIPs=fd00::3, 10.0.0.6")
	want := "0: fd00::2 10.0.0.2; 1: 10.0.0.1 fd00::1; 2: 10.0.0.3; 3: ! spec.loadBalancerIP fd00::3 does not match spec.ipFamilies; " +
		"4: 10.0.0.6 fd00::3"
	if got := describe(services, planOwn(services, nil, "10.0.0.0/29,fd00::/126", reservations{}, time.Now())); got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

// TestUsable checks which nodes receive traffic from outside.
func TestUsable(t *testing.T) {
	newNode := func(name string, ready corev1.ConditionStatus, change func(*corev1.Node)) *corev1.Node {
		n := &corev1.Node{}
		n.Name, n.Annotations = name, map[string]string{"wherry.dev/ports-in-use": "22/TCP,53/UDP"}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
		n.Status.Addresses = []corev1.NodeAddress{
			{Type: corev1.NodeHostName, Address: name}, {Type: corev1.NodeInternalIP, Address: "10.0.0.1"},
			{Type: corev1.NodeInternalIP, Address: "fd00::1"},
		}
		if change != nil {
			change(n)
		}
		return n
	}
	now := metav1.NewTime(time.Unix(1, 0))
	got := usable([]*corev1.Node{
		newNode("good", corev1.ConditionTrue, nil), newNode("lost", corev1.ConditionUnknown, nil),
		newNode("leaving", corev1.ConditionTrue, func(n *corev1.Node) { n.DeletionTimestamp = &now }),
		newNode("excluded", corev1.ConditionTrue, func(n *corev1.Node) {
			n.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
		}),
		newNode("new", corev1.ConditionTrue, func(n *corev1.Node) { n.Status.Addresses = nil }),
	})
	if text := fmt.Sprint(got); text != "[{good [10.0.0.1 fd00::1] [22/TCP 53/UDP]}]" {
		t.Errorf("usable nodes: %s", text)
	}
}
