package netview

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/dns"
)

// networkKey identifies a Compose network by the label of its members. A shared network has no namespace.
type networkKey struct{ namespace, label string }

func networkOf(namespace, label string) networkKey {
	if strings.HasPrefix(label, projects.SharedLabelPrefix) {
		return networkKey{label: label}
	}
	return networkKey{namespace, label}
}

// HoldsProject reports whether an administrator has made a namespace a Compose project's.
func (v *View) HoldsProject(namespace string) bool { return holdsProject(v.namespaces[namespace]) }

func holdsProject(n *corev1.Namespace) bool { return n != nil && projects.HoldsProject(n) }

// mayJoin reports whether the pods and Services of a namespace count in a network. Any user can label a pod, so an administrator must
// have made the namespace a project's. A shared network demands the namespace's label, as its NetworkPolicies do.
func mayJoin(n *corev1.Namespace, label string) bool {
	shared := strings.HasPrefix(label, projects.SharedLabelPrefix)
	return holdsProject(n) && (!shared || n.Labels[projects.ProjectLabel] != "")
}

// Container is an attached pod of a Compose project.
type Container struct {
	Pod       *corev1.Pod
	Addresses []netip.Addr
	// Name and Hostname resolve to this pod alone.
	Name, Hostname string
}

// primary returns the address to which the container's names resolve, as they do from other nodes. Most images listen only on
// 0.0.0.0, so with dual stack a client that tries the IPv6 address would be refused.
func (c Container) primary() []netip.Addr { return c.Addresses[:min(len(c.Addresses), 1)] }

// ComposeNetworks returns the networks of each container, by the UID of its pod. A project's own networks come before the shared ones.
//
// The node's own containers resolve from the moment in which they are attached, as in Docker. Only those on other nodes wait for their
// endpoints.
func (v *View) ComposeNetworks(containers []Container) map[string][]*dns.Network {
	networks := v.serviceNames(containers)
	out := map[string][]*dns.Network{}
	for _, c := range containers {
		for _, label := range slices.Sorted(maps.Keys(c.Pod.Labels)) { // projects.NetworkLabelPrefix sorts first
			n := networks[networkOf(c.Pod.Namespace, label)]
			if n == nil || !mayJoin(v.namespaces[c.Pod.Namespace], label) {
				continue
			}
			out[string(c.Pod.UID)] = append(out[string(c.Pod.UID)], n)
			for _, a := range c.Addresses {
				n.Containers[a] = c.Name
			}
			// The other containers of a service may have the same host name, which is then among the service's names.
			for _, name := range []string{strings.ToLower(c.Name), strings.ToLower(c.Hostname)} {
				if len(n.Addresses[name]) == 0 {
					n.Addresses[name] = c.primary()
				}
			}
		}
	}
	return out
}

// serviceNames returns all networks, with the names that their Services list.
func (v *View) serviceNames(containers []Container) map[networkKey]*dns.Network {
	local := map[Name][]netip.Addr{}
	for _, c := range containers {
		service := Name{c.Pod.Namespace, c.Pod.Labels[projects.ServiceLabel]}
		local[service] = append(local[service], c.primary()...)
	}
	networks := map[networkKey]*dns.Network{}
	for name, s := range v.services.byName {
		namespace := v.namespaces[s.Namespace]
		if !holdsProject(namespace) {
			continue
		}
		all := slices.Concat(local[name], v.remoteEndpoints(s))
		for _, m := range projects.MembershipsOf(s) {
			if !mayJoin(namespace, m.Label) {
				continue
			}
			key := networkOf(s.Namespace, m.Label)
			n := networks[key]
			if n == nil {
				n = &dns.Network{
					Name:       strings.ToLower(m.Network),
					Addresses:  map[string][]netip.Addr{},
					Containers: map[netip.Addr]string{},
				}
				networks[key] = n
			}
			for _, alias := range m.Names {
				room := maxAnswers - len(n.Addresses[alias])
				n.Addresses[alias] = append(n.Addresses[alias], all[:min(len(all), room)]...)
			}
		}
	}
	return networks
}

// maxAnswers limits the addresses of one name in a Compose network.
const maxAnswers = 128

// remoteEndpoints returns the addresses of a Service's pods on other nodes. It omits terminating pods, which stay for long on a lost node.
func (v *View) remoteEndpoints(s *corev1.Service) (out []netip.Addr) {
	for _, slice := range v.slices.usable(s) {
		for _, e := range slice.Endpoints {
			if ptr.Deref(e.NodeName, "") != v.nodes.own && !ptr.Deref(e.Conditions.Terminating, false) {
				out = append(out, addresses(e.Addresses)...)
			}
		}
	}
	return out
}
