package podspec

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// HostPort is a port of the node that a pod uses.
type HostPort struct {
	IP       netip.Addr // the zero value means all addresses; 0.0.0.0 and :: all of one family
	Protocol corev1.Protocol
	Port     int32
}

// Conflicts reports whether two pods on one node cannot both have their port.
func (p HostPort) Conflicts(q HostPort) bool {
	if p.Port != q.Port || p.Protocol != q.Protocol {
		return false
	}
	return covers(p.IP, q.IP) || covers(q.IP, p.IP)
}

// covers reports whether a port at address a is also served at b.
func covers(a, b netip.Addr) bool {
	switch {
	case !a.IsValid(): // every address of both families
		return true
	case a.IsUnspecified(): // every address of its family
		return a.Is4() == b.Is4()
	}
	return a == b
}

// HostPorts returns the host ports of a pod's long-running containers.
func HostPorts(s *corev1.PodSpec) []HostPort {
	var out []HostPort
	of := func(c *corev1.Container) {
		for _, p := range c.Ports {
			if p.HostPort == 0 {
				continue
			}
			ip, _ := netip.ParseAddr(p.HostIP) // the zero value if it is empty
			out = append(out, HostPort{ip.Unmap(), p.Protocol, p.HostPort})
		}
	}
	for i := range s.Containers {
		of(&s.Containers[i])
	}
	for i := range s.InitContainers {
		if Sidecar(&s.InitContainers[i]) {
			of(&s.InitContainers[i])
		}
	}
	return out
}
