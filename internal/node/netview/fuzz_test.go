package netview

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/network/netpolicy"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/testkit"
)

// choices turns a fuzzer's bytes into objects. After the last byte, every choice is the first.
type choices struct{ bytes.Reader }

func (c *choices) below(n int) int {
	b, _ := c.ReadByte() // 0 at the end
	return int(b) % n
}

func oneOf[T any](c *choices, list ...T) T { return list[c.below(len(list))] }

// several returns a list that is mostly short, and sometimes long.
func several[T any](c *choices, generate func() T) (out []T) {
	for n := oneOf(c, 0, 1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 4, 4, 5, 45, 250); n > 0 && c.Len() > 0; n-- {
		out = append(out, generate())
	}
	return out
}

func (c *choices) address() string {
	n := c.below(256)
	return oneOf(c, fmt.Sprint("10.244.1.", n), fmt.Sprintf("10.%d.0.0", n), fmt.Sprintf("fd00:244::%x", n), fmt.Sprint("192.0.2.", n%4),
		fmt.Sprintf("%x00::", n), fmt.Sprint("::ffff:10.244.1.", n), fmt.Sprint("10.96.0.", n), "010.0.0.1", "10.0.0.1", "0.0.0.0", "::",
		"127.0.0.1", "255.255.255.255", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")
}

func (c *choices) cidr() string {
	a, bits := c.address(), 32
	if strings.Contains(a, ":") {
		bits = 128
	}
	return fmt.Sprint(a, "/", oneOf(c, bits, bits-1, 0, c.below(bits+1)))
}

func (c *choices) port() int32 { return oneOf(c, 80, 1, 65535, int32(1+c.below(256))) }

func (c *choices) protocol() corev1.Protocol {
	return oneOf(c, corev1.ProtocolTCP, corev1.ProtocolUDP, corev1.ProtocolSCTP)
}

func (c *choices) meta() metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: oneOf(c, "a", strings.Repeat("b", 63)),
		Name: oneOf(c, "x", "x-0", "x-0-ports", strings.Repeat("y", 253))}
}

func (c *choices) policy() *networkingv1.NetworkPolicy {
	peer := func() networkingv1.NetworkPolicyPeer {
		return networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: c.cidr(), Except: several(c, c.cidr)}}
	}
	port := func() networkingv1.NetworkPolicyPort {
		a, b := c.port(), c.port()
		p := oneOf(c, networkingv1.NetworkPolicyPort{}, networkingv1.NetworkPolicyPort{Port: ptr.To(intstr.FromString("http"))},
			networkingv1.NetworkPolicyPort{Port: ptr.To(intstr.FromInt32(a))},
			networkingv1.NetworkPolicyPort{Port: ptr.To(intstr.FromInt32(min(a, b))), EndPort: ptr.To(max(a, b))})
		p.Protocol = ptr.To(c.protocol())
		return p
	}
	both := []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress}
	return &networkingv1.NetworkPolicy{ObjectMeta: c.meta(), Spec: networkingv1.NetworkPolicySpec{
		PolicyTypes: oneOf(c, both, both[:1], both[1:]),
		Ingress: several(c, func() networkingv1.NetworkPolicyIngressRule {
			return networkingv1.NetworkPolicyIngressRule{Ports: several(c, port), From: several(c, peer)}
		}),
		Egress: several(c, func() networkingv1.NetworkPolicyEgressRule {
			return networkingv1.NetworkPolicyEgressRule{Ports: several(c, port), To: several(c, peer)}
		}),
	}}
}

func (c *choices) service() (*corev1.Service, *discoveryv1.EndpointSlice) {
	n := c.below(4)
	s := &corev1.Service{ObjectMeta: c.meta(), Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, ClusterIP: fmt.Sprint("10.96.0.", n),
		ClusterIPs:            []string{fmt.Sprint("10.96.0.", n), fmt.Sprint("fd00:96::", n)}[:1+c.below(2)],
		ExternalTrafficPolicy: oneOf(c, "", corev1.ServiceExternalTrafficPolicyLocal),
		InternalTrafficPolicy: oneOf(c, nil, ptr.To(corev1.ServiceInternalTrafficPolicyLocal)),
		SessionAffinity:       oneOf(c, "", corev1.ServiceAffinityClientIP),
		SessionAffinityConfig: &corev1.SessionAffinityConfig{
			ClientIP: &corev1.ClientIPConfig{TimeoutSeconds: ptr.To(oneOf[int32](c, 1, 86400))},
		},
	}}
	part := &discoveryv1.EndpointSlice{ObjectMeta: c.meta()}
	part.Namespace, part.Labels = s.Namespace, map[string]string{discoveryv1.LabelServiceName: s.Name}
	s.Spec.Ports = several(c, func() corev1.ServicePort {
		p := corev1.ServicePort{Name: fmt.Sprint("p", len(part.Ports)), Protocol: c.protocol(), Port: c.port(),
			NodePort: oneOf(c, 0, c.port())}
		part.Ports = append(part.Ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: ptr.To(oneOf(c, c.port(), 0))})
		return p
	})
	part.Endpoints = several(c, func() discoveryv1.Endpoint {
		return discoveryv1.Endpoint{Addresses: []string{c.address()},
			Conditions: discoveryv1.EndpointConditions{Ready: oneOf(c, nil, ptr.To(false)), Terminating: oneOf(c, nil, ptr.To(true))}}
	})
	s.Spec.ExternalIPs = several(c, c.address)
	s.Status.LoadBalancer.Ingress = several(c, func() corev1.LoadBalancerIngress { return corev1.LoadBalancerIngress{IP: c.address()} })
	s.Spec.LoadBalancerSourceRanges = several(c, c.cidr)
	return s, part
}

// fuzzKernel runs a fuzz target in which change modifies a view several times. After each change, the kernel must accept
// the rules of every object.
func fuzzKernel(f *testing.F, change func(*choices, *View)) {
	ns := testkit.ScratchNetNS(f).Path
	policies, err := netpolicy.Open(ns)
	if err != nil {
		f.Fatal(err)
	}
	defer policies.Close()
	proxy, err := svcproxy.Open(f.Context(), svcproxy.Options{NetNS: ns})
	if err != nil {
		f.Fatal(err)
	}
	defer proxy.Close()
	for i := range 12 {
		seed := make([]byte, 100+100*i)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(seed) // never fails
		f.Add(seed)
	}
	local := svcproxy.Config{
		ServiceCIDRs:  parsePrefixes([]string{"10.96.0.0/16", "fd00:96::/112"}),
		LocalPodCIDRs: parsePrefixes([]string{"10.244.1.0/24", "fd00:244::/64"}), NodeAddresses: addresses([]string{"10.0.0.1", "fd00::1"}),
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		v, c, attached := New("n1"), &choices{}, map[string][]netip.Addr{}
		for i, namespace := range []string{"a", strings.Repeat("b", 63)} {
			ports := []corev1.ContainerPort{{Name: "http", Protocol: corev1.ProtocolTCP, ContainerPort: 80}}
			v.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "p", UID: types.UID(namespace)},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: ports}}}})
			attached[namespace] = addresses([]string{fmt.Sprint("10.244.1.", 1+i), fmt.Sprint("fd00:244::", 1+i)})
		}
		c.Reset(data)
		for n := 0; n < 6 && c.Len() > 0; n++ {
			change(c, v)
			if err := policies.Apply(t.Context(), v.Policies(attached)); err != nil {
				t.Fatal(err)
			}
			if err := proxy.Apply(t.Context(), v.Proxy(local)); err != nil {
				t.Fatal(err)
			}
			if text := fmt.Sprint(policies.Closed(), proxy.Problems()); strings.Contains(text, "the kernel refuses") {
				t.Fatal(text)
			}
		}
	})
}

func FuzzPolicies(f *testing.F) { fuzzKernel(f, func(c *choices, v *View) { v.Put(c.policy()) }) }

func FuzzServices(f *testing.F) {
	fuzzKernel(f, func(c *choices, v *View) {
		s, part := c.service()
		v.Put(s)
		v.Put(part)
	})
}
