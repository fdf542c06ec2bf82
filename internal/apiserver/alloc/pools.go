package alloc

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// ServiceCIDRs is the resource of ServiceCIDR objects, as in api.Key.
	ServiceCIDRs = "servicecidrs.networking.k8s.io"
	// IPAddresses is the resource of IPAddress objects, as in api.Key.
	IPAddresses = "ipaddresses.networking.k8s.io"
	// DefaultServiceCIDR is the name of the ServiceCIDR that shows Config.Services. These ranges
	// apply whether or not it exists.
	DefaultServiceCIDR = "kubernetes"
	// ManagedBy is the label value of the IPAddress objects that show cluster IPs. Any other
	// IPAddress keeps its address from being allocated.
	ManagedBy = "ipallocator.k8s.io"
)

// pool is a range of service addresses.
type pool struct {
	netip.Prefix
	ready  bool        // whether services may get new addresses from it
	source *api.Record // its ServiceCIDR; nil for Config.Services
}

// pools returns the configured ranges, followed by the ranges of ServiceCIDRs.
func (a *Allocator) pools(s *store.Snapshot) []pool {
	var out []pool
	for _, p := range a.cfg.Services {
		out = append(out, pool{Prefix: p, ready: true})
	}
	return append(out, slices.DeleteFunc(storedPools(s), func(p pool) bool { return p.source.Name == DefaultServiceCIDR })...)
}

func storedPools(s *store.Snapshot) []pool {
	var out []pool
	for r := range s.Scan(ServiceCIDRs, "", api.Key{}) {
		c, err := store.Decode[*networkingv1.ServiceCIDR](s, r)
		if err != nil {
			continue
		}
		ready := c.DeletionTimestamp == nil && !meta.IsStatusConditionFalse(c.Status.Conditions, networkingv1.ServiceCIDRConditionReady)
		for _, text := range c.Spec.CIDRs {
			if p, err := netip.ParsePrefix(text); err == nil {
				out = append(out, pool{p, ready, r})
			}
		}
	}
	return out
}

// offers reports whether ip is in the pool and is neither its network nor its broadcast address.
func (p pool) offers(ip netip.Addr) bool {
	broadcast := !ip.Is6() && !p.Contains(ip.Next())
	return p.Contains(ip) && ip != p.Addr() && !broadcast
}

// acquire reports whether it could add ip to the reservation. The commit fails if the deletion of
// the pool's ServiceCIDR has started since, so InUse never misses an address.
func (p pool) acquire(r *reservation, ip netip.Addr) bool {
	object, exists := r.snap.Get(api.Key{Resource: IPAddresses, Name: ip.String()})
	takenByOthers := exists && object.Index.Labels[networkingv1.LabelManagedBy] != ManagedBy
	if takenByOthers || !r.acquire(addressKey(ip)) {
		return false
	}
	if p.source != nil {
		r.add(store.Change{Op: store.Check, Key: p.source.Key, If: store.Cond{Revision: p.source.Revision}})
	}
	return true
}

func describe(pools []pool) string {
	var out []string
	for _, p := range pools {
		out = append(out, p.String())
	}
	return strings.Join(out, ", ")
}

// InUse reports whether a ServiceCIDR that is being deleted contains a cluster IP that no ready
// ServiceCIDR contains.
func InUse(s *store.Snapshot, name string) bool {
	if name == DefaultServiceCIDR {
		return false
	}
	pools := storedPools(s)
	for r := range s.Scan(Addresses, "", api.Key{}) {
		ip, err := netip.ParseAddr(r.Name)
		if err == nil && slices.ContainsFunc(pools, func(p pool) bool { return p.source.Name == name && p.Contains(ip) }) &&
			!slices.ContainsFunc(pools, func(p pool) bool { return p.ready && p.Contains(ip) }) {
			return true
		}
	}
	return false
}

// ServiceOf returns the service that has a cluster IP, which must be in canonical form.
func ServiceOf(s *store.Snapshot, ip string) (namespace, name string, ok bool) {
	r, ok := s.Get(api.Key{Resource: Addresses, Name: ip})
	if !ok {
		return "", "", false
	}
	return strings.Cut(strings.TrimPrefix(string(r.Bytes), "services/"), "/")
}

// serviceCIDR rejects new ranges with addresses of pods or nodes, because nodes refuse connections
// to the unused addresses of a service range.
func (a *Allocator) serviceCIDR(s *store.Snapshot, c, old *networkingv1.ServiceCIDR) field.ErrorList {
	var errs field.ErrorList
	for i, text := range c.Spec.CIDRs {
		p, err := netip.ParsePrefix(text)
		hadRange := old != nil && slices.Contains(old.Spec.CIDRs, text)
		if err != nil || slices.Contains(a.cfg.Services, p) || hadRange {
			continue
		}
		path := field.NewPath("spec", "cidrs").Index(i)
		if j := slices.IndexFunc(a.cfg.Pods, p.Overlaps); j >= 0 {
			errs = append(errs, field.Invalid(path, text, fmt.Sprintf("may not overlap the pod range %s", a.cfg.Pods[j])))
		} else if node := nodeIn(s, p); node != "" {
			errs = append(errs, field.Invalid(path, text, "may not contain the address of node "+node))
		}
	}
	return errs
}

// nodeIn returns the name of a node with an address in p, or "".
func nodeIn(s *store.Snapshot, p netip.Prefix) string {
	for r := range s.Scan("nodes", "", api.Key{}) {
		n, err := store.Decode[*corev1.Node](s, r)
		if err == nil && slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool {
			ip, err := netip.ParseAddr(a.Address)
			return err == nil && p.Contains(ip)
		}) {
			return n.Name
		}
	}
	return ""
}
