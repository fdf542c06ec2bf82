package netview

import (
	"net/netip"
	"slices"
	"sort"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
)

// podSet has the node's own pods.
type podSet map[Name]*corev1.Pod

// put adds or replaces one of the node's own pods, with the address that it has on the node,
// and reports whether that affects host ports.
func (c podSet) put(p *corev1.Pod) bool {
	n := Name{p.Namespace, p.Name}
	old := c[n]
	c[n] = p
	hadHostPorts := old != nil && hasHostPorts(old)
	return hadHostPorts || hasHostPorts(p)
}

// delete removes one of the node's own pods and reports whether that affects host ports.
func (c podSet) delete(namespace, name string) bool {
	n := Name{namespace, name}
	old := c[n]
	delete(c, n)
	return old != nil && hasHostPorts(old)
}

// hostPorts returns the host ports of the node's own pods.
func (c podSet) hostPorts() []svcproxy.HostPort {
	var out []svcproxy.HostPort
	for n, p := range c {
		own := addresses(podstate.Addresses(p))
		if p.Spec.HostNetwork || len(own) == 0 || podstate.Done(p) {
			continue
		}
		for _, container := range podspec.LongRunning(&p.Spec) {
			for _, port := range container.Ports {
				if port.HostPort == 0 {
					continue
				}
				h := svcproxy.HostPort{
					Name: n.Namespace + "/" + n.Name, Created: p.CreationTimestamp.Unix(), Protocol: protocol(port.Protocol),
					Port: uint16(port.HostPort),
				}
				targets := own
				if a, err := netip.ParseAddr(port.HostIP); err == nil {
					i := max(0, slices.IndexFunc(own, func(o netip.Addr) bool { return o.Is4() == a.Is4() }))
					targets = own[i : i+1]
					if !a.IsUnspecified() {
						h.Address = a
					}
				}
				for _, ip := range targets {
					h.Endpoint = netip.AddrPortFrom(ip, uint16(port.ContainerPort))
					out = append(out, h)
				}
			}
		}
	}
	sort.SliceStable(out, func(i, j int) bool {
		if out[i].Port != out[j].Port {
			return out[i].Port < out[j].Port
		}
		return out[i].Name < out[j].Name
	})
	return out
}

func hasHostPorts(p *corev1.Pod) bool {
	for _, c := range podspec.LongRunning(&p.Spec) {
		for _, port := range c.Ports {
			if port.HostPort != 0 {
				return true
			}
		}
	}
	return false
}
