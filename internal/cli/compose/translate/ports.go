package translate

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/base/filter"
)

const (
	// maxPorts limits the host ports of a project, since each is an entry of its pod.
	maxPorts = 4096
	// Ports that the file leaves to Docker are chosen from here up, above Linux's range of ephemeral ports.
	firstChosenPort = 61001
	lastPort        = 65535
)

// hostPort is a port that a pod has on the node.
type hostPort struct {
	corev1.ContainerPort
	pod *pod
}

func (h hostPort) conflicts(other hostPort) bool {
	return PortsConflict(h.ContainerPort, other.ContainerPort)
}

// PortsConflict reports whether a node cannot serve both host ports.
func PortsConflict(a, b corev1.ContainerPort) bool {
	if a.HostPort != b.HostPort || cmp.Or(a.Protocol, corev1.ProtocolTCP) != cmp.Or(b.Protocol, corev1.ProtocolTCP) {
		return false
	}
	return a.HostIP == b.HostIP || OnAllAddresses(a) || OnAllAddresses(b)
}

// OnAllAddresses reports whether a host port is not limited to a single address of its node.
func OnAllAddresses(p corev1.ContainerPort) bool {
	return p.HostIP == "" || net.ParseIP(p.HostIP).IsUnspecified()
}

// publishPorts gives the pods their host ports or load balancers: first the ports that the file names, and then chosen ports.
func publishPorts(t *translation, pods []*pod) {
	var wanted, taken []hostPort
	for _, p := range pods {
		wanted = append(wanted, p.wantedPorts()...)
	}
	if len(wanted) > maxPorts {
		t.about(wanted[maxPorts].pod.members[0].Name).refuse("ports", fmt.Sprintf("the project publishes more than %d ports", maxPorts),
			"use `network_mode: host`")
		return
	}
	for _, h := range filter.Slice(wanted, func(h hostPort) bool { return h.HostPort != 0 }) {
		i := slices.IndexFunc(taken, h.conflicts)
		switch {
		case i < 0:
			taken = append(taken, h)
		case taken[i].pod != h.pod || taken[i].ContainerPort.ContainerPort != h.ContainerPort.ContainerPort:
			t.about(h.pod.members[0].Name).refuse("ports",
				fmt.Sprintf("%s publishes the port %d already", taken[i].pod.members[0].Name, h.HostPort), "choose another port")
		case h.HostIP == "":
			taken[i] = h
		}
	}
	for _, h := range filter.Slice(wanted, func(h hostPort) bool { return h.HostPort == 0 }) {
		const count = lastPort - firstChosenPort + 1 // more than maxPorts
		n := crc32.ChecksumIEEE(fmt.Appendf(nil, "%s/%s/%d", t.opts.Namespace, h.pod.name, h.ContainerPort.ContainerPort)) % count
		for ; h.HostPort == 0 || slices.ContainsFunc(taken, h.conflicts); n++ {
			h.HostPort = firstChosenPort + int32(n%count)
		}
		taken = append(taken, h)
	}
	for _, p := range pods {
		// The node serves the host ports of regular containers. All containers of a pod have one network.
		c := &p.spec.Containers[0]
		var own []corev1.ContainerPort
		for _, h := range filter.Slice(taken, func(h hostPort) bool { return h.pod == p }) {
			own = append(own, h.ContainerPort)
		}
		c.Ports = append(c.Ports, filter.Slice(own, func(port corev1.ContainerPort) bool { return !p.balanced(port) })...)
		p.addLoadBalancer(filter.Slice(own, p.balanced))
		// Only the node reaches a port on its loopback address, and the node needs no rule.
		if open := filter.Slice(own, func(p corev1.ContainerPort) bool { return !net.ParseIP(p.HostIP).IsLoopback() }); len(open) > 0 {
			rule := networkingv1.NetworkPolicyIngressRule{Ports: ranges(open)}
			p.addPolicy("published", networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{rule}})
		}
	}
}

// wantedPorts returns the ports that the pod publishes. HostPort is 0 where any port will do.
func (p *pod) wantedPorts() []hostPort {
	for _, s := range p.members[1:] {
		if len(s.Ports) > 0 {
			p.about(s.Name).refuse("ports", "the service has no network of its own", "move the ports to "+p.members[0].Name)
		}
	}
	s := p.members[0]
	r := p.about(s.Name)
	var out []hostPort
	for _, config := range s.Ports {
		port, ok := parsePort(config)
		dockerChooses := port.HostPort == 0 || strings.Contains(config.Published, "-")
		switch {
		case p.spec.HostNetwork:
			r.warn("ports", "ignored, because all ports of the service are those of its node", "")
		case p.isolated:
			r.warn("ports", "ignored, because the service has no network that leads outside", "")
		case !ok:
			r.refuse("ports", fmt.Sprintf("%s:%d/%s is invalid", config.Published, config.Target, config.Protocol), "correct it")
		case p.balanced(port):
			out = append(out, hostPort{port, p})
		case p.replicas() > 1 && dockerChooses:
			r.warn("ports", "ignored, because replicas cannot have host ports", "give the service a name with "+httpsKey)
		case p.replicas() > 1:
			r.refuse("ports", "replicas cannot share the host port "+config.Published, "give the service a name with "+httpsKey)
		default:
			p.checkHostAddress(r, port)
			out = append(out, hostPort{port, p})
		}
	}
	return out
}

func parsePort(config types.ServicePortConfig) (corev1.ContainerPort, bool) {
	first, _, _ := strings.Cut(config.Published, "-")
	published, err := strconv.ParseUint(cmp.Or(first, "0"), 10, 16)
	port := corev1.ContainerPort{
		ContainerPort: int32(config.Target),
		HostPort:      int32(published),
		Protocol:      corev1.Protocol(strings.ToUpper(cmp.Or(config.Protocol, "tcp"))),
	}
	address, addressErr := netip.ParseAddr(cmp.Or(strings.Trim(config.HostIP, "[]"), "0.0.0.0"))
	if addressErr == nil && !address.IsUnspecified() {
		port.HostIP = address.String()
	}
	known := slices.Contains([]corev1.Protocol{corev1.ProtocolTCP, corev1.ProtocolUDP, corev1.ProtocolSCTP}, port.Protocol)
	parsed := err == nil && addressErr == nil
	inRange := config.Target > 0 && config.Target <= lastPort
	return port, parsed && known && inRange
}

// ranges returns the containers' ports for a policy, with adjacent ports as one range.
func ranges(ports []corev1.ContainerPort) []networkingv1.NetworkPolicyPort {
	ports = slices.SortedFunc(slices.Values(ports), func(a, b corev1.ContainerPort) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.ContainerPort, b.ContainerPort))
	})
	var out []networkingv1.NetworkPolicyPort
	for i, p := range ports {
		switch {
		case i == 0 || p.Protocol != ports[i-1].Protocol || p.ContainerPort > ports[i-1].ContainerPort+1:
			out = append(out, networkingv1.NetworkPolicyPort{Protocol: &p.Protocol, Port: new(intstr.FromInt32(p.ContainerPort))})
		case p.ContainerPort > ports[i-1].ContainerPort:
			out[len(out)-1].EndPort = &p.ContainerPort
		}
	}
	return out
}
