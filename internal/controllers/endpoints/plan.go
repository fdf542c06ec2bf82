package endpoints

import (
	"fmt"
	"net/netip"
	"slices"
	"sort"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// perSlice is the maximum number of endpoints in a slice.
const perSlice = 100

// maxRepeated limits the bytes of ports and labels that the groups of one family repeat. No quota counts slices.
const maxRepeated = 1 << 20

// group holds the endpoints that can share slices because they have the same
// address family and ports.
type group struct {
	family    corev1.IPFamily
	ports     []discoveryv1.EndpointPort
	endpoints []discoveryv1.Endpoint // sorted by address
}

// actions holds the changes of slices.
type actions struct {
	create, update, remove []*discoveryv1.EndpointSlice
	omitted                int // the endpoints beyond maxRepeated
}

// grouped groups the endpoints of a Service's pods by family and ports: a named
// target port can have a different number in each pod, or be missing.
func grouped(svc *corev1.Service, pods []*corev1.Pod, zones map[string]string) []group {
	byPorts := map[string]*group{}
	for _, p := range pods {
		if podstate.Done(p) {
			continue
		}
		ports := portsOf(svc, p)
		for _, family := range svc.Spec.IPFamilies {
			ip := addressOf(p, family)
			if ip == "" {
				continue
			}
			key := fmt.Sprint(family, portKeys(ports))
			g := byPorts[key]
			if g == nil {
				g = &group{family: family, ports: ports}
				byPorts[key] = g
			}
			g.endpoints = append(g.endpoints, endpoint(svc, p, ip, zones[p.Spec.NodeName]))
		}
	}
	var keys []string
	for k := range byPorts {
		keys = append(keys, k)
	}
	sort.Strings(keys)
	var out []group
	for _, k := range keys {
		g := byPorts[k]
		sort.Slice(g.endpoints, func(i, j int) bool { return identity(&g.endpoints[i]) < identity(&g.endpoints[j]) })
		out = append(out, *g)
	}
	return out
}

// addressOf returns the pod's address of a family, or "".
func addressOf(p *corev1.Pod, family corev1.IPFamily) string {
	for _, a := range p.Status.PodIPs {
		if api.FamilyOfText(a.IP) == family && routable(a.IP) {
			return a.IP
		}
	}
	if api.FamilyOfText(p.Status.PodIP) == family && routable(p.Status.PodIP) {
		return p.Status.PodIP
	}
	return ""
}

// routable reports whether an address may be an endpoint. Any other address would make the slice invalid for all its pods.
func routable(address string) bool {
	ip, err := netip.ParseAddr(address)
	return err == nil && ip.IsGlobalUnicast()
}

func portKeys(ports []discoveryv1.EndpointPort) []string {
	var out []string
	for _, p := range ports {
		out = append(out, fmt.Sprintf("%s/%s/%d", *p.Name, *p.Protocol, *p.Port))
	}
	return out
}

// portsOf returns the Service's ports with the pod's port numbers, omitting
// ports that the pod lacks.
func portsOf(svc *corev1.Service, p *corev1.Pod) []discoveryv1.EndpointPort {
	var out []discoveryv1.EndpointPort
	var named podspec.NamedPorts
	for i := range svc.Spec.Ports {
		sp := &svc.Spec.Ports[i]
		if named == nil && sp.TargetPort.Type == intstr.String {
			named = podspec.NamedPortsOf(&p.Spec)
		}
		number, ok := target(sp, named)
		if !ok {
			continue
		}
		name := sp.Name
		proto := sp.Protocol
		out = append(out, discoveryv1.EndpointPort{Name: &name, Protocol: &proto, Port: &number, AppProtocol: sp.AppProtocol})
	}
	return out
}

// target returns the pod's port number for a port of a Service.
func target(sp *corev1.ServicePort, named podspec.NamedPorts) (int32, bool) {
	switch {
	case sp.TargetPort.Type == intstr.String:
		if numbers := named.Numbers(sp.TargetPort.StrVal, sp.Protocol); len(numbers) > 0 {
			return numbers[0], true
		}
		return 0, false
	case sp.TargetPort.IntVal != 0:
		return sp.TargetPort.IntVal, true
	}
	return sp.Port, true
}

// endpoint returns the endpoint for a pod.
func endpoint(svc *corev1.Service, p *corev1.Pod, ip, zone string) discoveryv1.Endpoint {
	serving := podstate.Ready(p)
	ending := p.DeletionTimestamp != nil
	takesTraffic := serving && !ending
	ready := takesTraffic || svc.Spec.PublishNotReadyAddresses
	node := p.Spec.NodeName
	e := discoveryv1.Endpoint{
		Addresses:  []string{ip},
		Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &ending},
		TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
	}
	if node != "" {
		e.NodeName = &node
	}
	if zone != "" {
		e.Zone = &zone
	}
	if p.Spec.Hostname != "" && p.Spec.Subdomain == svc.Name {
		name := p.Spec.Hostname
		e.Hostname = &name
	}
	if ready && svc.Spec.TrafficDistribution != nil {
		e.Hints = hints(*svc.Spec.TrafficDistribution, node, zone)
	}
	return e
}

// hints returns the topology hints of an endpoint. PreferSameNode falls back to
// the zone, so every distribution gets a zone hint.
func hints(distribution, node, zone string) *discoveryv1.EndpointHints {
	var h discoveryv1.EndpointHints
	if zone != "" {
		h.ForZones = []discoveryv1.ForZone{{Name: zone}}
	}
	if node != "" && distribution == corev1.ServiceTrafficDistributionPreferSameNode {
		h.ForNodes = []discoveryv1.ForNode{{Name: node}}
	}
	if h.ForZones == nil && h.ForNodes == nil {
		return nil
	}
	return &h
}

// plan distributes the endpoints over the Service's slices. A Service with a
// selector gets an empty slice for each IP family without endpoints.
func plan(svc *corev1.Service, groups []group, have []*discoveryv1.EndpointSlice) actions {
	labels := labelsOf(svc)
	groups, omitted := limited(groups, labels)
	for _, family := range svc.Spec.IPFamilies {
		if len(svc.Spec.Selector) > 0 && !slices.ContainsFunc(groups, func(g group) bool { return g.family == family }) {
			groups = append(groups, group{family: family})
		}
	}
	a := distribute(groups, labels, have)
	a.omitted = omitted
	return a
}

// limited returns the groups with the most endpoints that fit into maxRepeated, and at least one of each family. It also counts the
// endpoints of the other groups.
func limited(groups []group, labels map[string]string) (fitting []group, omitted int) {
	sizes := map[corev1.IPFamily]int{}
	largestFirst := func(a, b group) int { return len(b.endpoints) - len(a.endpoints) }
	for _, g := range slices.SortedStableFunc(slices.Values(groups), largestFirst) {
		empty := g.slice(nil)
		empty.Labels = labels
		isFirst := sizes[g.family] == 0
		sizes[g.family] += empty.Size()
		if isFirst || sizes[g.family] <= maxRepeated {
			fitting = append(fitting, g)
		} else {
			omitted += len(g.endpoints)
		}
	}
	return fitting, omitted
}

// distribute assigns endpoints to slices with the given labels. Existing
// endpoints stay in their slices, new endpoints fill free places, and empty
// slices are deleted.
func distribute(groups []group, labels map[string]string, have []*discoveryv1.EndpointSlice) actions {
	var a actions
	used := map[string]bool{}
	for _, g := range groups {
		var mine []*discoveryv1.EndpointSlice
		for _, s := range have {
			free := !used[s.Name] && s.DeletionTimestamp == nil
			if free && s.AddressType == discoveryv1.AddressType(g.family) && samePorts(s.Ports, g.ports) {
				used[s.Name] = true
				mine = append(mine, s)
			}
		}
		a.fill(g, labels, mine)
	}
	for _, s := range have {
		if !used[s.Name] {
			a.remove = append(a.remove, s)
		}
	}
	return a
}

func samePorts(a, b []discoveryv1.EndpointPort) bool {
	bothEmpty := len(a) == 0 && len(b) == 0
	return bothEmpty || equality.Semantic.DeepEqual(a, b)
}

// fill assigns a group's endpoints to its slices.
func (a *actions) fill(g group, labels map[string]string, mine []*discoveryv1.EndpointSlice) {
	want := map[string]discoveryv1.Endpoint{}
	for _, e := range g.endpoints {
		want[identity(&e)] = e
	}
	assigned := make([][]discoveryv1.Endpoint, len(mine))
	for i, s := range mine {
		for _, e := range s.Endpoints {
			if w, ok := want[identity(&e)]; ok {
				assigned[i] = append(assigned[i], w)
				delete(want, identity(&e))
			}
		}
	}
	var rest []discoveryv1.Endpoint
	for _, e := range g.endpoints {
		if _, ok := want[identity(&e)]; ok {
			rest = append(rest, e)
		}
	}
	for i := range mine {
		n := min(len(rest), perSlice-len(assigned[i]))
		assigned[i] = append(assigned[i], rest[:max(n, 0)]...)
		rest = rest[max(n, 0):]
	}
	for len(rest) > 0 {
		n := min(len(rest), perSlice)
		a.create = append(a.create, g.slice(rest[:n]))
		rest = rest[n:]
	}
	if len(mine)+len(g.endpoints) == 0 {
		a.create = append(a.create, g.slice(nil))
	}
	empty := len(g.endpoints) == 0
	for i, s := range mine {
		placeholder := empty && i == 0 // a group without endpoints keeps one slice
		switch {
		case len(assigned[i]) == 0 && !placeholder:
			a.remove = append(a.remove, s)
		case !sameEndpoints(assigned[i], s.Endpoints) || !equality.Semantic.DeepEqual(labels, s.Labels):
			next := s.DeepCopy()
			next.Endpoints = assigned[i]
			next.Labels = labels
			a.update = append(a.update, next)
		}
	}
}

// identity returns a key that distinguishes endpoints: pods in the host network
// have the same address.
func identity(e *discoveryv1.Endpoint) string {
	if len(e.Addresses) == 0 {
		return "" // written by another client
	}
	if e.TargetRef == nil {
		return e.Addresses[0]
	}
	return e.Addresses[0] + " " + string(e.TargetRef.UID)
}

// slice returns a new slice with some of the group's endpoints.
func (g group) slice(list []discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressType(g.family), Ports: g.ports, Endpoints: list}
}
