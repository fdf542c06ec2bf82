package dns

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

// Records holds all names of the cluster at one moment. It is immutable; Edit makes another
// version. The nil Records is empty.
//
// Names are stored in lower case. The trees are persistent: versions share their unchanged parts.
type Records struct {
	namespaces tree[struct{}]
	services   tree[*service] // "namespace/name"
	pods       tree[Pod]      // "namespace/name"
	reverse    tree[struct{}] // address, "s" for a service or "e" for an endpoint, name below the domain
	podIPs     tree[struct{}] // "namespace/", address, name
	aliases    tree[struct{}] // "alias.namespace/", the service's name
	aliasKeys  tree[[]string] // "namespace/name" of a service that has aliases, to its keys in aliases
}

// service is a service prepared for answering.
type service struct {
	key          string // namespace/name
	externalName string
	headless     bool
	private      bool
	addresses    packed // the cluster IPs or, if it is headless, the endpoints
	ports        []Port // nil if it is headless
	hosts        []host // published endpoints, sorted by name
	// unnamed has the endpoints without a host name, unless the service is headless. These are most
	// endpoints of a cluster, and need only an address, so they are not in hosts.
	unnamed packed
}

// host is a name below a service, with the addresses and ports of all endpoints that have that name.
type host struct {
	name      string
	addresses packed
	ports     [][]Port // of each endpoint, shared with other hosts; nil unless the service is headless
}

func emptyRecords() *Records {
	return &Records{
		namespaces: newTree[struct{}](),
		services:   newTree[*service](),
		pods:       newTree[Pod](),
		reverse:    newTree[struct{}](),
		podIPs:     newTree[struct{}](),
		aliases:    newTree[struct{}](),
		aliasKeys:  newTree[[]string](),
	}
}

func (r *Records) clone() *Records {
	return &Records{
		namespaces: r.namespaces.clone(),
		services:   r.services.clone(),
		pods:       r.pods.clone(),
		reverse:    r.reverse.clone(),
		podIPs:     r.podIPs.clone(),
		aliases:    r.aliases.clone(),
		aliasKeys:  r.aliasKeys.clone(),
	}
}

// NewRecords returns the records of a whole cluster.
func NewRecords(namespaces []string, services []Service, pods []Pod) *Records {
	e := emptyRecords().Edit()
	for _, n := range namespaces {
		e.PutNamespace(n)
	}
	for _, s := range services {
		e.PutService(s)
	}
	for _, p := range pods {
		e.PutPod(p)
	}
	return e.Records()
}

// Edit starts a change of r. The result shares its unchanged parts with r. Edit may run while a
// server answers from r, but not concurrently with another call of Edit.
func (r *Records) Edit() *Edit {
	if r == nil {
		r = emptyRecords()
	}
	return &Edit{r.clone()}
}

// Edit collects changes to Records. It is not safe for concurrent use.
type Edit struct{ r *Records }

// PutNamespace adds a namespace.
func (e *Edit) PutNamespace(name string) { e.r.namespaces.put(strings.ToLower(name), struct{}{}) }

// DeleteNamespace removes a namespace but not its services.
func (e *Edit) DeleteNamespace(name string) { e.r.namespaces.delete(strings.ToLower(name)) }

// PutService adds or replaces a service with its endpoints.
func (e *Edit) PutService(s Service) {
	e.DeleteService(s.Namespace, s.Name)
	c := compile(s)
	e.r.services.put(c.key, c)
	for _, key := range c.reverseKeys() {
		e.r.reverse.put(key, struct{}{})
	}
	if keys := c.aliasKeys(s.Aliases); len(keys) > 0 {
		e.r.aliasKeys.put(c.key, keys)
		for _, key := range keys {
			e.r.aliases.put(key, struct{}{})
		}
	}
}

// DeleteService removes a service.
func (e *Edit) DeleteService(namespace, name string) {
	if old, ok := e.r.services.delete(objectKey(namespace, name)); ok {
		for _, key := range old.reverseKeys() {
			e.r.reverse.delete(key)
		}
		keys, _ := e.r.aliasKeys.delete(old.key)
		for _, key := range keys {
			e.r.aliases.delete(key)
		}
	}
}

// PutPod adds or replaces a pod's addresses.
func (e *Edit) PutPod(p Pod) {
	e.DeletePod(p.Namespace, p.Name)
	p.Addresses = slices.Clone(p.Addresses)
	e.r.pods.put(objectKey(p.Namespace, p.Name), p)
	for _, a := range p.Addresses {
		e.r.podIPs.put(podKey(p.Namespace, a)+strings.ToLower(p.Name), struct{}{})
	}
}

// DeletePod removes a pod's addresses.
func (e *Edit) DeletePod(namespace, name string) {
	p, _ := e.r.pods.delete(objectKey(namespace, name))
	for _, a := range p.Addresses {
		e.r.podIPs.delete(podKey(namespace, a) + strings.ToLower(name))
	}
}

// Records returns the changed records. The Edit can still be used afterwards.
func (e *Edit) Records() *Records { return e.r.clone() }

// compile converts names to lower case, drops unpublished endpoints and groups the rest by name.
func compile(s Service) *service {
	c := &service{key: objectKey(s.Namespace, s.Name), externalName: s.ExternalName, private: s.Private}
	if s.ExternalName != "" {
		return c
	}
	var all []netip.Addr
	addresses := map[string][]netip.Addr{}
	ports := map[string][][]Port{}
	var given, lowered []Port
	for _, ep := range s.Endpoints {
		published := ep.Ready || s.PublishNotReady
		if !published || !ep.Address.IsValid() {
			continue
		}
		name := strings.ToLower(ep.Hostname)
		if s.Headless {
			if name == "" {
				name = dashed(ep.Address.Unmap())
			}
			all = append(all, ep.Address)
			// The endpoints of a slice follow each other, and may have thousands of ports in common.
			if !slices.Equal(ep.Ports, given) {
				given = ep.Ports
				lowered = lowerPorts(given)
			}
			ports[name] = append(ports[name], lowered)
		}
		addresses[name] = append(addresses[name], ep.Address)
	}
	c.unnamed = pack(addresses[""])
	delete(addresses, "")
	c.hosts = make([]host, 0, len(addresses))
	for _, name := range slices.Sorted(maps.Keys(addresses)) {
		c.hosts = append(c.hosts, host{name, pack(addresses[name]), ports[name]})
	}
	if s.Headless {
		c.headless = true
		c.addresses = pack(all)
	} else {
		c.addresses = pack(s.ClusterIPs)
		c.ports = lowerPorts(s.Ports)
	}
	return c
}

// below returns the service's name below the domain.
func (s *service) below() string {
	namespace, name, _ := strings.Cut(s.key, "/")
	return name + "." + namespace + ".svc"
}

// exists reports whether the service's own name exists. A headless service needs an endpoint.
func (s *service) exists() bool { return !s.headless || len(s.hosts) > 0 }

// host returns the records of the host with that name, if there is one.
func (s *service) host(name string) packed {
	if i, ok := slices.BinarySearchFunc(s.hosts, name, func(h host, name string) int { return strings.Compare(h.name, name) }); ok {
		return s.hosts[i].addresses
	}
	if a, ok := undashed(name); ok && dashed(a) == name && slices.Contains(s.unnamed.unpack(), a) {
		return pack([]netip.Addr{a})
	}
	return ""
}

// reverseKeys returns the service's keys in Records.reverse.
func (s *service) reverseKeys() []string {
	var keys []string
	add := func(addresses packed, prefix string) {
		for _, a := range addresses.unpack() {
			keys = append(keys, addressKey(a)+prefix+s.below())
		}
	}
	if !s.headless {
		add(s.addresses, "s")
		return keys
	}
	for _, h := range s.hosts {
		add(h.addresses, "e"+h.name+".")
	}
	return keys
}

// hasNamespace reports whether a namespace exists, either as an object or because a service is in
// it.
func (r *Records) hasNamespace(name string) bool {
	_, ok := r.namespaces.get(name)
	return ok || r.services.hasPrefix(name+"/")
}

func (r *Records) service(namespace, name string) *service {
	s, _ := r.services.get(objectKey(namespace, name))
	return s
}

// names returns the names, below the domain, of the services with an address or, if no service has
// it, of the endpoints with that address.
func (r *Records) names(a netip.Addr) []string {
	if services := slices.Collect(r.reverse.below(addressKey(a) + "s")); len(services) > 0 {
		return services
	}
	return slices.Collect(r.reverse.below(addressKey(a) + "e"))
}

// hasPod reports whether a pod of the namespace has the address.
func (r *Records) hasPod(namespace string, a netip.Addr) bool {
	return r.podIPs.hasPrefix(podKey(namespace, a))
}

func objectKey(namespace, name string) string { return strings.ToLower(namespace + "/" + name) }

// addressKey returns the same key for both forms of an IPv4 address. No key is a prefix of another.
func addressKey(a netip.Addr) string { b := a.As16(); return string(b[:]) }

func podKey(namespace string, a netip.Addr) string {
	return strings.ToLower(namespace) + "/" + addressKey(a)
}

func lowerPorts(in []Port) []Port {
	out := slices.Clone(in)
	for i, p := range out {
		p.Protocol = cmp.Or(p.Protocol, "tcp")
		out[i].Name = strings.ToLower(p.Name)
		out[i].Protocol = strings.ToLower(p.Protocol)
	}
	return out
}

// dashed returns an address as a single label.
func dashed(a netip.Addr) string {
	if a.Is4() {
		return strings.ReplaceAll(a.String(), ".", "-")
	}
	s := strings.ReplaceAll(a.WithZone("").String(), ":", "-")
	if strings.HasSuffix(s, "-") {
		s += "0" // a label must not end with a dash
	}
	return s
}

// undashed returns the address that a label encodes.
func undashed(s string) (netip.Addr, bool) {
	if strings.Count(s, "-") == 3 && !strings.Contains(s, "--") {
		if a, err := netip.ParseAddr(strings.ReplaceAll(s, "-", ".")); err == nil {
			return a, true
		}
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(s, "-", ":"))
	return a, err == nil && a.Is6() && a.Zone() == ""
}
