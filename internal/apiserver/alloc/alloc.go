// Package alloc allocates values that must be unique in the cluster: service addresses, node ports,
// and the pod ranges of nodes. Each allocated value is a record of its own in the store. It is
// written in the same command as the object that uses it, so that two writers can never get the
// same value.
package alloc

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

// The resources of the records of allocated values. The API does not serve them.
const (
	Addresses = "addresses.internal.wherry"
	ports     = "nodeports.internal.wherry"
	ranges    = "podranges.internal.wherry"
)

// Config holds the ranges. They never change during the life of a cluster.
type Config struct {
	// Services holds the ranges of service addresses. ServiceCIDR objects add more.
	Services Ranges
	// Pods holds the ranges of all pods. Each node gets a /24 (IPv4) and a /64 (IPv6) of them.
	Pods Ranges
	// FirstPort and LastPort are the inclusive limits of the node ports.
	FirstPort, LastPort int32
	// DNS is the address of the cluster's DNS server, reserved for kube-system/kube-dns.
	DNS netip.Addr
}

// Validate returns an error if the ranges are invalid.
func (c Config) Validate() error {
	if len(c.Pods) == 0 || !slices.Equal(c.Pods.Families(), c.Services.Families()) {
		return fmt.Errorf("%s and %s must have the same address families in the same order", c.Pods, c.Services)
	}
	for i, pods := range c.Pods {
		services := c.Services[i]
		switch smallest := services.Addr().BitLen() - 4; {
		case services.Bits() > smallest:
			return fmt.Errorf("service range %s: must be /%d or larger", services, smallest)
		case pods.Bits() > nodeBits(pods.Addr()):
			return fmt.Errorf("pod range %s: must be /%d or larger, since each node gets a /%[2]d", pods, nodeBits(pods.Addr()))
		case pods.Overlaps(services):
			return fmt.Errorf("%s and %s overlap; choose separate ranges", pods, services)
		}
	}
	switch {
	case c.FirstPort < 1 || c.LastPort > 65535 || c.FirstPort > c.LastPort:
		return fmt.Errorf("node ports %d-%d: must be a range within 1-65535", c.FirstPort, c.LastPort)
	case !c.Services[0].Contains(c.DNS):
		return fmt.Errorf("DNS address %s is not in the service range %s", c.DNS, c.Services[0])
	}
	return nil
}

// Allocator allocates addresses, ports and ranges.
type Allocator struct{ cfg Config }

// New returns an allocator for a valid Config.
func New(cfg Config) *Allocator { return &Allocator{cfg} }

// ServiceRanges returns the configured ranges of service addresses.
func (a *Allocator) ServiceRanges() Ranges { return a.cfg.Services }

// First returns the service address of default/kubernetes.
func (a *Allocator) First() netip.Addr { return a.cfg.Services.Nth(1) }

// Reserve allocates the values that obj lacks and checks the values that it specifies. It returns
// the changes that allocate new values and release the values that only old used. old is nil for a
// new object.
func (a *Allocator) Reserve(s *store.Snapshot, obj, old api.Object, subresource string) ([]store.Change, field.ErrorList) {
	switch o := obj.(type) {
	case *corev1.Service:
		before, _ := old.(*corev1.Service)
		switch subresource {
		case "":
			return a.Service(s, o, before)
		case "status":
			return nil, a.Ingress(s, o, before)
		}
	case *networkingv1.ServiceCIDR:
		before, _ := old.(*networkingv1.ServiceCIDR)
		return nil, a.serviceCIDR(s, o, before)
	case *corev1.Node:
		before, _ := old.(*corev1.Node)
		if errs := a.nodeAddresses(s, o, before); len(errs) > 0 {
			return nil, errs
		}
		if old == nil {
			return a.Node(s, o)
		}
	}
	return nil, nil
}

// Service sets the families, addresses and node ports that svc lacks. It returns the changes that
// allocate the new values and release the values that only old used.
func (a *Allocator) Service(s *store.Snapshot, svc, old *corev1.Service) ([]store.Change, field.ErrorList) {
	if errs := append(a.Families(svc), a.external(s, svc, old)...); len(errs) > 0 {
		return nil, errs
	}
	r := reserve(s, svc)
	if errs := append(a.clusterIPs(r, svc), a.nodePorts(r, svc)...); len(errs) > 0 {
		return nil, errs
	}
	if old != nil {
		r.release(old)
	}
	return r.changes, nil
}

// Release returns the changes that release all values of a deleted object.
func (a *Allocator) Release(s *store.Snapshot, obj api.Object) []store.Change {
	switch obj.(type) {
	case *corev1.Service, *corev1.Node:
		r := reserve(s, obj)
		r.release(obj)
		return r.changes
	}
	return nil
}

// reservation collects the changes for one write of a Service or Node.
type reservation struct {
	snap    *store.Snapshot
	owner   string           // the contents of the object's records
	seen    map[api.Key]bool // the records that are changed or kept
	changes []store.Change
}

func reserve(s *store.Snapshot, obj api.Object) *reservation {
	owner := "nodes/" + obj.GetName()
	if _, ok := obj.(*corev1.Service); ok {
		owner = "services/" + obj.GetNamespace() + "/" + obj.GetName()
	}
	return &reservation{snap: s, owner: owner, seen: map[api.Key]bool{}}
}

// add adds a change, unless its record is already changed or kept.
func (r *reservation) add(c store.Change) {
	if !r.seen[c.Key] {
		r.seen[c.Key] = true
		r.changes = append(r.changes, c)
	}
}

// owns reports whether the object had a value before this write.
func (r *reservation) owns(key api.Key) bool {
	record, ok := r.snap.Get(key)
	return ok && string(record.Bytes) == r.owner
}

// acquire allocates or keeps a value, and reports whether it succeeded. A second call for
// the same value fails.
func (r *reservation) acquire(key api.Key) bool {
	switch record, taken := r.snap.Get(key); {
	case r.seen[key], taken && string(record.Bytes) != r.owner:
		return false
	case taken:
		r.seen[key] = true
	default:
		r.add(store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: key, Record: &api.Record{Key: key, Bytes: []byte(r.owner)}})
	}
	return true
}

// release releases the values of old that were not acquired again.
func (r *reservation) release(old api.Object) {
	var keys []api.Key
	switch o := old.(type) {
	case *corev1.Service:
		for _, text := range o.Spec.ClusterIPs {
			if ip, err := netip.ParseAddr(text); err == nil {
				keys = append(keys, addressKey(ip))
			}
		}
		for _, p := range o.Spec.Ports {
			keys = append(keys, portKey(p.Protocol, p.NodePort))
		}
		keys = append(keys, portKey(corev1.ProtocolTCP, o.Spec.HealthCheckNodePort))
	case *corev1.Node:
		for _, cidr := range o.Spec.PodCIDRs {
			keys = append(keys, rangeKey(cidr))
		}
	}
	for _, key := range keys {
		if r.owns(key) {
			r.add(store.Change{Op: store.Delete, Key: key})
		}
	}
}

// candidates returns all numbers below size, from a random start. Numbers below static come
// last, to keep them free for explicit requests.
func candidates[T int32 | uint64](size, static T) iter.Seq[T] {
	static = min(static, size)
	return func(yield func(T) bool) {
		for _, band := range [][2]T{{static, size}, {0, static}} {
			n := band[1] - band[0]
			start := rand.N(max(n, 1))
			for i := T(0); i < n; i++ {
				if !yield(band[0] + (start+i)%n) {
					return
				}
			}
		}
	}
}
