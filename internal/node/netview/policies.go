package netview

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/network/netpolicy"
)

// selected is a pod of the node with an address of its own.
type selected struct {
	ports   func() podspec.NamedPorts
	address netip.Addr
}

// Policies returns the configuration of network policies. addresses maps the UIDs of attached pods to their
// addresses. In the policies that a node gets, all peers are blocks of addresses.
func (v *View) Policies(addresses map[string][]netip.Addr) netpolicy.Config {
	var cfg netpolicy.Config
	pods := map[netip.Addr]*netpolicy.Pod{}
	for _, n := range slices.SortedFunc(maps.Keys(v.policies), compare) {
		p := v.policies[n]
		name := n.Namespace + "/" + n.Name
		var applies []selected
		for _, pod := range v.pods {
			if pod.Namespace == p.Namespace && labelselector.Matches(&p.Spec.PodSelector, pod.Labels) {
				ports := sync.OnceValue(func() podspec.NamedPorts { return podspec.NamedPortsOf(&pod.Spec) })
				for _, a := range addresses[string(pod.UID)] {
					applies = append(applies, selected{ports, a})
				}
			}
		}
		for _, s := range applies {
			at := s.address
			if pods[at] == nil {
				pods[at] = &netpolicy.Pod{Address: at}
			}
			if slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
				pods[at].To = append(pods[at].To, name)
			}
			if slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
				pods[at].From = append(pods[at].From, name)
			}
		}
		if len(applies) == 0 {
			continue
		}
		out := netpolicy.Policy{Name: name}
		for _, r := range p.Spec.Ingress {
			out.To = append(out.To, policyRule(r.From, r.Ports, applies))
		}
		for _, r := range p.Spec.Egress {
			out.From = append(out.From, policyRule(r.To, r.Ports, nil))
		}
		cfg.Policies = append(cfg.Policies, out)
	}
	for _, n := range slices.SortedFunc(maps.Keys(pods), netip.Addr.Compare) {
		cfg.Pods = append(cfg.Pods, *pods[n])
	}
	cfg.Balancers = v.Balancers()
	return cfg
}

// Balancers returns the load balancers that accept only some clients, sorted by name.
func (v *View) Balancers() (out []netpolicy.Balancer) {
	v.rules.updateSecondary()
	for _, n := range slices.SortedFunc(maps.Keys(v.services.restricted), compare) {
		if s := v.services.restricted[n]; balancerPairs(s) <= maxPairs { // otherwise it has no endpoints
			b := balancer(s)
			b.Addresses = append(b.Addresses, v.rules.secondaryBalancerIPs(s)...)
			out = append(out, b)
		}
	}
	return out
}

// sourceRanges returns spec.loadBalancerSourceRanges or, without it, the ranges in the older annotation.
func sourceRanges(s *corev1.Service) []string {
	text := s.Annotations[corev1.AnnotationLoadBalancerSourceRangesKey]
	if len(s.Spec.LoadBalancerSourceRanges) > 0 || strings.TrimSpace(text) == "" {
		return s.Spec.LoadBalancerSourceRanges
	}
	return strings.Split(text, ",")
}

func balancer(s *corev1.Service) netpolicy.Balancer {
	b := netpolicy.Balancer{Name: s.Namespace + "/" + s.Name, Addresses: balancerAddresses(s)}
	for _, r := range sourceRanges(s) {
		b.Sources = append(b.Sources, parsePrefixes([]string{strings.TrimSpace(r)})...)
	}
	assigned := assignedPorts(s)
	for _, p := range s.Spec.Ports {
		if isPending(p, assigned) { // the port may belong to another service, or to a program of the node
			continue
		}
		b.Ports = append(b.Ports, netpolicy.Port{Protocol: uint8(protocol(p.Protocol)), First: uint16(p.Port), Last: uint16(p.Port)})
	}
	return b
}

// policyRule translates a rule. Named ports are resolved against the pods to which the policy applies.
func policyRule(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort, applies []selected) netpolicy.Rule {
	r := netpolicy.Rule{AnyPeer: len(peers) == 0, AnyPort: len(ports) == 0}
	for _, peer := range peers {
		if peer.IPBlock == nil {
			continue
		}
		for _, block := range parsePrefixes([]string{peer.IPBlock.CIDR}) {
			if block.IsSingleIP() && len(peer.IPBlock.Except) == 0 {
				r.Peers = append(r.Peers, block.Addr())
				continue
			}
			r.Blocks = append(r.Blocks, netpolicy.Block{Range: block, Except: parsePrefixes(peer.IPBlock.Except)})
		}
	}
	for _, p := range ports {
		proto := ptr.Deref(p.Protocol, corev1.ProtocolTCP)
		port := netpolicy.Port{Protocol: uint8(protocol(proto))}
		switch {
		case p.Port == nil:
		case p.Port.Type == intstr.String:
			port.Named = []netip.AddrPort{}
			for _, s := range applies {
				for _, n := range s.ports().Numbers(p.Port.StrVal, proto) {
					port.Named = append(port.Named, netip.AddrPortFrom(s.address, uint16(n)))
				}
			}
		default:
			port.First = uint16(p.Port.IntVal)
			port.Last = uint16(ptr.Deref(p.EndPort, p.Port.IntVal))
		}
		r.Ports = append(r.Ports, port)
	}
	return r
}
