package netview

import (
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/dns"
)

// recordCache has the namespaces and the last DNS records, and knows which records are outdated.
type recordCache struct {
	namespaces map[string]bool
	records    *dns.Records
	stale      map[Name]bool   // services whose records are outdated
	spaces     map[string]bool // namespaces that were added or removed
	clean      bool            // records are up to date except for stale and spaces
}

func newRecordCache() recordCache {
	return recordCache{namespaces: map[string]bool{}, stale: map[Name]bool{}, spaces: map[string]bool{}}
}

func (c *recordCache) outdateService(n Name) { c.stale[n] = true }

// putNamespace adds a namespace.
func (c *recordCache) putNamespace(name string) {
	if !c.namespaces[name] {
		c.namespaces[name] = true
		c.spaces[name] = true
	}
}

// deleteNamespace removes a namespace.
func (c *recordCache) deleteNamespace(name string) {
	delete(c.namespaces, name)
	c.spaces[name] = true
}

// Records returns the DNS records. Unchanged parts are shared with the result of the previous
// call.
func (v *View) Records() *dns.Records { return v.dns.update(v.services.byName, &v.slices) }

// update brings the records up to date with the services and their slices, and returns the records.
func (c *recordCache) update(all map[Name]*corev1.Service, parts *sliceSet) *dns.Records {
	if !c.clean {
		var spaces []string
		for n := range c.namespaces {
			spaces = append(spaces, n)
		}
		services := make([]dns.Service, 0, len(all))
		for _, s := range all {
			services = append(services, record(s, parts))
		}
		c.records = dns.NewRecords(spaces, services, nil)
		c.clean = true
	} else if len(c.stale)+len(c.spaces) > 0 {
		e := c.records.Edit()
		for n := range c.spaces {
			if c.namespaces[n] {
				e.PutNamespace(n)
			} else {
				e.DeleteNamespace(n)
			}
		}
		for n := range c.stale {
			if s := all[n]; s != nil {
				e.PutService(record(s, parts))
			} else {
				e.DeleteService(n.Namespace, n.Name)
			}
		}
		c.records = e.Records()
	}
	c.stale = map[Name]bool{} // not cleared, as in render
	clear(c.spaces)
	return c.records
}

func record(s *corev1.Service, parts *sliceSet) dns.Service {
	out := dns.Service{
		Namespace: s.Namespace, Name: s.Name, ClusterIPs: addresses(s.Spec.ClusterIPs),
		Headless: s.Spec.ClusterIP == corev1.ClusterIPNone, PublishNotReady: s.Spec.PublishNotReadyAddresses,
		Private: projects.Created("Service", s.Name, s.Labels), // a stranger's file may have chosen the names
	}
	out.Aliases, _ = podspec.ParseDNSAliases(s.Annotations[podspec.DNSAliases]) // the API refuses invalid values
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		out.ExternalName = s.Spec.ExternalName
		return out
	}
	for _, p := range s.Spec.Ports {
		out.Ports = append(out.Ports, dns.Port{Name: p.Name, Protocol: string(p.Protocol), Port: uint16(p.Port)})
	}
	for _, slice := range parts.usable(s) {
		out.Endpoints = append(out.Endpoints, endpoints(slice)...)
	}
	return out
}

func endpoints(slice *discoveryv1.EndpointSlice) []dns.Endpoint {
	var ports []dns.Port
	for _, p := range slice.Ports {
		if p.Port == nil {
			continue
		}
		port := dns.Port{Protocol: string(corev1.ProtocolTCP), Port: uint16(*p.Port)}
		if p.Name != nil {
			port.Name = *p.Name
		}
		if p.Protocol != nil {
			port.Protocol = string(*p.Protocol)
		}
		ports = append(ports, port)
	}
	var out []dns.Endpoint
	for _, e := range slice.Endpoints {
		for _, text := range e.Addresses {
			a, err := netip.ParseAddr(text)
			if err != nil {
				continue
			}
			endpoint := dns.Endpoint{Address: a, Ready: e.Conditions.Ready == nil || *e.Conditions.Ready, Ports: ports}
			if e.Hostname != nil {
				endpoint.Hostname = *e.Hostname
			}
			out = append(out, endpoint)
		}
	}
	return out
}

// Searches returns the namespaces whose aliases each client of the DNS server gets: the pod's own, then those in its search
// list. addresses has the attached pods, by UID. Pods in the node's network cannot be told apart: they all ask from the
// server's own addresses.
func (v *View) Searches(addresses map[string][]netip.Addr, server []netip.Addr, domain string) map[netip.Addr][]string {
	out := map[netip.Addr][]string{}
	suffix := ".svc." + strings.ToLower(strings.TrimSuffix(domain, "."))
	for _, p := range v.pods {
		namespaces := []string{p.Namespace}
		if c := p.Spec.DNSConfig; c != nil {
			for _, search := range c.Searches {
				if namespace, ok := strings.CutSuffix(strings.TrimSuffix(search, "."), suffix); ok {
					namespaces = append(namespaces, namespace)
				}
			}
		}
		clients := addresses[string(p.UID)]
		if p.Spec.HostNetwork {
			clients = server
		}
		for _, a := range clients {
			out[a] = append(out[a], namespaces...)
		}
	}
	return out
}
