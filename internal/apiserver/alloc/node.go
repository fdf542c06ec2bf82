package alloc

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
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
			if p := netip.PrefixFrom(nth(pods, bits, (start+j)%all), bits); r.acquire(rangeKey(p.String())) {
				own[i] = p
			}
		}
	}
	n.Spec.PodCIDR = own[0].String()
	n.Spec.PodCIDRs = own.Strings()
	return r.changes, nil
}

// InPodRange reports whether ip is in the pod range of a node.
func InPodRange(s *store.Snapshot, ip netip.Addr) bool {
	_, taken := s.Get(rangeKey(netip.PrefixFrom(ip, nodeBits(ip)).Masked().String()))
	return taken
}

func rangeKey(cidr string) api.Key {
	return api.Key{Resource: ranges, Name: strings.ReplaceAll(cidr, "/", "-")}
}
