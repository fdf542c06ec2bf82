package alloc

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// clusterIPs acquires an address for each family of a service.
func (a *Allocator) clusterIPs(r *reservation, svc *corev1.Service) field.ErrorList {
	spec := &svc.Spec
	path := field.NewPath("spec", "clusterIPs")
	if spec.Type == corev1.ServiceTypeExternalName || spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	for i, family := range spec.IPFamilies {
		pools := slices.DeleteFunc(a.pools(r.snap), func(p pool) bool { return !p.ready || api.FamilyOf(p.Addr()) != family })
		if i >= len(spec.ClusterIPs) {
			ip, ok := a.freeAddress(r, pools)
			if !ok {
				return field.ErrorList{field.InternalError(path, fmt.Errorf("failed to allocate IP: range %s is full; add a ServiceCIDR",
					describe(pools)))}
			}
			spec.ClusterIPs = append(spec.ClusterIPs, ip.String())
		} else if problem := givenAddress(r, pools, spec.ClusterIPs[i]); problem != "" {
			return field.ErrorList{field.Invalid(path, spec.ClusterIPs, problem)}
		}
	}
	spec.ClusterIP = spec.ClusterIPs[0]
	return nil
}

// givenAddress acquires an address that a service specifies, or returns the reason for the failure.
func givenAddress(r *reservation, pools []pool, text string) string {
	ip, err := netip.ParseAddr(text)
	if err != nil {
		return "must be a valid IP address"
	}
	if key := addressKey(ip); r.owns(key) && r.acquire(key) {
		return "" // even if its range is being deleted
	}
	i := slices.IndexFunc(pools, func(p pool) bool { return p.offers(ip) })
	if i < 0 {
		return fmt.Sprintf("failed to allocate IP %s: the provided IP (%s) is not in the valid range. The range of valid IPs is %s",
			ip, ip, describe(pools))
	}
	if !pools[i].acquire(r, ip) {
		return fmt.Sprintf("failed to allocate IP %s: provided IP is already allocated", ip)
	}
	return ""
}

// freeAddress acquires an address of the first pool that is not full.
func (a *Allocator) freeAddress(r *reservation, pools []pool) (netip.Addr, bool) {
	first := a.First()
	for _, p := range pools {
		bits := p.Addr().BitLen()
		size := count(p.Prefix, bits)
		for i := range candidates(size, min(max(16, size/16), 256)) {
			ip := nth(p.Prefix, bits, i)
			reserved := ip == a.cfg.DNS || ip == first
			if !reserved && p.offers(ip) && p.acquire(r, ip) {
				return ip, true
			}
		}
	}
	return netip.Addr{}, false
}

func addressKey(ip netip.Addr) api.Key { return api.Key{Resource: Addresses, Name: ip.String()} }

// external rejects new external IPs that are within the cluster's own ranges, or that the settings do not allow. A Service
// may keep an address that was allowed once: the nodes check it too.
func (a *Allocator) external(s *store.Snapshot, svc, old *corev1.Service) field.ErrorList {
	var errs field.ErrorList
	for i, ip := range svc.Spec.ExternalIPs {
		if old == nil || !slices.Contains(old.Spec.ExternalIPs, ip) {
			path := field.NewPath("spec", "externalIPs").Index(i)
			refused := a.outside(s, path, ip)
			if refused == nil {
				refused = allowedExternal(s, path, ip)
			}
			errs = append(errs, refused...)
		}
	}
	return errs
}

// allowedExternal rejects an address that no node has, unless the settings allow it (CVE-2020-8554).
func allowedExternal(s *store.Snapshot, path *field.Path, text string) field.ErrorList {
	ip, _ := netip.ParseAddr(text) // no setting lists an old notation
	why := settings.Read(s).RefusesExternalIP(ip.Unmap())
	if why == "" {
		return nil
	}
	nodes, err := store.List[*corev1.Node](s, "nodes", "")
	if err != nil {
		return field.ErrorList{field.InternalError(path, err)}
	}
	for _, n := range nodes {
		if slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip.Unmap().String()}) {
			return nil
		}
	}
	return field.ErrorList{field.Invalid(path, text, why)}
}

// Ingress rejects new addresses in a service's status that are within the cluster's own ranges.
func (a *Allocator) Ingress(s *store.Snapshot, svc, old *corev1.Service) field.ErrorList {
	var errs field.ErrorList
	for i, in := range svc.Status.LoadBalancer.Ingress {
		had := func(o corev1.LoadBalancerIngress) bool { return o.IP == in.IP }
		if in.IP != "" && !slices.ContainsFunc(old.Status.LoadBalancer.Ingress, had) {
			errs = append(errs, a.outside(s, field.NewPath("status", "loadBalancer", "ingress").Index(i).Child("ip"), in.IP)...)
		}
	}
	return errs
}

// nodeAddresses rejects the new addresses of a node that Ingress would reject. Otherwise no load balancer on the nodes' addresses could
// update its status. old may be nil.
func (a *Allocator) nodeAddresses(s *store.Snapshot, n, old *corev1.Node) (errs field.ErrorList) {
	for i, address := range n.Status.Addresses {
		isNew := old == nil || !slices.Contains(old.Status.Addresses, address)
		if isNew && address.Type == corev1.NodeInternalIP {
			errs = append(errs, a.outside(s, field.NewPath("status", "addresses").Index(i), address.Address)...)
		}
	}
	return errs
}

func (a *Allocator) outside(s *store.Snapshot, path *field.Path, text string) field.ErrorList {
	ip, err := netip.ParseAddr(text)
	if err != nil {
		return nil // an old notation, for example with leading zeros, which no node serves
	}
	for _, p := range a.pools(s) {
		if p.Contains(ip.Unmap()) {
			return field.ErrorList{field.Invalid(path, text,
				fmt.Sprintf("may not be in the service range %s: a cluster IP belongs to its own service", p.Prefix))}
		}
	}
	for _, p := range a.cfg.Pods {
		if p.Contains(ip.Unmap()) {
			return field.ErrorList{field.Invalid(path, text, fmt.Sprintf("may not be in the pod range %s", p))}
		}
	}
	return nil
}
