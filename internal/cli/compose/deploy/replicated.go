package deploy

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// clusterSettings returns the cluster's settings, and reports whether their ConfigMap exists.
func (p *Project) clusterSettings(ctx context.Context) (settings.Settings, bool, error) {
	stored, err := optional(p.Kube.CoreV1().ConfigMaps(settings.Key.Namespace).Get(ctx, settings.Key.Name, metav1.GetOptions{}))
	return settings.Of(cmp.Or(stored, &corev1.ConfigMap{})), stored != nil, err
}

// checkSwitch refuses to change --replicated for only some of the services, because the record has a single value.
func (p *preflight) checkSwitch() {
	switches := p.replicated() != p.record.Replicated
	partial := p.options.NoRecreate || len(p.options.Services) > 0
	if switches && partial && len(p.workloads) > 0 {
		p.found.refuse("--replicated applies to the whole project: name no services, and leave --no-recreate out")
	}
}

// checkReplicated refuses a claim of a replicated project that would keep the project on a single node.
func (p *dataPlan) checkReplicated(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	pv, err := volumeOf(ctx, p.Kube, claim)
	switch {
	case err != nil:
		return err
	case pv == nil && claims.ClassOf(claim) == claims.LocalClass:
		p.found.refuse("claim %s has no volume yet, and would get a single copy: remove it with `wherry -n %s delete pvc %[1]s`, "+
			"and pass --empty=%[1]s", claim.Name, p.Namespace)
	case pv != nil && claims.LocalNode(pv) != "" && !claims.Replicated(pv):
		p.found.refuse("claim %s has a single copy, on node %s: run `wherry compose down` and "+
			"`wherry -n %s volume replicate %[1]s` first", claim.Name, claims.LocalNode(pv), p.Namespace)
	}
	return nil
}

// checkHolders refuses new replicated claims unless two nodes can hold their bytes.
func (p *dataPlan) checkHolders(needed int64, used map[string]int64) {
	var reasons []string
	for _, n := range p.site.candidates {
		why := claims.ReplicaRefusal(n)
		if room, known := claims.LocalRoom(n, used[n.Name]); why == "" && known && room < needed {
			why = fmt.Sprintf("only %v are left for volumes: let the claims start smaller with --size, or free space there", quantity(room))
		}
		if why != "" {
			reasons = append(reasons, "node "+n.Name+": "+why)
		}
	}
	switch able := len(p.site.candidates) - len(reasons); {
	case len(p.site.candidates) < 2:
		p.found.refuse("replicated claims need two ready nodes with the architecture %s, and there is only %s: add a node, "+
			"or pass --replicated=false", p.site.node.Status.NodeInfo.Architecture, p.site.node.Name)
	case able < 2:
		p.found.refuse("replicated claims need two nodes that can hold %v; %s", quantity(needed), strings.Join(reasons, "; "))
	case len(reasons) > 0 && strings.HasPrefix(reasons[0], "node "+p.site.node.Name+":"):
		p.found.refuse("%s; or choose another node with --node", reasons[0])
	}
}

func isLoadBalancer(s *corev1.Service) bool { return s.Spec.Type == corev1.ServiceTypeLoadBalancer }

// balancedPorts returns the ports that the selected services publish by load balancers.
func (p *portCheck) balancedPorts() []publishedPort {
	var ports []publishedPort
	for _, w := range p.services.result.Workloads {
		for _, o := range w.Support {
			if s, ok := o.(*corev1.Service); ok && isLoadBalancer(s) && !p.runsOneOff(w) {
				for _, port := range s.Spec.Ports {
					onNodes := corev1.ContainerPort{HostPort: port.Port, Protocol: port.Protocol}
					ports = append(ports, publishedPort{onNodes, w.Services[0].Name})
				}
			}
		}
	}
	return ports
}

// checkLoadBalancers checks the ports that the project's load balancers need on the nodes.
func (p *portCheck) checkLoadBalancers(ctx context.Context) error {
	ports := p.balancedPorts()
	if len(ports) == 0 || p.site.addressPool || p.site.foreignBalancers {
		return nil
	}
	p.found.warn("the published ports are open on all nodes' addresses; for an address that survives its machine, " +
		"set load-balancer-addresses in the cluster's settings, and repeat this command")
	return p.checkServicePorts(ctx, ports)
}

// loadBalancers returns the addresses and ports of a replicated project's load balancers, by workload, in the format of `ps`.
func (p *Project) loadBalancers(services []corev1.Service) map[string][]string {
	all := map[string][]string{}
	for i := range services {
		service := &services[i]
		if !p.scope.owns(service) || !isLoadBalancer(service) {
			continue
		}
		at := slices.Clone(service.Status.LoadBalancer.Ingress)
		if len(at) == 0 {
			at = append(at, corev1.LoadBalancerIngress{Hostname: "<pending>"})
		}
		name := service.Labels[projects.ServiceLabel]
		for _, port := range service.Spec.Ports {
			for _, a := range at {
				from := net.JoinHostPort(cmp.Or(a.IP, a.Hostname), strconv.Itoa(int(port.Port)))
				to := port.TargetPort.String() + "/" + strings.ToLower(string(port.Protocol))
				all[name] = append(all[name], from+"->"+to)
			}
		}
	}
	return all
}
