// Package netview holds a node's view of the cluster's names and addresses: services, endpoint
// slices, nodes, namespaces, network policies and the cluster's settings, and the node's own pods. From them it
// derives, as pure functions, the service rules and addresses, the DNS records, the rules of network policies and
// the configuration of the pod network.
package netview

import (
	"iter"
	"maps"
	"net/netip"
	"slices"
	"sort"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Name is the namespace and name of an object.
type Name struct{ Namespace, Name string }

// String returns NAMESPACE/NAME.
func (n Name) String() string { return n.Namespace + "/" + n.Name }

// View is the node's view of the cluster. It is not safe for concurrent use.
type View struct {
	node       string
	namespaces map[string]bool
	services   map[Name]*corev1.Service
	slices     map[Name]map[string]*discoveryv1.EndpointSlice // by service, by slice
	owners     map[Name]string                                // the service of each slice
	nodes      map[string]*corev1.Node
	pods       map[Name]*corev1.Pod
	policies   map[Name]*networkingv1.NetworkPolicy
	// restricted has the services whose load balancers accept only some clients.
	restricted map[Name]*corev1.Service
	// balancers has the services of type LoadBalancer.
	balancers map[Name]*corev1.Service
	// ranges has the ranges of each ServiceCIDR.
	ranges   map[string][]netip.Prefix
	settings settings.Settings

	// rendered has the services that have rules. It is up to date except for outdated.
	rendered svcproxy.Services
	outdated map[Name]bool
	oversize map[Name]bool // the services that are rendered without their endpoints
	// peers and balancing are computed by Proxy. They are nil while they are outdated.
	peers     []netip.Addr
	balancing *balancing

	records *dns.Records
	stale   map[Name]bool   // services whose records are outdated
	spaces  map[string]bool // namespaces that were added or removed
	clean   bool            // records are up to date except for stale and spaces
	// endpoints counts how often each address occurs in slices.
	endpoints map[string]int
	// ended has the addresses of pods that terminated and are gone since the last call of Ended.
	ended map[string]bool
}

// New returns an empty view for a node.
func New(node string) *View {
	v := &View{node: node, ended: map[string]bool{}}
	v.Reset()
	return v
}

// Reset removes all objects, before a full update.
func (v *View) Reset() {
	v.namespaces = map[string]bool{}
	v.services = map[Name]*corev1.Service{}
	v.owners = map[Name]string{}
	v.endpoints = map[string]int{}
	v.slices = map[Name]map[string]*discoveryv1.EndpointSlice{}
	v.nodes = map[string]*corev1.Node{}
	v.policies = map[Name]*networkingv1.NetworkPolicy{}
	v.restricted = map[Name]*corev1.Service{}
	v.pods = map[Name]*corev1.Pod{}
	v.rendered = svcproxy.Services{}
	v.outdated = map[Name]bool{}
	v.peers = nil
	v.balancing = nil
	v.oversize = map[Name]bool{}
	v.stale = map[Name]bool{}
	v.spaces = map[string]bool{}
	v.clean = false
	v.balancers = map[Name]*corev1.Service{}
	v.ranges = map[string][]netip.Prefix{}
	v.settings = settings.Default()
}

// Change says which results of a view a change of an object affects.
type Change struct{ Network, Proxy, Records, Policies bool }

// Add adds another change to c.
func (c *Change) Add(other Change) {
	c.Network = c.Network || other.Network
	c.Proxy = c.Proxy || other.Proxy
	c.Records = c.Records || other.Records
	c.Policies = c.Policies || other.Policies
}

// Put adds or replaces an object. The pods are the node's own, with the status that they have on the
// node. Objects of kinds that the view does not use have no effect.
func (v *View) Put(obj api.Object) Change {
	switch o := obj.(type) {
	case *corev1.Service:
		return Change{Proxy: true, Records: true, Policies: v.putService(o)}
	case *discoveryv1.EndpointSlice:
		v.putSlice(o)
		return Change{Proxy: true, Records: true}
	case *corev1.Node:
		changed := v.putNode(o)
		if changed {
			v.peers = nil
			v.balancing = nil
		}
		return Change{Network: changed, Proxy: changed}
	case *corev1.Namespace:
		v.putNamespace(o.Name)
		return Change{Records: true}
	case *corev1.Pod:
		return Change{Proxy: v.putPod(o), Policies: len(v.policies) > 0}
	case *networkingv1.NetworkPolicy:
		v.policies[Name{o.Namespace, o.Name}] = o
		return Change{Policies: true}
	case *networkingv1.ServiceCIDR:
		v.ranges[o.Name] = parsePrefixes(o.Spec.CIDRs)
		return Change{Network: true, Proxy: true}
	case *corev1.ConfigMap:
		if o.Namespace == settings.Key.Namespace && o.Name == settings.Key.Name {
			return v.setSettings(settings.Of(o))
		}
	}
	return Change{}
}

// Delete removes an object. The slices of a service are deleted separately.
func (v *View) Delete(key api.Key) Change {
	switch key.Resource {
	case "services":
		return Change{Proxy: true, Records: true, Policies: v.deleteService(key.Namespace, key.Name)}
	case "endpointslices.discovery.k8s.io":
		v.deleteSlice(key.Namespace, key.Name)
		return Change{Proxy: true, Records: true}
	case "nodes":
		delete(v.nodes, key.Name)
		v.peers = nil
		v.balancing = nil
		return Change{Network: true, Proxy: true}
	case "namespaces":
		v.deleteNamespace(key.Name)
		return Change{Records: true}
	case "pods":
		return Change{Proxy: v.deletePod(key.Namespace, key.Name), Policies: len(v.policies) > 0}
	case "networkpolicies.networking.k8s.io":
		delete(v.policies, Name{key.Namespace, key.Name})
		return Change{Policies: true}
	case "servicecidrs.networking.k8s.io":
		delete(v.ranges, key.Name)
		return Change{Network: true, Proxy: true}
	case settings.Key.Resource:
		if key == settings.Key {
			return v.setSettings(settings.Default())
		}
	}
	return Change{}
}

func (v *View) setSettings(s settings.Settings) Change {
	v.settings = s
	v.peers = nil
	v.balancing = nil
	return Change{Network: true, Proxy: true}
}

// DNSForward returns the resolvers of the domains in the cluster's settings.
func (v *View) DNSForward() map[string][]netip.AddrPort {
	resolvers, _ := v.settings.DNSForward.Resolvers() // the settings have only valid values
	return resolvers
}

// putService adds or replaces a service and reports whether that affects the source ranges of load balancers.
func (v *View) putService(s *corev1.Service) bool {
	n := Name{s.Namespace, s.Name}
	v.touch(n)
	v.services[n] = s
	delete(v.balancers, n)
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer && proxied(s) {
		v.balancers[n] = s
		v.balancing = nil
	}
	was := v.restricted[n] != nil
	delete(v.restricted, n)
	if len(sourceRanges(s)) > 0 {
		v.restricted[n] = s
	}
	return was || v.restricted[n] != nil
}

// deleteService removes a service and reports the same as putService. Its slices are deleted separately.
func (v *View) deleteService(namespace, name string) bool {
	n := Name{namespace, name}
	v.touch(n)
	delete(v.services, n)
	delete(v.balancers, n)
	was := v.restricted[n] != nil
	delete(v.restricted, n)
	return was
}

// touch marks everything that is derived from a service as outdated.
func (v *View) touch(n Name) {
	v.outdated[n] = true
	v.stale[n] = true
	if v.balancers[n] != nil {
		v.balancing = nil
	}
}

// putSlice adds or replaces an endpoint slice.
func (v *View) putSlice(s *discoveryv1.EndpointSlice) {
	owner := s.Labels[discoveryv1.LabelServiceName]
	if v.owners[Name{s.Namespace, s.Name}] != owner {
		v.deleteSlice(s.Namespace, s.Name)
	}
	if owner == "" {
		return
	}
	n := Name{s.Namespace, owner}
	v.releaseEndpoints(v.slices[n][s.Name])
	if v.slices[n] == nil {
		v.slices[n] = map[string]*discoveryv1.EndpointSlice{}
	}
	v.slices[n][s.Name] = s
	v.countEndpoints(s, +1)
	v.owners[Name{s.Namespace, s.Name}] = owner
	v.touch(n)
}

// deleteSlice removes an endpoint slice.
func (v *View) deleteSlice(namespace, name string) {
	owner, ok := v.owners[Name{namespace, name}]
	if !ok {
		return
	}
	delete(v.owners, Name{namespace, name})
	n := Name{namespace, owner}
	v.releaseEndpoints(v.slices[n][name])
	delete(v.slices[n], name)
	if len(v.slices[n]) == 0 {
		delete(v.slices, n)
	}
	v.touch(n)
}

func (v *View) countEndpoints(s *discoveryv1.EndpointSlice, by int) {
	for i := range s.Endpoints {
		for _, a := range s.Endpoints[i].Addresses {
			v.endpoints[a] += by
			if v.endpoints[a] == 0 {
				delete(v.endpoints, a)
			}
		}
	}
}

// releaseEndpoints uncounts the endpoints of a slice that is about to change, and records the terminating endpoints.
func (v *View) releaseEndpoints(s *discoveryv1.EndpointSlice) {
	if s == nil {
		return
	}
	v.countEndpoints(s, -1)
	for i := range s.Endpoints {
		if t := s.Endpoints[i].Conditions.Terminating; t != nil && *t {
			for _, a := range s.Endpoints[i].Addresses {
				v.ended[a] = true
			}
		}
	}
}

// Ended returns the addresses of the terminated pods that have left all endpoint slices since the last
// call.
func (v *View) Ended() []netip.Addr {
	maps.DeleteFunc(v.ended, func(a string, _ bool) bool { return v.endpoints[a] > 0 })
	out := addresses(slices.Sorted(maps.Keys(v.ended)))
	clear(v.ended)
	return out
}

// ServiceReady reports whether a service has a ready endpoint. Pods that are not ready do not count, even
// if the service publishes their addresses. An ExternalName service counts as ready.
func (v *View) ServiceReady(namespace, name string) bool {
	n := Name{namespace, name}
	s := v.services[n]
	if s == nil || s.Spec.Type == corev1.ServiceTypeExternalName {
		return s != nil
	}
	for _, part := range v.slices[n] {
		for _, e := range part.Endpoints {
			if ptr.Deref(e.Conditions.Ready, true) && ptr.Deref(e.Conditions.Serving, true) {
				return true
			}
		}
	}
	return false
}

// HasEndpoint reports whether an endpoint slice in the pod's namespace has one of the pod's addresses.
func (v *View) HasEndpoint(p *corev1.Pod) bool {
	own := podstate.Addresses(p)
	for service, parts := range v.slices {
		if service.Namespace != p.Namespace {
			continue
		}
		for _, s := range parts {
			for i := range s.Endpoints {
				if slices.ContainsFunc(s.Endpoints[i].Addresses, func(a string) bool { return slices.Contains(own, a) }) {
					return true
				}
			}
		}
	}
	return false
}

// putNode adds or replaces a node and reports whether the change affects the pod network; mere
// status changes do not.
func (v *View) putNode(n *corev1.Node) bool {
	old := v.nodes[n.Name]
	v.nodes[n.Name] = n
	newZone := old == nil || old.Labels[corev1.LabelTopologyZone] != n.Labels[corev1.LabelTopologyZone]
	if n.Name == v.node && newZone {
		for name := range v.services { // the preferred endpoints depend on the zone
			v.outdated[name] = true
		}
		return true
	}
	return old == nil || !sameNetworking(old, n)
}

// sameNetworking reports whether two versions of a node agree in everything that the network of other nodes depends on.
func sameNetworking(a, b *corev1.Node) bool {
	return slices.Equal(internalIPs(a), internalIPs(b)) &&
		slices.Equal(prefixes(a), prefixes(b)) &&
		slices.Equal(macs(a), macs(b)) &&
		excludedFromBalancers(a) == excludedFromBalancers(b) &&
		a.Annotations[claims.ReplicaKey] == b.Annotations[claims.ReplicaKey]
}

// Self returns the node's own object, or nil if it is not known.
func (v *View) Self() *corev1.Node { return v.nodes[v.node] }

// Pods yields the node's own pods.
func (v *View) Pods() iter.Seq[*corev1.Pod] { return maps.Values(v.pods) }

// putNamespace adds a namespace.
func (v *View) putNamespace(name string) {
	if !v.namespaces[name] {
		v.namespaces[name] = true
		v.spaces[name] = true
	}
}

// deleteNamespace removes a namespace.
func (v *View) deleteNamespace(name string) {
	delete(v.namespaces, name)
	v.spaces[name] = true
}

// putPod adds or replaces one of the node's own pods, with the address that it has on the node,
// and reports whether that affects host ports.
func (v *View) putPod(p *corev1.Pod) bool {
	n := Name{p.Namespace, p.Name}
	old := v.pods[n]
	v.pods[n] = p
	hadHostPorts := old != nil && hasHostPorts(old)
	return hadHostPorts || hasHostPorts(p)
}

// deletePod removes one of the node's own pods and reports whether that affects host ports.
func (v *View) deletePod(namespace, name string) bool {
	n := Name{namespace, name}
	old := v.pods[n]
	delete(v.pods, n)
	return old != nil && hasHostPorts(old)
}

func internalIPs(n *corev1.Node) []netip.Addr {
	var list []string
	for _, a := range n.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			list = append(list, a.Address)
		}
	}
	return addresses(list)
}

// sortedSlices returns a service's slices, sorted by name.
func (v *View) sortedSlices(n Name) []*discoveryv1.EndpointSlice {
	list := make([]*discoveryv1.EndpointSlice, 0, len(v.slices[n]))
	for _, s := range v.slices[n] {
		list = append(list, s)
	}
	sort.Slice(list, func(i, j int) bool { return list[i].Name < list[j].Name })
	return list
}

// addresses parses the list and skips entries that are not IP addresses.
func addresses(list []string) []netip.Addr {
	var out []netip.Addr
	for _, s := range list {
		if a, err := netip.ParseAddr(s); err == nil {
			out = append(out, a.Unmap())
		}
	}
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
