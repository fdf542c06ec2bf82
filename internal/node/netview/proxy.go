package netview

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// Proxy returns the configuration of the service rules. Local has the ranges and addresses that
// only the node knows; they are copied unchanged.
func (v *View) Proxy(local svcproxy.Config) svcproxy.Config {
	cfg := local
	if v.peers == nil {
		v.peers = v.nodes.peerAddresses()
		for n, s := range v.services.byName { // the nodes and the settings decide which external IPs are allowed
			if len(s.Spec.ExternalIPs) > 0 {
				v.outdated[n] = true
			}
		}
	}
	cfg.Peers = v.peers
	cfg.ControlPlane = v.slices.controlPlane(local.ControlPlane)
	v.render()
	cfg.Services = v.rendered
	cfg.HostPorts = v.pods.hostPorts()
	if v.balancing == nil {
		v.balancing = &balancing{checks: v.healthChecks(&cfg), addresses: v.poolAddresses()}
	}
	cfg.HealthChecks = v.balancing.checks
	return cfg
}

// render brings rendered up to date.
func (v *View) render() {
	for n := range v.outdated {
		delete(v.oversize, n)
		if v.services.byName[n] != nil && v.slices.oversized(v.services.byName[n]) {
			v.oversize[n] = true
		}
		if s := v.services.byName[n]; s != nil && proxied(s) {
			v.rendered = v.rendered.With(v.service(s))
		} else {
			v.rendered = v.rendered.Without(n.String())
		}
	}
	v.outdated = map[Name]bool{} // a cleared map would keep its size, and be slow to range over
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

// healthChecks counts the ready endpoints on this node for each service with a healthCheckNodePort.
func (v *View) healthChecks(cfg *svcproxy.Config) (out []svcproxy.HealthCheck) {
	for _, n := range slices.SortedFunc(maps.Keys(v.services.balancers), compare) {
		port := v.services.balancers[n].Spec.HealthCheckNodePort
		s := v.rendered.Get(n.String())
		if port == 0 || len(s.ClusterIPs) == 0 {
			continue
		}
		local := map[netip.Addr]bool{}
		for _, p := range s.Ports {
			for _, e := range p.Endpoints {
				if cfg.Local(e) && e.Addr().Is4() == s.ClusterIPs[0].Is4() {
					local[e.Addr()] = true
				}
			}
		}
		out = append(out, svcproxy.HealthCheck{Service: s.Name, Port: uint16(port), Endpoints: len(local)})
	}
	return out
}

func compare(a, b Name) int { return strings.Compare(a.String(), b.String()) }

func (v *View) service(s *corev1.Service) svcproxy.Service {
	out := svcproxy.Service{
		Name: s.Namespace + "/" + s.Name, Created: s.CreationTimestamp.Unix(), ClusterIPs: addresses(s.Spec.ClusterIPs),
		BalancerIPs:   balancerAddresses(s),
		InternalLocal: s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal,
		ExternalLocal: s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal,
	}
	if len(out.ClusterIPs) == 0 {
		out.ClusterIPs = addresses([]string{s.Spec.ClusterIP})
	}
	out.ExternalIPs, out.Omitted = v.externalIPs(s)
	if s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		seconds := corev1.DefaultClientIPServiceAffinitySeconds
		if c := s.Spec.SessionAffinityConfig; c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
			seconds = *c.ClientIP.TimeoutSeconds
		}
		out.Affinity = time.Duration(seconds) * time.Second
	}
	parts := byPort(v.slices.usable(s))
	assigned := assignedPorts(s)
	for _, p := range s.Spec.Ports {
		port := servicePort(parts[portKey{p.Name, p.Protocol}], p, v.nodes.newHints())
		port.Pending = len(assigned) > 0 && !assigned[corev1.PortStatus{Port: p.Port, Protocol: p.Protocol}]
		out.Ports = append(out.Ports, port)
	}
	return out
}

// externalIPs returns the external IPs that a service may use, and why it may not use the others.
func (v *View) externalIPs(s *corev1.Service) (allowed []netip.Addr, refused []string) {
	for _, a := range addresses(s.Spec.ExternalIPs) {
		why := v.settings.RefusesExternalIP(a)
		// An external IP diverts the traffic to that address, so it must be in the settings or belong to a node.
		if why == "" || v.isNodeAddress(a) {
			allowed = append(allowed, a)
		} else {
			refused = append(refused, "external IP "+a.String()+" is not served: it "+why)
		}
	}
	return allowed, refused
}

// isNodeAddress reports whether this node or another node has an address. peers must be up to date.
func (v *View) isNodeAddress(a netip.Addr) bool {
	if slices.Contains(v.peers, a) {
		return true
	}
	self := v.Self()
	return self != nil && slices.Contains(internalIPs(self), a)
}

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
