package alloc

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/store"
)

// nodeBits returns the prefix length of a node's pod range in the family of ip.
func nodeBits(ip netip.Addr) int {
	if ip.Is4() {
		return 24
	}
	return 64
}

// Node allocates a pod range per IP family: the range in the node's spec, or else a free range.
func (a *Allocator) Node(s *store.Snapshot, n *corev1.Node) ([]store.Change, field.ErrorList) {
	r := reserve(s, n)
	path := field.NewPath("spec", "podCIDR")
	own := make(Ranges, len(a.cfg.Pods))
	inUse := rangesInUse(s, n.Name)
	for _, text := range n.Spec.PodCIDRs {
		p, err := netip.ParsePrefix(text)
		i := max(0, slices.Index(a.cfg.Pods.Families(), api.FamilyOf(p.Addr())))
		pods := a.cfg.Pods[i]
		bits := nodeBits(pods.Addr())
		wellFormed := err == nil && p.Bits() == bits && p.Masked() == p
		switch {
		case !wellFormed || !pods.Contains(p.Addr()):
			return nil, field.ErrorList{field.Invalid(path, text, fmt.Sprintf("must be a /%d range within %s", bits, pods))}
		case own[i].IsValid():
			return nil, field.ErrorList{field.Invalid(path, text, "may specify no more than one CIDR for each IP family")}
		case !r.acquire(rangeKey(p.String())):
			return nil, field.ErrorList{field.Invalid(path, text, "is already assigned to another node")}
		case inUse[p]:
			return nil, field.ErrorList{field.Invalid(path, text, "is still used by pods of a deleted node; wait until they are gone")}
		}
		own[i] = p
	}
	for i, pods := range a.cfg.Pods {
		bits := nodeBits(pods.Addr())
		all := count(pods, bits)
		start := firstRange(s, all)
		for j := uint64(0); !own[i].IsValid(); j++ {
			if j == all {
				return nil, field.ErrorList{field.InternalError(path, fmt.Errorf("no range of /%d is left in %s", bits, pods))}
			}
			p := netip.PrefixFrom(nth(pods, bits, (start+j)%all), bits)
			if inUse[p] {
				continue
			}
			if r.acquire(rangeKey(p.String())) {
				own[i] = p
			}
		}
	}
	n.Spec.PodCIDR = own[0].String()
	n.Spec.PodCIDRs = own.Strings()
	return r.changes, nil
}

// rangesInUse returns the ranges in which unfinished pods list an address, without the pods of the node except. Pods outlast
// their Node for a while, and Services and network policies would mistake a new node's pods for them.
func rangesInUse(s *store.Snapshot, except string) map[netip.Prefix]bool {
	out := map[netip.Prefix]bool{}
	for pod := range s.Scan("pods", "", api.Key{}) {
		fields := pod.Index.Fields
		finished := podstate.TerminalPhase(corev1.PodPhase(fields.Get("status.phase")))
		if finished || fields.Get("spec.nodeName") == except || fields.Get("spec.hostNetwork") == "true" {
			continue
		}
		for text := range strings.SplitSeq(fields.Get("status.podIPs"), ",") {
			if ip, err := netip.ParseAddr(text); err == nil {
				out[rangeOf(ip)] = true
			}
		}
	}
	return out
}

// rangeOf returns the pod range that contains ip.
func rangeOf(ip netip.Addr) netip.Prefix {
	return netip.PrefixFrom(ip, nodeBits(ip)).Masked()
}

// InPodRange reports whether ip is in the pod range of a node.
func InPodRange(s *store.Snapshot, ip netip.Addr) bool {
	_, taken := s.Get(rangeKey(rangeOf(ip).String()))
	return taken
}

func rangeKey(cidr string) api.Key {
	return api.Key{Resource: ranges, Name: strings.ReplaceAll(cidr, "/", "-")}
}
