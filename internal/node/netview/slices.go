package netview

import (
	"maps"
	"net/netip"
	"slices"
	"sort"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podstate"
)

// sliceSet has the endpoint slices by service, and notices the addresses that leave them.
type sliceSet struct {
	byService map[Name]map[string]*discoveryv1.EndpointSlice // by service, by slice
	owners    map[Name]string                                // the service of each slice
	// counts says how often each address occurs in the slices.
	counts map[string]int
	// ended has the addresses of pods that terminated and are gone since the last call of takeEnded.
	ended map[string]bool
}

// reset removes all slices. The ended addresses stay until they are taken.
func (c *sliceSet) reset() {
	c.byService = map[Name]map[string]*discoveryv1.EndpointSlice{}
	c.owners = map[Name]string{}
	c.counts = map[string]int{}
}

// put adds or replaces a slice. It calls changed for each service that gains or loses the slice.
func (c *sliceSet) put(s *discoveryv1.EndpointSlice, changed func(service Name)) {
	name := Name{s.Namespace, s.Name}
	owner := s.Labels[discoveryv1.LabelServiceName]
	if c.owners[name] != owner {
		c.delete(name, changed)
	}
	if owner == "" {
		return
	}
	n := Name{s.Namespace, owner}
	c.releaseEndpoints(c.byService[n][s.Name])
	if c.byService[n] == nil {
		c.byService[n] = map[string]*discoveryv1.EndpointSlice{}
	}
	c.byService[n][s.Name] = s
	c.countEndpoints(s, +1)
	c.owners[name] = owner
	changed(n)
}

// delete removes a slice, and calls changed for its service.
func (c *sliceSet) delete(slice Name, changed func(service Name)) {
	owner, ok := c.owners[slice]
	if !ok {
		return
	}
	delete(c.owners, slice)
	n := Name{slice.Namespace, owner}
	c.releaseEndpoints(c.byService[n][slice.Name])
	delete(c.byService[n], slice.Name)
	if len(c.byService[n]) == 0 {
		delete(c.byService, n)
	}
	changed(n)
}

func (c *sliceSet) countEndpoints(s *discoveryv1.EndpointSlice, by int) {
	for i := range s.Endpoints {
		for _, a := range s.Endpoints[i].Addresses {
			c.counts[a] += by
			if c.counts[a] == 0 {
				delete(c.counts, a)
			}
		}
	}
}

// releaseEndpoints uncounts the endpoints of a slice that is about to change, and records the terminating endpoints.
func (c *sliceSet) releaseEndpoints(s *discoveryv1.EndpointSlice) {
	if s == nil {
		return
	}
	c.countEndpoints(s, -1)
	for i := range s.Endpoints {
		if t := s.Endpoints[i].Conditions.Terminating; t != nil && *t {
			for _, a := range s.Endpoints[i].Addresses {
				c.ended[a] = true
			}
		}
	}
}

// takeEnded returns the addresses of the terminated pods that have left all endpoint slices since the last
// call.
func (c *sliceSet) takeEnded() []netip.Addr {
	maps.DeleteFunc(c.ended, func(a string, _ bool) bool { return c.counts[a] > 0 })
	out := addresses(slices.Sorted(maps.Keys(c.ended)))
	clear(c.ended)
	return out
}

// hasPod reports whether an endpoint slice in the pod's namespace has one of the pod's addresses.
func (c *sliceSet) hasPod(p *corev1.Pod) bool {
	own := podstate.Addresses(p)
	for service, parts := range c.byService {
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

// sorted returns a service's slices, sorted by name.
func (c *sliceSet) sorted(n Name) []*discoveryv1.EndpointSlice {
	list := make([]*discoveryv1.EndpointSlice, 0, len(c.byService[n]))
	for _, s := range c.byService[n] {
		list = append(list, s)
	}
	sort.Slice(list, func(i, j int) bool { return list[i].Name < list[j].Name })
	return list
}

// oversized reports whether a service has too many pairs of address and port.
func (c *sliceSet) oversized(s *corev1.Service) bool {
	n := balancerPairs(s)
	for _, part := range c.byService[Name{s.Namespace, s.Name}] {
		addresses := 0
		for i := range part.Endpoints {
			addresses += len(part.Endpoints[i].Addresses)
		}
		n += max(addresses, 1) * max(len(part.Ports), 1)
	}
	return n > maxPairs
}

// usable returns a service's slices, sorted by name. An oversized service has no endpoints.
func (c *sliceSet) usable(s *corev1.Service) []*discoveryv1.EndpointSlice {
	if c.oversized(s) {
		return nil
	}
	return c.sorted(Name{s.Namespace, s.Name})
}

// controlPlane returns the known addresses of the control plane members and the endpoints of
// default/kubernetes.
func (c *sliceSet) controlPlane(known []netip.AddrPort) []netip.AddrPort {
	out := slices.Clone(known)
	for _, s := range c.byService[Name{"default", "kubernetes"}] {
		for _, p := range s.Ports {
			for _, e := range s.Endpoints {
				if p.Port == nil || len(e.Addresses) == 0 {
					continue
				}
				if a, err := netip.ParseAddr(e.Addresses[0]); err == nil {
					out = append(out, netip.AddrPortFrom(a, uint16(*p.Port)))
				}
			}
		}
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return slices.Compact(out)
}

// anyReady reports whether a service has an endpoint that is both ready and serving.
func (c *sliceSet) anyReady(service Name) bool {
	for _, part := range c.byService[service] {
		for _, e := range part.Endpoints {
			if ptr.Deref(e.Conditions.Ready, true) && ptr.Deref(e.Conditions.Serving, true) {
				return true
			}
		}
	}
	return false
}
