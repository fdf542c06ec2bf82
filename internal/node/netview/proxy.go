package netview

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// Proxy returns the configuration of the service rules. Local has the ranges and addresses that
// only the node knows; they are copied unchanged.
func (v *View) Proxy(local svcproxy.Config) svcproxy.Config {
	cfg := local
	cfg.ControlPlane = v.slices.controlPlane(local.ControlPlane)
	cfg.HostPorts = v.pods.hostPorts()
	v.rules.update(&cfg)
	return cfg
}

// labelProxyName leaves a service to another implementation.
const labelProxyName = "service.kubernetes.io/service-proxy-name"

// proxied reports whether nodes have rules for a service.
func proxied(s *corev1.Service) bool {
	_, other := s.Labels[labelProxyName]
	_, headless := s.Labels[corev1.IsHeadlessService]
	hasClusterIP := s.Spec.Type != corev1.ServiceTypeExternalName && s.Spec.ClusterIP != corev1.ClusterIPNone && s.Spec.ClusterIP != ""
	return hasClusterIP && !other && !headless
}

func compare(a, b Name) int { return strings.Compare(a.String(), b.String()) }

// assignedPorts returns the ports in the status of a service's load balancer. Some load balancers list no ports.
func assignedPorts(s *corev1.Service) map[corev1.PortStatus]bool {
	if len(s.Status.LoadBalancer.Ingress) == 0 {
		return nil
	}
	out := map[corev1.PortStatus]bool{}
	for _, p := range s.Status.LoadBalancer.Ingress[0].Ports {
		out[corev1.PortStatus{Port: p.Port, Protocol: p.Protocol}] = true
	}
	return out
}

// isPending reports whether the load balancer has yet to assign a port. assigned is a result of assignedPorts.
func isPending(p corev1.ServicePort, assigned map[corev1.PortStatus]bool) bool {
	return len(assigned) > 0 && !assigned[corev1.PortStatus{Port: p.Port, Protocol: p.Protocol}]
}

func protocol(p corev1.Protocol) svcproxy.Protocol {
	switch p {
	case corev1.ProtocolUDP:
		return svcproxy.UDP
	case corev1.ProtocolSCTP:
		return svcproxy.SCTP
	}
	return svcproxy.TCP
}

// balancerAddresses returns the addresses of a service's load balancer that nodes translate.
func balancerAddresses(s *corev1.Service) []netip.Addr {
	if s.DeletionTimestamp != nil { // a finalizer can preserve the status, although the addresses are free for other services
		return nil
	}
	var out []netip.Addr
	for _, in := range s.Status.LoadBalancer.Ingress {
		if in.IPMode == nil || *in.IPMode == corev1.LoadBalancerIPModeVIP {
			out = append(out, addresses([]string{in.IP})...)
		}
	}
	return out
}

// servicePort returns a service port with its endpoints. near collects the preferred endpoints.
func servicePort(parts []slicePort, p corev1.ServicePort, near hints) svcproxy.Port {
	var ready, serving []netip.AddrPort
	for _, s := range parts {
		for _, e := range s.endpoints {
			if len(e.Addresses) == 0 {
				continue
			}
			a, err := netip.ParseAddr(e.Addresses[0])
			if err != nil {
				continue
			}
			ap := netip.AddrPortFrom(a, s.number)
			c := e.Conditions
			switch {
			case ptr.Deref(c.Ready, true):
				ready = append(ready, ap)
				near.add(ap, e.Hints)
			case ptr.Deref(c.Serving, true) && ptr.Deref(c.Terminating, false):
				serving = append(serving, ap)
			}
		}
	}
	return svcproxy.Port{
		Protocol: protocol(p.Protocol), Port: uint16(p.Port), NodePort: uint16(p.NodePort),
		Endpoints: unique(ready), Preferred: unique(near.preferred()), Terminating: unique(serving),
	}
}

// unique sorts endpoints and removes duplicates. An endpoint that moves between slices is briefly in both.
func unique(list []netip.AddrPort) []netip.AddrPort {
	slices.SortFunc(list, netip.AddrPort.Compare)
	return slices.Compact(list)
}

// portKey identifies a port of a service in the service's slices.
type portKey struct {
	name     string
	protocol corev1.Protocol
}

// slicePort has the endpoints of a slice, and their number for a port of the service.
type slicePort struct {
	endpoints []discoveryv1.Endpoint
	number    uint16
}

// byPort returns the endpoints of each port of a service.
func byPort(parts []*discoveryv1.EndpointSlice) map[portKey][]slicePort {
	out := map[portKey][]slicePort{}
	for _, s := range parts {
		if _, headless := s.Labels[corev1.IsHeadlessService]; headless { // as in kube-proxy, such a slice is only for DNS
			continue
		}
		for _, p := range s.Ports {
			if p.Port != nil && s.AddressType != discoveryv1.AddressTypeFQDN {
				key := portKey{ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, corev1.ProtocolTCP)}
				out[key] = append(out[key], slicePort{s.Endpoints, uint16(*p.Port)})
			}
		}
	}
	return out
}
