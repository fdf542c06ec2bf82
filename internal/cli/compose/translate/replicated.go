package translate

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// lostSeconds is how long a pod without data stays on a lost node. A pod with replicated claims moves after the same time.
const lostSeconds = 5

// onEveryNode has the host paths that a replicated project may read, because they do not tie it to a machine.
var onEveryNode = []string{"/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"}

// chooseNodes ties the pod to the project's node. A replicated pod only prefers that node: services that share claims thus
// begin together, and their claims get the same primary.
func (p *pod) chooseNodes() {
	f := p.opts
	if f.Replicated && f.Architecture != "" { // the images were chosen or built for it
		p.spec.NodeSelector[corev1.LabelArchStable] = f.Architecture
	}
	switch {
	case f.Node == "":
	case f.Replicated:
		node := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{f.Node}}
		term := corev1.PreferredSchedulingTerm{Weight: 100}
		term.Preference.MatchExpressions = append(term.Preference.MatchExpressions, node)
		p.spec.Affinity = &corev1.Affinity{
			NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{term}},
		}
	default:
		p.spec.NodeSelector[corev1.LabelHostname] = f.Node
	}
}

// PreferredNode returns the project's node if the pod belongs to a replicated project, or "".
func PreferredNode(spec *corev1.PodSpec) string {
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return ""
	}
	for _, term := range spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
		for _, r := range term.Preference.MatchExpressions {
			if r.Key == corev1.LabelHostname && len(r.Values) == 1 {
				return r.Values[0]
			}
		}
	}
	return ""
}

// leavesLostNode reports whether the pod may be replaced while it may still run on a lost node. A pod with data may not: it
// moves when its claims have moved.
func (p *pod) leavesLostNode() bool { return p.opts.Replicated && !HasData(p.spec) }

// HasData reports whether a pod of a replicated project has data that outlive the pod.
func HasData(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.NFS != nil })
}

// allowFailover prepares the complete pod of a replicated project for other nodes.
func (p *pod) allowFailover() {
	if !p.opts.Replicated {
		return
	}
	if p.leavesLostNode() {
		p.spec.Tolerations = append(p.spec.Tolerations, corev1.Toleration{
			Key:               corev1.TaintNodeUnreachable,
			Operator:          corev1.TolerationOpExists,
			Effect:            corev1.TaintEffectNoExecute,
			TolerationSeconds: new(int64(lostSeconds)),
		})
	}
	for _, s := range p.members {
		if len(s.Devices) > 0 {
			p.about(s.Name).warn("devices", "the service may move to a node that lacks the devices", "")
		}
	}
	if p.spec.HostNetwork {
		p.about(p.members[0].Name).warn("network_mode", "the service's address changes when it moves to another node", "publish its ports")
	}
}

// refuseHostPaths refuses the mounts that a replicated project could not take to another node.
func (t *translation) refuseHostPaths() {
	for _, m := range t.out.Mounts {
		worksOnAnyNode := m.ReadOnly && slices.Contains(onEveryNode, m.HostPath)
		if !t.opts.Replicated || m.Place != OnNode || worksOnAnyNode {
			continue
		}
		remedy := "remove the volume's driver_opts"
		if m.Source != "" {
			remedy = "turn it into a claim with --copy " + ShellLine(m.Source) + ", or remove the mount"
		}
		t.about(m.Service).refuse("volumes", m.HostPath+" is a path of a single node, but the project is replicated", remedy)
	}
}

// balanced reports whether a load balancer publishes a port, instead of a host port.
func (p *pod) balanced(port corev1.ContainerPort) bool {
	return p.opts.Replicated && port.HostIP == ""
}

// checkHostAddress checks a port of a replicated project that is published on a single address.
func (p *pod) checkHostAddress(r reporter, port corev1.ContainerPort) {
	switch {
	case !p.opts.Replicated || port.HostIP == "":
	case net.ParseIP(port.HostIP).IsLoopback(): // a load balancer would open the port to the network
		r.warn("ports", "a port on "+port.HostIP+" is open only on the node that runs the service", "")
	default:
		r.refuse("ports", port.HostIP+" is the address of a single node, but the project is replicated", "remove the address")
	}
}

// addLoadBalancer publishes ports by a Service. As in Docker, the ports are open before the service is healthy.
func (p *pod) addLoadBalancer(ports []corev1.ContainerPort) {
	if len(ports) == 0 {
		return
	}
	service := &corev1.Service{
		TypeMeta:   core("Service"),
		ObjectMeta: p.objectMeta(p.names.Take(p.name+"-published", "//"+p.name)),
		Spec: corev1.ServiceSpec{
			Type:                          corev1.ServiceTypeLoadBalancer,
			Selector:                      p.selector(),
			PublishNotReadyAddresses:      true,
			AllocateLoadBalancerNodePorts: new(false),
			// Without an address of its own, the service must be reachable through every node.
			ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyCluster,
		},
	}
	if p.opts.AddressPool { // the service sees its clients' addresses, as in Docker
		service.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
	}
	for _, port := range ports {
		protocol := cmp.Or(port.Protocol, corev1.ProtocolTCP)
		service.Spec.Ports = append(service.Spec.Ports, corev1.ServicePort{
			Name:       fmt.Sprint(strings.ToLower(string(protocol)), "-", port.HostPort),
			Protocol:   protocol,
			Port:       port.HostPort,
			TargetPort: intstr.FromInt32(port.ContainerPort),
		})
	}
	p.support = append(p.support, service)
}
