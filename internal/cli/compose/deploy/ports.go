package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/routing"
)

func hostPorts(spec *corev1.PodSpec) []corev1.ContainerPort {
	var ports []corev1.ContainerPort
	for _, c := range containers(spec) {
		ports = append(ports, filter.Slice(c.Ports, func(port corev1.ContainerPort) bool { return port.HostPort != 0 })...)
	}
	return ports
}

// publishedPort is a host port of a new pod.
type publishedPort struct {
	corev1.ContainerPort
	service string
}

func (p publishedPort) conflictsWithAny(taken []corev1.ContainerPort) bool {
	return slices.ContainsFunc(taken, func(other corev1.ContainerPort) bool { return translate.PortsConflict(p.ContainerPort, other) })
}

// portCheck finds the published ports that the node cannot serve.
type portCheck struct {
	*request
	found    *findings
	site     *sitePlan
	services *servicePlan
	changes  *objectPlan
}

func (p *portCheck) refusePort(port publishedPort, owner, remedy string) {
	p.found.refuse("services.%s.ports: port %d of node %s is already allocated to %s; %s",
		port.service, port.HostPort, p.site.node.Name, owner, remedy)
}

// checkHostPorts refuses the ports that the node would not serve, because a pod that is going to stay, a Service or a
// program has them.
func (p *portCheck) checkHostPorts(ctx context.Context, templates []*workload) error {
	var ports []publishedPort
	for _, w := range templates {
		for _, port := range hostPorts(&w.template.Spec) {
			ports = append(ports, publishedPort{port, w.Services[0].Name})
		}
	}
	if len(ports) == 0 {
		return nil
	}
	if err := p.checkServicePorts(ctx, ports); err != nil {
		return err
	}
	list, err := p.Kube.CoreV1().Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + p.site.node.Name})
	if err != nil {
		return err
	}
	// The node reports the ports of programs and of pods alike, and without their addresses.
	unexplained := filter.Slice(ports, func(port publishedPort) bool { return translate.OnAllAddresses(port.ContainerPort) })
	for i := range list.Items {
		pod := &list.Items[i]
		taken := hostPorts(&pod.Spec)
		own := pod.Namespace == p.Namespace && p.scope.owns(pod)
		stays := !own || p.scope.isOneOff(pod) || slices.ContainsFunc(p.changes.retained, func(w *workload) bool { return w.controls(pod) })
		unexplained = filter.Slice(unexplained, func(port publishedPort) bool {
			mayFreeAnyPort := !stays && pod.Spec.HostNetwork // such a pod need not declare its ports
			return !port.conflictsWithAny(taken) && !mayFreeAnyPort
		})
		for _, port := range ports {
			if stays && podstate.Active(pod) && port.conflictsWithAny(taken) {
				p.refusePort(port, holderOf(pod), "publish another port")
			}
		}
	}
	return p.checkProgramPorts(ctx, unexplained)
}

// checkServicePorts refuses node ports, and the ports of load balancers on the node's addresses.
func (p *portCheck) checkServicePorts(ctx context.Context, ports []publishedPort) error {
	list, err := p.Kube.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		s := &list.Items[i]
		if s.Namespace == p.Namespace && p.scope.owns(s) { // the translation checks the project's own ports
			continue
		}
		taken := p.portsOnNode(s)
		for _, port := range ports {
			switch {
			case !port.conflictsWithAny(taken):
			case s.Namespace == routing.Namespace:
				p.refusePort(port, "the cluster's ingress", "publish another port, or give the service a name with x-wherry-https")
			default:
				p.refusePort(port, "Service "+s.Namespace+"/"+s.Name, "publish another port")
			}
		}
	}
	return nil
}

func (p *portCheck) portsOnNode(s *corev1.Service) []corev1.ContainerPort {
	var taken []corev1.ContainerPort
	for _, port := range s.Spec.Ports {
		taken = append(taken, corev1.ContainerPort{HostPort: port.NodePort, Protocol: port.Protocol})
		for _, at := range s.Status.LoadBalancer.Ingress {
			if slices.ContainsFunc(p.site.node.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == at.IP }) {
				taken = append(taken, corev1.ContainerPort{HostIP: at.IP, HostPort: port.Port, Protocol: port.Protocol})
			}
		}
	}
	return taken
}

// checkProgramPorts refuses the ports that the node still reports as used after PortWait.
func (p *portCheck) checkProgramPorts(ctx context.Context, ports []publishedPort) error {
	usedOn := func(n *corev1.Node) []publishedPort {
		used := strings.Split(n.Annotations[assignment.PortsInUse], ",")
		return filter.Slice(ports, func(port publishedPort) bool {
			return slices.Contains(used, fmt.Sprintf("%d/%s", port.HostPort, cmp.Or(port.Protocol, corev1.ProtocolTCP)))
		})
	}
	busy := usedOn(p.site.node)
	if len(busy) == 0 {
		return nil
	}
	progress := p.Progress(fmt.Sprintf("waiting for port %d to become free", busy[0].HostPort))
	defer progress.Done()
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: time.Second}
	for began := time.Now(); len(busy) > 0 && time.Since(began) < p.PortWait; {
		if err := retry.Wait(ctx); err != nil {
			return err
		}
		node, err := p.Kube.CoreV1().Nodes().Get(ctx, p.site.node.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		busy = usedOn(node)
	}
	for _, port := range busy {
		p.refusePort(port, "a program of the node", "stop the program, which `ss -ltup` names there, or publish another port")
	}
	return nil
}

// holderOf names a pod that has a port, as its own user knows it.
func holderOf(pod *corev1.Pod) string {
	return report.Name(&wherryv1.Subject{
		Kind:      "Pod",
		Namespace: pod.Namespace,
		Name:      pod.Name,
		Project:   pod.Labels[projects.ProjectLabel],
		Service:   pod.Labels[projects.ServiceLabel],
	})
}
