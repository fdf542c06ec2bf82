// Package netview holds a node's view of the cluster's names and addresses: services, endpoint
// slices, nodes, namespaces, network policies and the cluster's settings, and the node's own pods. From them it
// derives, as pure functions, the service rules and addresses, the DNS records, the rules of network policies and
// the configuration of the pod network.
package netview

import (
	"iter"
	"maps"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/settings"
)

// Name is the namespace and name of an object.
type Name struct{ Namespace, Name string }

// String returns NAMESPACE/NAME.
func (n Name) String() string { return n.Namespace + "/" + n.Name }

// View is the node's view of the cluster. It is not safe for concurrent use.
type View struct {
	nodes    nodeSet
	services serviceSet
	slices   sliceSet
	pods     podSet
	policies map[Name]*networkingv1.NetworkPolicy
	// namespaces says which pods may join Compose networks.
	namespaces map[string]*corev1.Namespace
	// ranges has the ranges of each ServiceCIDR.
	ranges   map[string][]netip.Prefix
	settings settings.Settings

	// The results that are kept between calls.
	rules ruleCache
	dns   recordCache
}

// New returns an empty view for a node.
func New(node string) *View {
	v := &View{nodes: nodeSet{own: node}, slices: sliceSet{ended: map[string]bool{}}}
	v.Reset()
	return v
}

// Reset removes all objects, before a full update.
func (v *View) Reset() {
	v.nodes.byName = map[string]*corev1.Node{}
	v.services = newServiceSet()
	v.slices.reset()
	v.pods = podSet{}
	v.namespaces = map[string]*corev1.Namespace{}
	v.policies = map[Name]*networkingv1.NetworkPolicy{}
	v.ranges = map[string][]netip.Prefix{}
	v.settings = settings.Default()
	v.rules = ruleCache{
		nodes:    &v.nodes,
		services: &v.services,
		slices:   &v.slices,
		settings: &v.settings,
		machine:  v.rules.machine,
		outdated: map[Name]bool{},
		oversize: map[Name]bool{},
	}
	v.dns = newRecordCache()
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
			v.rules.outdateAddresses()
		}
		return Change{Network: changed, Proxy: changed}
	case *corev1.Namespace:
		v.dns.putNamespace(o.Name)
		old := v.namespaces[o.Name]
		v.namespaces[o.Name] = o
		becameProject := old != nil && !holdsProject(old) && holdsProject(o) // its running pods need their DNS servers
		return Change{Records: true, Network: becameProject}
	case *corev1.Pod:
		return Change{Proxy: v.pods.put(o), Policies: len(v.policies) > 0}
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
		delete(v.nodes.byName, key.Name)
		v.rules.outdateAddresses()
		return Change{Network: true, Proxy: true}
	case "namespaces":
		v.dns.deleteNamespace(key.Name)
		delete(v.namespaces, key.Name)
		return Change{Records: true}
	case "pods":
		return Change{Proxy: v.pods.delete(key.Namespace, key.Name), Policies: len(v.policies) > 0}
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
	v.rules.outdateAddresses()
	return Change{Network: true, Proxy: true}
}

// DNSForward returns the resolvers of the domains in the cluster's settings.
func (v *View) DNSForward() map[string][]netip.AddrPort {
	resolvers, _ := v.settings.DNSForward.Resolvers() // the settings have only valid values
	return resolvers
}

// IngressZone returns the zone for whose hosts the ingress answers DNS queries, or "".
func (v *View) IngressZone() string { return v.settings.Ingress.Zone }

// putService adds or replaces a service and reports whether that affects the source ranges of load balancers.
func (v *View) putService(s *corev1.Service) bool {
	n := Name{s.Namespace, s.Name}
	v.touch(n)
	affected := v.services.put(s)
	v.touch(n) // the service may have become a load balancer
	return affected
}

// deleteService removes a service and reports the same as putService. Its slices are deleted separately.
func (v *View) deleteService(namespace, name string) bool {
	n := Name{namespace, name}
	v.touch(n)
	return v.services.delete(n)
}

func (v *View) putSlice(s *discoveryv1.EndpointSlice) { v.slices.put(s, v.touch) }

func (v *View) deleteSlice(namespace, name string) { v.slices.delete(Name{namespace, name}, v.touch) }

// touch marks everything that is derived from a service as outdated.
func (v *View) touch(n Name) {
	v.rules.outdateService(n)
	v.dns.outdateService(n)
}

// Ended returns the addresses of the terminated pods that have left all endpoint slices since the last
// call.
func (v *View) Ended() []netip.Addr { return v.slices.takeEnded() }

// HasEndpoint reports whether an endpoint slice in the pod's namespace has one of the pod's addresses.
func (v *View) HasEndpoint(p *corev1.Pod) bool { return v.slices.hasPod(p) }

// ServiceReady reports whether a service has a ready endpoint. Pods that are not ready do not count, even
// if the service publishes their addresses. An ExternalName service counts as ready.
func (v *View) ServiceReady(namespace, name string) bool {
	n := Name{namespace, name}
	s := v.services.byName[n]
	if s == nil || s.Spec.Type == corev1.ServiceTypeExternalName {
		return s != nil
	}
	return v.slices.anyReady(n)
}

// putNode adds or replaces a node and reports whether the change affects the pod network; mere
// status changes do not.
func (v *View) putNode(n *corev1.Node) bool {
	old := v.nodes.byName[n.Name]
	v.nodes.byName[n.Name] = n
	newZone := old == nil || old.Labels[corev1.LabelTopologyZone] != n.Labels[corev1.LabelTopologyZone]
	if n.Name == v.nodes.own && newZone {
		v.rules.outdateEndpoints() // the preferred endpoints depend on the zone
		return true
	}
	return old == nil || !sameNetworking(old, n)
}

// Self returns the node's own object, or nil if it is not known.
func (v *View) Self() *corev1.Node { return v.nodes.self() }

// Pods yields the node's own pods.
func (v *View) Pods() iter.Seq[*corev1.Pod] { return maps.Values(v.pods) }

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
